//! A backup as a file, and as the objects of a place.

use std::fs;
use std::io::{self, Cursor};
use std::sync::Arc;

use blake2::Blake2sMac256;
use blake2::digest::{KeyInit as _, Mac as _};
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce};
use ring::hkdf::{HKDF_SHA256, Salt};
use slimcluster_backup::Backups;
use slimcluster_seal::Key;
use slimcluster_wal::backup::Backup;

use crate::allocations::within;
use crate::disk::MemoryDisk;
use crate::draw::Draw;
use crate::seal;
use crate::seeds::{Seed, piece};
use crate::store::Files;

/// A stream cannot compare the length of a frame with that of its file.
const MEMORY_MAX: usize = 4 << 20;
const KEY: &str = "1111111111111111111111111111111122222222222222222222222222222222";
const NAME: &str = "000001-20270101T030000Z-9f3a01c2";
const CHUNK: &[u8] = b"abc";
const MANIFEST: &str = r#"{"name":"NAME","origin":{"cluster_id":"c","uuid":1,"voters":3,"node":"n"},"time":1,"index":1,
    "chunks":[CHUNK,CHUNK]}"#;
const LISTED_CHUNK: &str = r#"{"path":"chunks/NAME/0","bytes":3,"digest":"ungWv48Bz+pBQUDeXa4iI7ADYaOWF3qctBD/YfIAFa0","checked":1,"version":1}"#;

/// The input is a whole file, and then the bodies of its frames. The readers of files and of streams must agree.
pub fn file(bytes: &[u8]) {
    for content in [bytes.to_vec(), framed(bytes)] {
        within(MEMORY_MAX, "reading a backup", || {
            let disk = Arc::new(MemoryDisk::of(&Files::from([("backup".to_owned(), content.clone())])));
            let backups =
                [Backup::read(disk, "backup", String::new()), Backup::stream(Cursor::new(content), String::new())];
            let [from_file, from_stream] = backups.map(|backup| {
                let backup = backup.ok()?;
                let mut image = Vec::new();
                backup.extract("db", &mut image).ok()?;
                Some((backup.head, image))
            });
            assert_eq!(from_file, from_stream);
        });
    }
}

/// The input is the object of a manifest, and then its content. No chunk may change on its way.
pub fn place(bytes: &[u8]) {
    assert_eq!(read_place(bytes), None, "a manifest opens without its key");
    let file = read_place(&encrypted(&format!("backups/{NAME}"), bytes)).unwrap_or_default();
    assert!(file.chunks(CHUNK.len()).all(|chunk| chunk == CHUNK));
}

pub fn seeds() -> Vec<Seed> {
    let manifest = MANIFEST.replace("CHUNK", LISTED_CHUNK).replace("NAME", NAME);
    assert_eq!(read_place(&encrypted(&format!("backups/{NAME}"), manifest.as_bytes())), Some(CHUNK.repeat(2)));
    let largest = manifest.replace(":3,", &format!(":{},", u64::MAX));
    let file = include_bytes!("sample.backup");
    let mut bodies = Vec::new();
    let mut rest = &file[..];
    while let Some(head) = rest.split_off(..20) {
        bodies.push(rest.split_off(..Draw::new(&head[12..]).u32() as usize).unwrap().to_vec());
    }
    // Field 6 of the head announces the image `db` with three bytes.
    bodies[0].extend(b"\x32\x06\x0a\x02db\x10\x03");
    bodies.push(CHUNK.to_vec());
    let with_image: Vec<u8> = bodies.iter().flat_map(|body| piece(body)).collect();
    Backup::stream(Cursor::new(framed(&with_image)), String::new()).unwrap().extract("db", &mut io::sink()).unwrap();
    [Seed::numbered("backup_file", [file.to_vec(), with_image]), Seed::numbered("backup_place", [manifest, largest])]
        .concat()
}

fn framed(bytes: &[u8]) -> Vec<u8> {
    let magics = [b"slimback", b"slimpart"].into_iter().chain(std::iter::repeat(b"slimdisk"));
    magics.zip(Draw::new(bytes).pieces()).flat_map(|(magic, body)| seal::small_file(magic, body)).collect()
}

fn read_place(manifest: &[u8]) -> Option<Vec<u8>> {
    let folder = tempfile::tempdir().unwrap();
    let chunk = format!("chunks/{NAME}/0");
    for (path, bytes) in [(&format!("backups/{NAME}"), manifest), (&chunk, &encrypted(&chunk, CHUNK))] {
        let path = folder.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).and_then(|()| fs::write(path, bytes)).unwrap();
    }
    let backups = Backups::new(folder.path().to_str().unwrap(), KEY).unwrap();
    let out = folder.path().join("out");
    tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {
        assert_eq!(backups.list().await.unwrap().len(), 1);
        backups.read(None, fs::File::create(&out).unwrap()).await.ok().map(|_| fs::read(out).unwrap())
    })
}

/// The format of `crates/backup/src/repository/cipher.rs`.
fn encrypted(path: &str, content: &[u8]) -> Vec<u8> {
    let key: Key = KEY.parse().unwrap();
    let salt = [0; 32];
    let derived = Blake2sMac256::new_from_slice(&[[0x11; 16], [0x22; 16]].concat()).unwrap();
    let derived = derived.chain_update("slimcluster backups").finalize().into_bytes();
    let secret = Salt::new(HKDF_SHA256, &salt).extract(&derived);
    let cipher = LessSafeKey::new(secret.expand(&[path.as_bytes()], &CHACHA20_POLY1305).unwrap().into());
    let mut object = content.to_vec();
    cipher.seal_in_place_append_tag(Nonce::assume_unique_for_key([0; 12]), Aad::empty(), &mut object).unwrap();
    let label = [&key.name().0[..], &1u32.to_le_bytes(), b"slimbkup"].concat();
    [&object[..], &salt, &label, &crc32c::crc32c(&label).to_le_bytes()].concat()
}
