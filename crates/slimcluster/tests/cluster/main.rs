//! Tests of running nodes through the public API. They are one program, because linking each program takes time.
#![cfg(feature = "testing")]

#[cfg(feature = "http")]
mod archives;
mod changing_nodes;
#[path = "../common/mod.rs"]
mod common;
mod events;
mod fenced;
#[cfg(feature = "http")]
mod http_cluster;
#[cfg(feature = "http")]
#[path = "../http_common/mod.rs"]
mod http_common;
#[cfg(feature = "http")]
mod http_owners;
mod ip_network;
mod keys;
mod keys_and_values;
mod leader_tasks;
mod locks;
mod many_commands;
#[cfg(target_os = "linux")]
mod memory_limit;
mod memory_network;
mod messages;
#[cfg(feature = "http")]
mod odd_nodes;
mod on_disk;
#[cfg(feature = "http")]
mod own_server;
#[cfg(feature = "http")]
mod rate_limits;
mod schedules;
mod shards;
mod snapshots;
mod storage_trouble;
mod test_cluster;
mod transports;
mod upgrades;
