//! Input from clients. `etcd_parsers` is quick. `requests` reaches all layers of a running `server`.

pub mod etcd_parsers;
pub mod requests;
mod server;
