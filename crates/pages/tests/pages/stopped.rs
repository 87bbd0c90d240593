//! The files of a stopped node, as the command-line tool reads them.

use std::fs;

use slimcluster_core::machine::disk::DiskError;
use slimcluster_pages::{
    CONVERTING_MAGIC, Command, MAIN_FILE, MANIFEST, PlainCopy, StdFile, StdFolder, StoppedStore, old_bytes_in_image,
};
use slimcluster_wal::MachineFiles;
use tempfile::TempDir;

use crate::node::{Node, run, write};

struct Directory {
    root: TempDir,
    files: MachineFiles,
}

impl Directory {
    fn new() -> Self {
        let root = TempDir::new().unwrap();
        let files = MachineFiles::new(root.path(), "db").unwrap();
        fs::create_dir(files.folder()).unwrap();
        Directory { root, files }
    }

    fn node(&self, writes: &[(u64, usize)]) -> Node {
        let mut nodes = [Node::new(1)];
        nodes[0].open(self.files.folder()).unwrap();
        for (byte, &(offset, length)) in (1..).zip(writes) {
            let connection = nodes[0].connect();
            run(&mut nodes, write(connection, offset, &vec![byte; length])).unwrap();
        }
        let [node] = nodes;
        node
    }

    fn open(&self) -> Result<Option<StoppedStore>, DiskError> {
        StoppedStore::open(&self.files, self.root.path(), |_, _| ())
    }

    fn copy_with(&self, commands: &[Command]) -> Vec<u8> {
        let out = TempDir::new().unwrap();
        let mut copy =
            PlainCopy::new(StdFolder::open(out.path()).unwrap(), self.open().unwrap().as_ref(), |_, _| ()).unwrap();
        commands.iter().for_each(|command| copy.apply(command.clone()).unwrap());
        copy.finish().unwrap();
        fs::read(out.path().join(MAIN_FILE)).unwrap()
    }

    fn assert_damage(&self, text: &str) {
        let found = self.open().err();
        assert!(matches!(&found, Some(DiskError::Damaged(found)) if found.contains(text)), "{found:?}");
    }
}

#[test]
fn a_plain_copy_continues_the_files_or_the_image_after_any_command() {
    let [first, with_files, with_image] = [(); 3].map(|()| Directory::new());
    let writer = first.node(&[(0, 20_000), (5, 10), (9_000, 15_000), (24_000, 7)]);
    let mut follower = with_files.node(&[]);
    for (done, command) in (1..).zip(&writer.log) {
        follower.apply(command.clone());
        let image = follower.store.export().unwrap();
        let mut bytes = vec![0; image.bytes() as usize];
        image.read(0, &mut bytes).unwrap();
        fs::write(with_image.files.image(), bytes).unwrap();
        for directory in [&with_files, &with_image] {
            assert!(directory.copy_with(&writer.log[done..]) == writer.content().unwrap(), "after {done}");
        }
    }
}

#[test]
fn each_damage_names_its_file() {
    let directory = Directory::new();
    directory.node(&[(0, 9_000)]).store.close().unwrap();
    let [main, manifest] = [MAIN_FILE, MANIFEST].map(|name| directory.files.folder().join(name));
    fs::write(&main, [2; 9_000]).unwrap();
    directory.assert_damage(MAIN_FILE);
    for lost in [main, manifest] {
        let away = directory.root.path().join("away");
        fs::rename(&lost, &away).unwrap();
        directory.assert_damage(&format!("{} is missing", lost.display()));
        fs::rename(away, lost).unwrap();
    }
    fs::write(directory.files.image(), "half").unwrap();
    directory.assert_damage("db.import is torn");
}

#[test]
fn the_files_of_another_machine_are_no_store() {
    let directory = Directory::new();
    let image = directory.files.image();
    for path in [directory.files.folder().join(MAIN_FILE), directory.files.folder().join(MANIFEST), image.clone()] {
        fs::write(path, [7u64.to_le_bytes(), CONVERTING_MAGIC].concat()).unwrap();
        assert!(matches!(directory.open(), Ok(None)));
    }
    assert_eq!(old_bytes_in_image(&StdFile::open(&image).unwrap()), Ok(Some(7)));
}
