//! All that this crate asks of the operating system beyond the standard library.
//!
//! The folders `unix` and `windows` offer the same items.

pub mod file_system;
pub(crate) mod std_file;
#[cfg_attr(unix, path = "unix/mod.rs")]
#[cfg_attr(windows, path = "windows/mod.rs")]
mod system;

pub use system::std_disk::StdDisk;
pub(crate) use system::{MachineLock, is_held, is_reserved_name, lacks_descriptors, remove_locked};
pub use system::{files, fsync};
