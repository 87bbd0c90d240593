//! A real ext4 in an image file.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::process::Command;

use fastrand::Rng;
use rustix::fs::{FallocateFlags, fallocate};

use super::command::{output, run};
use crate::Result;
use crate::history::note;

/// The image is sparse. The conversion of a database asks for more than 1 GiB of room.
const BYTES: u64 = 2 << 30;
const BLOCK_BYTES: u64 = 4096;

pub struct Disk {
    folder: String,
}

impl Disk {
    pub fn new(folder: String) -> Result<Disk> {
        fs::create_dir(&folder)?;
        File::create(format!("{folder}.img"))?.set_len(BYTES)?;
        run(&format!("mkfs.ext4 -q -m 0 {folder}.img"))?;
        let disk = Disk { folder };
        disk.mount()?;
        Ok(disk)
    }

    pub fn data(&self) -> String {
        format!("{}/data", self.folder)
    }

    pub fn wipe(&self) -> Result<()> {
        fs::remove_dir_all(self.data())?;
        self.sync_folder()
    }

    pub fn fill(&self) -> Result<()> {
        let file = File::create(format!("{}/ballast", self.folder))?;
        for bytes in [64 << 20, 1 << 20, BLOCK_BYTES] {
            while fallocate(&file, FallocateFlags::empty(), file.metadata()?.len(), bytes).is_ok() {}
        }
        Ok(())
    }

    pub fn make_room(&self) -> Result<()> {
        fs::remove_file(format!("{}/ballast", self.folder))?;
        self.sync_folder()
    }

    /// The file system stops at once, and writes neither its cache nor its journal.
    pub fn cut_power(&self) -> Result<()> {
        run(&format!("xfs_io -x -c shutdown {}", self.folder))
    }

    pub fn restore_power(&self) -> Result<()> {
        run(&format!("umount {}", self.folder))?;
        self.mount()
    }

    pub fn flip_bit(&self, rng: &mut Rng) -> Result<()> {
        let only_files = "-ignore_readdir_race -name given-up-* -prune -o -type f -size +0 -print".split(' ');
        let listing = output(Command::new("find").arg(self.data()).args(only_files))?;
        let mut paths: Vec<&str> = listing.lines().collect();
        paths.sort_unstable();
        match flip_bit_of(paths[rng.usize(..paths.len())], rng) {
            // The node has just removed the file.
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::UnexpectedEof) => Ok(()),
            result => Ok(result?),
        }
    }

    /// Keeps a later power loss from bringing removed files back.
    fn sync_folder(&self) -> Result<()> {
        Ok(File::open(&self.folder)?.sync_all()?)
    }

    /// These options keep ext4 from hiding a missing sync.
    fn mount(&self) -> Result<()> {
        run(&format!("mount -o loop,commit=600,noauto_da_alloc,noinit_itable {0}.img {0}", self.folder))
    }
}

fn flip_bit_of(path: &str, rng: &mut Rng) -> io::Result<()> {
    let file = File::options().read(true).write(true).open(path)?;
    let mut offset = file.metadata()?.len();
    let mut byte = [0];
    // Most of a segment is unused, and has zeros.
    while byte == [0] && offset > 0 {
        offset = rng.u64(..offset);
        file.read_exact_at(&mut byte, offset)?;
    }
    note(format!("a wrong bit in byte {offset} of {path}"));
    file.write_all_at(&[byte[0] ^ (1 << rng.u8(..8))], offset)
}
