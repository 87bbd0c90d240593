//! The parts that only the other crates of SlimCluster need. Any release may change them.

pub use slimcluster_core::health::SqlWrites;
pub use slimcluster_core::machine::{CatalogCommand, CatalogReply, LISTED_MAX, event_name};

pub use crate::base::logging::defer as defer_log;
pub use crate::cluster::committed_log::{CommittedLog, LastRead, committed_log, last_read};
pub use crate::cluster::for_extensions::{add_cache, descriptor_limit, free_memory, machines_with, sql_cache_bytes};
pub use crate::cluster::format::{has_format_6, nodes_before_format_10, use_format_6};
pub use crate::disk::catalog::{Catalog, ListableMachine, Slot, ended};
pub use crate::disk::handle::{latest_during, latest_leased, nodes_without, report_stuck};
pub use crate::driver::rehearse;
pub use crate::error::extension::with_text;
#[cfg(feature = "http")]
pub use crate::http::input::{Content, Invalid, LongWait, NoParameters, Parameters, whole_number};
#[cfg(feature = "http")]
pub use crate::http::{
    database_tokens::{DatabaseToken, SqlCaller},
    silence::{is_silent, lasting_silence},
};
pub use crate::memory::ElasticCache;
pub use crate::metrics::table::with_hidden_rows;
pub use crate::services::LimitWarning;
pub use crate::services::tasks::{PushedJobs, UnfinishedJob, schedule_jobs};
pub use crate::settings::values::{keys, keys_in, memory, text_in, unless_empty};
pub use crate::status::condition::sql_writes;
pub use crate::storage::restore::StagedRestore;
#[cfg(feature = "contract")]
pub use crate::storage::wal::open_log_on;
pub use crate::transport::address_wait::wait_for_address;
pub use crate::transport::ip::bindable;
pub use crate::transport::no_sigpipe::NoSigpipeStream;
