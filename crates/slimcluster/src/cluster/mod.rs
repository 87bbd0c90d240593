//! [`Cluster`], the application's handle of a running node, with the methods that need only the driver. The layers
//! above add their own methods, such as those for state machines, locks and HTTP.

// rustdoc shows the groups of methods in the order of these modules. The blank lines keep rustfmt from sorting them.
#[allow(clippy::module_inception)]
mod cluster;

mod changes;
mod readiness;

mod own_server;

#[cfg(feature = "http")]
mod command_status;
pub(crate) mod committed_log;
mod deferred_shutdown;
mod export;
pub(crate) mod for_extensions;
pub(crate) mod format;

pub use cluster::{Cluster, StatusWatch};
pub use deferred_shutdown::DeferredShutdown;
pub use export::Export;
