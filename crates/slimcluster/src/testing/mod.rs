//! A cluster in one process, for the tests of your service. Needs the feature `testing`.
//!
//! The nodes of a [`TestCluster`] are real ones, with a log in a temporary directory. Only their network is in memory.
//! A test can crash, restart, wipe and cut off each node, and can advance the time.
//!
//! ```
//! # use std::time::Duration;
//! # use slimcluster::testing::TestCluster;
//! # #[tokio::main]
//! # async fn main() -> Result<(), slimcluster::BoxError> {
//! let mut test = TestCluster::start(3, |cluster| async move { Ok(cluster.kv()) }).await?;
//! test[0].put("session", "anna").expires_in(Duration::from_secs(3_600)).await?;
//! test.crash(0).await?;
//! test.advance(Duration::from_secs(3_601)).await?;
//! assert_eq!(test[1].get("session").await?, None);
//! # Ok(())
//! # }
//! ```

// * `cluster` starts the nodes and makes their faults, and `network` cuts them off.
// * `advance` lets time pass, and `timeouts` allows for a busy machine.

mod advance;
mod cluster;
mod error;
mod network;
mod timeouts;

pub use cluster::TestCluster;
pub use error::TestError;
