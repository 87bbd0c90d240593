//! The scripts in `testscripts/store`. Each command shows its calls of the disk. A letter stands for one block.
//!
//! A command has two blocks, and so has a step of a checkpoint. A checkpoint begins at four blocks, or at 1,000 bytes
//! of journal. Old readers may keep five blocks.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;

use slimcluster_core::machine::disk::DiskError;
use slimcluster_harness::golden::{Args, Script, run_scripts};
use slimcluster_pages::{
    BLOCK_BYTES, Connection, Folder, Kind, Limits, MAIN_FILE, PageError, StdFolder, bytes_in_image,
};
use tempfile::TempDir;

use crate::node::{Node, lock, poll, run, step};
use crate::traced::Traced;

#[test]
fn golden_scripts() {
    run_scripts::<Process>("store");
}

struct Process {
    nodes: [Node; 1],
    folder: Arc<Traced<StdFolder>>,
    readers: BTreeMap<String, Connection>,
    _directory: TempDir,
}

impl Default for Process {
    fn default() -> Self {
        let directory = TempDir::new().unwrap();
        let inner = StdFolder::open(directory.path()).unwrap();
        let folder = Arc::new(Traced { inner, name: "folder".to_owned(), trace: Arc::default() });
        Process { nodes: [node(1)], folder, readers: BTreeMap::new(), _directory: directory }
    }
}

impl Script for Process {
    fn run(&mut self, name: &str, args: &mut Args) -> Vec<String> {
        vec![self.command(name, args).unwrap_or_else(|error| format!("{error:?}"))]
    }

    /// Each line ends with a sync.
    fn effects(&mut self) -> Vec<String> {
        let calls = std::mem::take(&mut self.folder.trace.lock().unwrap().calls);
        calls.split_inclusive(|call| call.starts_with("sync")).map(|calls| calls.join(", ")).collect()
    }
}

impl Process {
    fn command(&mut self, name: &str, args: &mut Args) -> Result<String, PageError> {
        let [Node { store, pages, .. }] = &mut self.nodes;
        let untraced = &self.folder.inner;
        match name {
            "open" => return Ok(format!("bookmark {}", store.open(&(Arc::clone(&self.folder) as _))?.to_bytes()[0])),
            "crash" => self.nodes = [node(2)],
            // limit BYTES: restarts with another size of the journal.
            "limit" => {
                self.nodes =
                    [Node::with_limits(2, Limits { checkpoint_journal_bytes: args.word(), ..Limits::default() })]
            }
            "close" => store.close()?,
            "sync" => store.sync()?,
            "upkeep" => store.upkeep()?,
            "step" => return Ok(format!("more={}", pages.step_checkpoint())),
            "checkpoint" => return Ok(format!("{} steps", (1..99).find(|_| !pages.step_checkpoint()).unwrap())),
            "commit" | "stage" => self.write(args, name == "commit")?,
            // cycle: a commit with its own checkpoint.
            "cycle" => {
                self.write(args, true)?;
                (0..5).try_for_each(|_| self.nodes[0].store.upkeep())?;
                self.command("checkpoint", args)?;
            }
            "pin" => drop(self.readers.insert(args.word(), Connection::reader(Arc::clone(pages))?)),
            "read" if args.words.is_empty() => return letters(&Connection::reader(Arc::clone(pages))?),
            "read" => return letters(&self.readers[&args.word::<String>()]),
            "trouble" => return Ok(format!("{:?}", pages.trouble())),
            "export" => {
                let image = store.export()?;
                let file = untraced.create("image")?;
                for offset in (0..image.bytes()).step_by(100) {
                    let mut part = vec![0; (image.bytes() - offset).min(100) as usize];
                    image.read(offset, &mut part).and_then(|()| file.write(offset, &part))?;
                }
                return Ok(format!("{} bytes, of which the file has {:?}", image.bytes(), bytes_in_image(&*file)?));
            }
            "import" => {
                store.import(&*self.folder, &*self.folder.open("image")?, || self.folder.rename("image", MAIN_FILE))?
            }
            "files" => {
                let with_size = |name: &String| format!("{name}:{}", untraced.open(name).unwrap().bytes().unwrap());
                return Ok(self.folder.list()?.iter().map(with_size).collect::<Vec<_>>().join(" "));
            }
            "damage" => untraced.open(&file_name(args))?.write(args.get("at").unwrap(), b"?")?,
            "cut" => untraced.open(&file_name(args))?.resize(args.get("at").unwrap())?,
            "remove" => untraced.remove(&file_name(args))?,
            "stray" => drop(untraced.create(&file_name(args))?),
            // full CALL, broken CALL: such calls fail until `heal`.
            "full" | "broken" => {
                let error = if name == "full" { DiskError::Full } else { DiskError::Failed };
                self.folder.trace.lock().unwrap().failure =
                    Some((args.rest::<String>().join(" "), error(name.to_owned())));
            }
            "heal" => self.folder.trace.lock().unwrap().failure = None,
            _ => panic!("there is no command {name}"),
        }
        Ok("ok".to_owned())
    }

    /// `_` leaves its block as it is. Without `is_whole`, the log gets only the first command.
    fn write(&mut self, args: &mut Args, is_whole: bool) -> Result<(), PageError> {
        let mut connection = self.nodes[0].connect();
        run(&mut self.nodes, lock(&mut connection))?;
        for (number, letter) in args.word::<String>().bytes().enumerate().filter(|(_, letter)| *letter != b'_') {
            let mut block = [0; BLOCK_BYTES];
            block[0] = letter;
            connection.write((number * BLOCK_BYTES) as u64, &block)?;
        }
        args.get::<u64>("blocks").map(|blocks| connection.resize(blocks * BLOCK_BYTES as u64)).transpose()?;
        if is_whole {
            return run(&mut self.nodes, connection.commit(Kind::Ordinary));
        }
        assert!(poll(pin!(connection.commit(Kind::Ordinary))).is_pending());
        step(&mut self.nodes);
        Ok(())
    }
}

fn node(writer: u64) -> Node {
    let limits =
        Limits { checkpoint_blocks: 4, checkpoint_journal_bytes: 1_000, old_blocks_max: 5, ..Limits::default() };
    Node::with_limits(writer, limits)
}

fn file_name(args: &mut Args) -> String {
    args.word::<String>().replace("database", MAIN_FILE)
}

fn letters(reader: &Connection) -> Result<String, PageError> {
    let mut bytes = vec![0; reader.bytes() as usize];
    reader.read(0, &mut bytes)?;
    let letters: String = bytes.iter().step_by(BLOCK_BYTES).map(|byte| char::from(*byte)).collect();
    Ok(format!("{letters:?} at bookmark {}", reader.bookmark()?.to_bytes()[0]))
}
