//! Windows, for development. Each rule follows Microsoft's documents, because Wine cannot show how NTFS behaves.

pub mod files;
pub mod fsync;
mod lock;
pub mod std_disk;

use std::path::Path;
use std::{fs, io};

pub(crate) use lock::MachineLock;
use windows_sys::Win32::Foundation::ERROR_TOO_MANY_OPEN_FILES;

/// Ends a lock within a folder, whose file could not be deleted otherwise, and then deletes the folder.
pub(crate) fn remove_locked<L>(folder: &Path, lock: L) -> io::Result<()> {
    drop(lock);
    files::patiently(|| fs::remove_dir_all(folder))
}

/// The directory inherits the permissions of its parent.
pub(super) fn private_directory(path: &Path) -> io::Result<()> {
    fs::create_dir(path)
}

/// Whether this name in lower case stands for a device, in each folder and with each extension.
pub(crate) fn is_reserved_name(name: &str) -> bool {
    let number = name.strip_prefix("com").or_else(|| name.strip_prefix("lpt"));
    matches!(name, "con" | "prn" | "aux" | "nul") || matches!(number.map(str::as_bytes), Some([b'0'..=b'9']))
}

/// Whether another program may hold the file, such as a virus scanner.
pub(crate) fn is_held(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::PermissionDenied || files::may_be_held(error)
}

pub(crate) fn lacks_descriptors(error: &io::Error) -> bool {
    files::has_code(error, ERROR_TOO_MANY_OPEN_FILES)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MachineFiles;

    #[test]
    fn no_machine_has_the_name_of_a_device() {
        let is_allowed = |name| MachineFiles::new(Path::new("data"), name).is_ok();
        assert_eq!(["nul", "aux", "com1", "lpt9"].map(is_allowed), [false; 4]);
        assert_eq!(["null", "com", "com10", "console"].map(is_allowed), [true; 4]);
    }
}
