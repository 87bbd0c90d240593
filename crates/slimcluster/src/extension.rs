//! `Extension`, the trait with which another crate hooks into the start of a node, as the backups do.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::discovery::BoxFuture;
use crate::{Cluster, ClusterBuilder, Result};

/// A part that another crate adds to a node, through [`ClusterBuilder::with`]. Every method has a default.
///
/// | To | Use |
/// |---|---|
/// | read settings | [`settings`](crate::settings), and [`Extension::variables`] |
/// | act before the start | [`Extension::start_node`] |
/// | report a problem | [`Cluster::show_problem`] |
/// | add metrics, and a table on the dashboard | [`Cluster::show_table`] |
/// | add routes for operators | [`ShownTable::with_actions`](crate::metrics::ShownTable::with_actions) |
/// | give an error its HTTP status | [`ExtensionError`](crate::ExtensionError) |
///
/// The page "Plug-ins" of the book has a whole extension.
pub trait Extension: Send + Sync + 'static {
    /// The environment variables that this extension reads. The node warns of each variable that begins with
    /// `SLIMCLUSTER_`, and that nothing claims.
    fn variables(&self) -> &[&'static str] {
        &[]
    }

    /// Starts the node. Override it to check settings, change the builder or prepare the storage first.
    ///
    /// `node.start()` continues with the extensions that were added later. An extension may start a clone of `node`,
    /// stop it, and start again, as a restore does. So this method may run more than once, and so may all
    /// methods of an extension that it adds.
    ///
    /// # Errors
    /// The start fails. Any error but a [`StartError`](crate::StartError) becomes
    /// [`StartError::Extension`](crate::StartError::Extension).
    fn start_node(&self, node: ClusterBuilder) -> BoxFuture<'_, Result<Cluster>> {
        Box::pin(async { Ok(node.start().await?) })
    }

    /// Runs once on the started node, before the program gets it. A stop of the node ends it.
    ///
    /// The cluster may not have formed yet, and the program has not attached its state machines. So wait for nothing
    /// here, but spawn a task that ends with [`Cluster::stopping`]. That task must own the shown tables and problems,
    /// because the extension is dropped after the start. `cluster` does not keep the node running.
    ///
    /// # Errors
    /// The node stops, and the start fails as after an error of [`Extension::start_node`].
    fn attach(&self, cluster: Cluster) -> BoxFuture<'_, Result<()>> {
        drop(cluster);
        Box::pin(async { Ok(()) })
    }
}

/// The extensions of a builder, by the step that they still need.
#[derive(Clone, Default)]
pub(crate) struct Extensions {
    pub to_start: VecDeque<Arc<dyn Extension>>,
    pub to_attach: Vec<Arc<dyn Extension>>,
}
