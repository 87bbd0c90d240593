//! Whatever state a store accepts, a restart and a transfer must keep it.

use std::sync::LazyLock;

use slimcluster_core::machine::disk::DiskError;
use slimcluster_pages::{BLOCK_BYTES, Command, Entry, MANIFEST};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::replica::{IMAGE, Replica};
use crate::allocations::within;
use crate::draw::Draw;
use crate::seeds::{Seed, piece};
use crate::store::Files;

const MEMORY_MAX: usize = 16 << 20;

/// Small commits, and one in stages.
static COMMANDS: LazyLock<Vec<Command>> = LazyLock::new(|| {
    let mut writer = Replica::open(Files::new()).unwrap();
    [(0, 9), (5, 30), (BLOCK_BYTES as u64 - 1, 2), (70, 1)]
        .map(|(at, count)| writer.write(at, &vec![7; count]))
        .concat()
});

/// After each of these commands: all files, and the name of each one that has records.
static SAMPLES: LazyLock<Vec<(Files, String)>> = LazyLock::new(|| {
    let mut replica = Replica::open(Files::new()).unwrap();
    let mut samples = Vec::new();
    for command in &*COMMANDS {
        replica.apply(command.clone()).unwrap();
        let restarted = Replica::open(replica.files()).unwrap();
        for files in [replica.files(), restarted.files(), Files::from([(IMAGE.to_owned(), replica.image().unwrap())])] {
            let names = files.keys().filter(|name| [MANIFEST, IMAGE, "journal-"].iter().any(|it| name.starts_with(it)));
            samples.extend(names.map(|name| (files.clone(), name.clone())));
        }
    }
    samples
});

/// Each piece of the input is an entry of the log.
pub fn entries(bytes: &[u8]) {
    within(MEMORY_MAX, "a page store", || {
        let mut replica = Replica::open(Files::new()).unwrap();
        for entry in Draw::new(bytes).pieces().filter_map(|bytes| rmp_serde::from_slice::<Entry>(bytes).ok()) {
            let again: Entry = rmp_serde::from_slice(&rmp_serde::to_vec_named(&entry).unwrap()).unwrap();
            let command = Command::from(entry);
            assert_eq!(command, again.into());
            // A wrong checksum in a patch closes the store, and the node fetches the database.
            if let Err(error) = replica.apply(command) {
                return assert!(matches!(error, DiskError::Damaged(_)), "{error}");
            }
        }
        assert_kept(&replica.image().unwrap(), &replica);
    });
}

/// The first byte chooses a sample. The rest replaces the records of its file: unchanged, and with right checksums.
pub fn files(bytes: &[u8]) {
    let mut draw = Draw::new(bytes);
    let (files, name) = &SAMPLES[draw.below(SAMPLES.len())];
    let [before, _, after] = around_records(name, &files[name]);
    let mut sealed = Vec::new();
    for body in draw.clone().pieces() {
        let hash = xxh3_64_with_seed(body, (before.len() + sealed.len()) as u64);
        sealed.extend([&(body.len() as u64).to_le_bytes(), &hash.to_le_bytes(), body].concat());
    }
    for content in [[before, draw.rest()].concat(), [before, &sealed, after].concat()] {
        let mut files = files.clone();
        files.insert(name.clone(), content);
        within(MEMORY_MAX, "a page store", || {
            if let Ok(mut replica) = Replica::open(files)
                && let Ok(image) = replica.image()
            {
                assert_kept(&image, &replica);
                let _ = COMMANDS.iter().try_for_each(|command| replica.apply(command.clone()));
            }
        });
    }
}

pub fn seeds() -> Vec<Seed> {
    let entry = |command: &Command| piece(&rmp_serde::to_vec_named(&Entry::from(command.clone())).unwrap());
    let logs = (1..=COMMANDS.len()).map(|count| COMMANDS[..count].iter().flat_map(entry).collect::<Vec<u8>>());
    let files = SAMPLES.iter().zip(0..).map(|((files, name), number)| {
        let [_, mut records, _] = around_records(name, &files[name]);
        let mut bytes = vec![number];
        while let Some(head) = records.split_off(..16) {
            bytes.extend(piece(records.split_off(..Draw::new(head).u64() as usize).unwrap()));
        }
        bytes
    });
    [Seed::numbered("pages_entries", logs), Seed::numbered("pages_files", files)].concat()
}

/// A writer fills the last block with zeros. The main file has no room for other bytes there, so they count as damage.
fn assert_kept(image: &[u8], replica: &Replica) {
    let is_padded = image[replica.bytes()..replica.bytes().next_multiple_of(BLOCK_BYTES)].iter().all(|byte| *byte == 0);
    for files in [replica.files(), Files::from([(IMAGE.to_owned(), image.to_vec())])] {
        match Replica::open(files).and_then(|mut replica| replica.image()) {
            Err(DiskError::Damaged(_)) if !is_padded => {}
            again => assert!(again.unwrap() == image, "the state has changed"),
        }
    }
}

/// Only an image has bytes before and after its records.
fn around_records<'a>(name: &str, file: &'a [u8]) -> [&'a [u8]; 3] {
    let (rest, after) = file.split_at(file.len() - if name == IMAGE { 16 } else { 0 });
    let (before, records) = rest.split_at(Draw::new(after).u64() as usize);
    [before, records, after]
}
