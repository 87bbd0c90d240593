//! The parts that only the other crates of SlimCluster need. Any release may change them.

pub use slimcluster_core::health::SqlWrites;
pub use slimcluster_core::machine::event_name;

pub use crate::base::logging::defer as defer_log;
pub use crate::cluster::committed_log::{CommittedLog, LastRead, committed_log, last_read};
pub use crate::cluster::for_extensions::{add_cache, machines_with, sql_cache_bytes};
pub use crate::cluster::format::{has_format_6, use_format_6};
pub use crate::disk::handle::{latest_during, latest_leased, nodes_without, report_stuck};
pub use crate::driver::rehearse;
#[cfg(feature = "http")]
pub use crate::http::input::{Content, Invalid, LongWait, NoParameters, Parameters, whole_number};
pub use crate::memory::ElasticCache;
pub use crate::services::LimitWarning;
pub use crate::services::tasks::{PushedJobs, UnfinishedJob, schedule_jobs};
pub use crate::settings::values::{keys, keys_in, memory};
pub use crate::storage::restore::StagedRestore;
#[cfg(feature = "contract")]
pub use crate::storage::wal::open_log_on;
pub use crate::transport::address_wait::wait_for_address;
pub use crate::transport::ip::bindable;
pub use crate::transport::no_sigpipe::NoSigpipeStream;
