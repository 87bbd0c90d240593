//! Each node has a host of its own: a network namespace, a file system and a process.

mod command;
mod disk;
pub mod network;
pub mod node;
