//! The settings on which nodes and clients agree.

/// Each node has a loopback of its own.
pub const ETCD: &str = "127.0.0.1:2379";
pub const SHARDS: u32 = 8;
pub const LOCKS: [&str; 2] = ["lock-a", "lock-b"];
/// This variable plants a bug for each check.
pub const CONTROL: &str = "TORTURE_CONTROL";
/// With this variable, the drivers catch up once for each request.
pub const LAYER: &str = "TORTURE_LAYER";

pub fn is_control() -> bool {
    std::env::var_os(CONTROL).is_some()
}
