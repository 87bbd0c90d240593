//! Wrong bits, torn ends, and a start on a full disk.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::pin::pin;
use std::sync::{Arc, Mutex};

use slimcluster_core::machine::disk::DiskError;
use slimcluster_pages::{Folder, MAIN_FILE, PageError, StdFile, StdFolder};
use tempfile::TempDir;

use crate::node::{Node, poll, run, step, write};
use crate::traced::{Trace, Traced};

type Files = BTreeMap<String, Vec<u8>>;

/// The files of one store, with a checkpoint under way, a later journal, and staged blocks.
struct Specimen {
    /// The files before the first step of the checkpoint, and after each.
    steps: Vec<Files>,
    image: Vec<u8>,
    history: Vec<Vec<u8>>,
}

impl Specimen {
    fn new() -> Self {
        let (folder, mut nodes) = (TempDir::new().unwrap(), [Node::new(1)]);
        nodes[0].open(folder.path()).unwrap();
        let writes = [(0, 30_000), (10, 20), (5_000, 100), (9_000, 10_000), (30_000, 50), (20, 5)];
        for (number, (offset, length)) in (1..).zip(writes) {
            while number == 3 && nodes[0].pages.step_checkpoint() {}
            let connection = nodes[0].connect();
            run(&mut nodes, write(connection, offset, &vec![number; length])).unwrap();
        }
        assert!(poll(pin!(write(nodes[0].connect(), 0, &[9; 20_000]))).is_pending());
        step(&mut nodes);
        let [mut node] = nodes;
        let exported = node.store.export().unwrap();
        let mut image = vec![0; exported.bytes() as usize];
        exported.read(0, &mut image).unwrap();
        let mut steps = vec![load(folder.path())];
        while node.pages.step_checkpoint() {
            steps.push(load(folder.path()));
        }
        steps.push(load(folder.path()));
        steps.dedup();
        assert!(steps.len() > 5);
        Specimen { steps, image, history: node.history }
    }

    /// Opens the files, and compares the content with that of their bookmark. Returns how many commands they lack.
    fn missing_commands(&self, files: &Files) -> Result<usize, PageError> {
        let (folder, mut node) = (save(files), Node::new(2));
        let (path, image) = (folder.path(), folder.path().join("image"));
        if image.exists() {
            let folder = StdFolder::open(path)?;
            node.store.import(&*folder, &StdFile::open(&image)?, || folder.rename("image", MAIN_FILE))?;
        }
        let commands = node.open(path)?;
        assert!(node.content()? == self.history[commands], "wrong bytes after {commands} commands");
        Ok(self.history.len() - 1 - commands)
    }
}

fn load(path: &Path) -> Files {
    let names = StdFolder::open(path).unwrap().list().unwrap();
    names.into_iter().map(|name| (name.clone(), fs::read(path.join(name)).unwrap())).collect()
}

fn save(files: &Files) -> TempDir {
    let folder = TempDir::new().unwrap();
    files.iter().for_each(|(name, bytes)| fs::write(folder.path().join(name), bytes).unwrap());
    folder
}

/// About `count` offsets between `from` and `to`, and the last one.
fn sample(from: usize, to: usize, count: usize) -> impl Iterator<Item = usize> {
    (from..to).rev().step_by((to.saturating_sub(from) / count) | 1)
}

#[test]
fn a_wrong_bit_in_any_file_is_noticed_or_harmless() {
    let specimen = Specimen::new();
    let (steps, image) = (&specimen.steps, Files::from([("image".to_owned(), specimen.image.clone())]));
    for files in [&steps[0], &steps[steps.len() - 4], &steps[steps.len() - 1], &image] {
        assert_eq!(specimen.missing_commands(files), Ok(0));
        for (name, bytes) in files {
            // The last bytes of an image describe all others.
            let tail = if name == "image" { bytes.len() - 200 } else { bytes.len() };
            for offset in sample(0, tail, 16).chain(sample(tail, bytes.len(), 40)) {
                let mut files = files.clone();
                files.get_mut(name).unwrap()[offset] ^= 1 << (offset % 8);
                match specimen.missing_commands(&files) {
                    Ok(0) | Err(PageError::Disk(DiskError::Damaged(_))) => {}
                    // The node sees the earlier bookmark, and takes the rest from its log or from a peer.
                    Ok(_) if name.starts_with("journal") => {}
                    other => panic!("{name} at {offset}: {other:?}"),
                }
            }
        }
    }
}

#[cfg(feature = "mutants")]
#[test]
#[should_panic(expected = "wrong bytes after")]
fn a_wrong_bit_shows_the_mutant_that_verifies_no_block() {
    use slimcluster_core::base::mutants::{Mutant, plant};
    let _planted = plant(Some(Mutant::BlockNotVerified));
    a_wrong_bit_in_any_file_is_noticed_or_harmless();
}

#[test]
fn a_torn_journal_gives_an_earlier_version() {
    let specimen = Specimen::new();
    for (name, bytes) in specimen.steps[0].iter().filter(|(name, _)| name.starts_with("journal")) {
        let mut missing_before = 1;
        for length in sample(0, bytes.len(), 30) {
            let mut files = specimen.steps[0].clone();
            files.insert(name.clone(), bytes[..length].to_vec());
            let missing = specimen.missing_commands(&files).unwrap();
            assert!(missing >= missing_before, "{name} with {length} bytes");
            missing_before = missing;
        }
    }
}

#[test]
fn a_torn_step_of_a_checkpoint_loses_nothing() {
    let specimen = Specimen::new();
    for (before, after) in specimen.steps.iter().zip(&specimen.steps[1..]) {
        for (name, new) in after {
            let old = before.get(name).cloned().unwrap_or_default();
            let equal = old.iter().zip(new).take_while(|(old, new)| old == new).count();
            for length in sample(equal, new.len(), 12) {
                let mut files = before.clone();
                files.insert(name.clone(), [&new[..length], old.get(length..).unwrap_or_default()].concat());
                assert_eq!(specimen.missing_commands(&files), Ok(0), "{name} is written up to {length}");
            }
        }
    }
}

#[test]
fn a_start_on_a_full_disk_takes_no_more_space_with_each_attempt() {
    let specimen = Specimen::new();
    let (folder, mut node) = (save(&specimen.steps[0]), Node::new(2));
    let failure = Some(("create manifest".to_owned(), DiskError::Full("no space".to_owned())));
    let trace = Arc::new(Mutex::new(Trace { failure, ..Trace::default() }));
    let inner = StdFolder::open(folder.path()).unwrap();
    let full: Arc<dyn Folder> = Arc::new(Traced { inner, name: "folder".to_owned(), trace: Arc::clone(&trace) });
    let mut attempt = || {
        assert!(matches!(node.store.open(&full), Err(DiskError::Full(_))));
        load(folder.path()).into_keys().collect::<Vec<_>>()
    };
    assert_eq!(attempt(), attempt());
    trace.lock().unwrap().failure = None;
    node.store.open(&full).unwrap();
    assert!(node.content().ok().as_ref() == specimen.history.last());
}

/// Linux cannot read a folder, and cannot sync `/proc`.
#[cfg_attr(not(target_os = "linux"), ignore = "LEFT OUT: needs Linux, for /proc")]
#[test]
fn a_failed_read_is_damage_and_a_failed_sync_is_a_failure() {
    use slimcluster_pages::File as _;
    let path = Path::new("/proc/self");
    let file = StdFile::open(path).unwrap();
    assert!(matches!(file.read(0, &mut [0]), Err(DiskError::Damaged(_))));
    assert!(matches!(file.sync(), Err(DiskError::Failed(_))));
    assert!(matches!(StdFolder::open(path).unwrap().sync(), Err(DiskError::Failed(_))));
}

#[cfg_attr(not(target_os = "linux"), ignore = "LEFT OUT: needs Linux, for /proc")]
#[test]
fn files_beyond_the_limit_of_descriptors_are_closed_and_stay_readable() {
    if slimcluster_harness::ran_in_own_process() {
        return;
    }
    let descriptors = || fs::read_dir("/proc/self/fd").unwrap().count();
    let (folder, before) = (TempDir::new().unwrap(), descriptors());
    slimcluster_pages::limit_open_files(4);
    let store = StdFolder::open(folder.path()).unwrap();
    let files = Vec::from_iter((0..20).map(|number: u8| {
        fs::write(folder.path().join(number.to_string()), [number]).unwrap();
        store.open(&number.to_string()).unwrap()
    }));
    for (number, file) in (0..).zip(&files) {
        let mut byte = [u8::MAX];
        file.read(0, &mut byte).unwrap();
        assert_eq!((byte, descriptors()), ([number], before + 4));
    }
}

#[test]
fn an_open_store_replaces_a_damaged_manifest_or_journal() {
    for prefix in ["manifest", "journal-"] {
        let (folder, mut nodes) = (TempDir::new().unwrap(), [Node::new(1)]);
        nodes[0].open(folder.path()).unwrap();
        let connection = nodes[0].connect();
        run(&mut nodes, write(connection, 0, b"a row")).unwrap();
        for file in fs::read_dir(&folder).unwrap().map(Result::unwrap) {
            let mut bytes = fs::read(file.path()).unwrap();
            if file.file_name().to_string_lossy().starts_with(prefix) {
                bytes[20] ^= 1;
                fs::write(file.path(), bytes).unwrap();
            }
        }
        nodes[0].store.upkeep().unwrap();
        while nodes[0].pages.step_checkpoint() {}

        let mut after_crash = Node::new(2);
        after_crash.open(folder.path()).unwrap();
        assert_eq!(after_crash.content().unwrap(), b"a row", "{prefix}");
    }
}

#[test]
fn an_open_store_writes_deleted_files_again() {
    for prefix in ["manifest", "journal-", "database", ""] {
        let (folder, mut nodes) = (TempDir::new().unwrap(), [Node::new(1)]);
        nodes[0].open(folder.path()).unwrap();
        let connection = nodes[0].connect();
        run(&mut nodes, write(connection, 0, b"a row")).unwrap();
        for file in fs::read_dir(&folder).unwrap().map(Result::unwrap) {
            if file.file_name().to_string_lossy().starts_with(prefix) {
                fs::remove_file(file.path()).unwrap();
            }
        }
        nodes[0].store.upkeep().unwrap();
        while nodes[0].pages.step_checkpoint() {}
        assert_eq!(nodes[0].content().unwrap(), b"a row", "{prefix}");

        let mut after_crash = Node::new(2);
        after_crash.open(folder.path()).unwrap();
        assert_eq!(after_crash.content().unwrap(), b"a row", "{prefix}");
    }
}
