//! Input from clients. `etcd_parsers` and `chains` are quick. `requests` reaches all layers of a running `server`.

pub mod chains;
pub mod etcd_parsers;
pub mod requests;
mod server;
