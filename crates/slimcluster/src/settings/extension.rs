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
/// # Example
///
/// This example monitors an upload folder whose path comes from an environment variable. It publishes the number of
/// files, reports a health problem if the folder is unreadable, and adds an admin route that creates the folder:
///
/// ```
/// use std::{fs, path::PathBuf, time::Duration};
/// use std::sync::{Arc, atomic::{AtomicU64, Ordering::Relaxed}};
/// use slimcluster::metrics::{Action, ActionAnswer, Table};
/// use slimcluster::settings::{self, Variable};
/// use slimcluster::{Cluster, Extension, ExtensionError, Problem, Result, StartError, discovery::BoxFuture};
/// use tokio::task::spawn_blocking;
///
/// const FOLDER: Variable<PathBuf> = Variable::new("SLIMCLUSTER_UPLOADS", "The folder.", |text| settings::path(text));
///
/// struct Uploads(PathBuf);
///
/// impl Uploads {
///     fn from_env() -> Result<Self, StartError> {
///         Ok(Uploads(FOLDER.read(settings::variable)?.unwrap_or("uploads".into())))
///     }
/// }
///
/// impl Extension for Uploads {
///     fn variables(&self) -> &[&'static str] { &[FOLDER.name] }
///
///     fn attach(&self, cluster: Cluster) -> BoxFuture<'_, Result<()>> {
///         let files = Arc::new(AtomicU64::new(0));
///         let (count, folder) = (files.clone(), self.0.clone());
///         let table = Table::new("folder", "Folders").gauge("files", "The files in the folder.");
///         let table = cluster.show_table(table, move || vec![("uploads".into(), vec![count.load(Relaxed)])]);
///         let table = table.with_actions(move |action| act(folder.clone(), action));
///         let watched = watch(cluster.clone(), self.0.clone(), files);
///         tokio::spawn(async move {
///             let _table = table; // shown until the task ends
///             tokio::select! { () = watched => {}, () = cluster.stopping() => {} }
///         });
///         Box::pin(async { Ok(()) })
///     }
/// }
///
/// async fn watch(cluster: Cluster, folder: PathBuf, files: Arc<AtomicU64>) {
///     let mut _problem = None; // shown until it is replaced
///     loop {
///         let path = folder.clone();
///         let Ok(count) = spawn_blocking(|| fs::read_dir(path).map(Iterator::count)).await else { return };
///         files.store(*count.as_ref().unwrap_or(&0) as u64, Relaxed);
///         _problem = count.err().map(|error| {
///             let text = format!("{folder:?} cannot be read: {error}");
///             cluster.show_problem(Problem::custom("no_uploads", text, "Mount the folder, or create it"))
///         });
///         tokio::time::sleep(Duration::from_secs(1)).await;
///     }
/// }
///
/// /// POST /admin/slimcluster/folder/create?name=uploads
/// async fn act(folder: PathBuf, action: Action) -> Result<ActionAnswer> {
///     if action.name != "create" {
///         return Err(ExtensionError::not_applied(404, "the only action is `create`").into());
///     }
///     spawn_blocking(|| fs::create_dir_all(folder)).await.map_err(ExtensionError::internal)??;
///     Ok(ActionAnswer::Whole(b"{\"created\":true}\n".to_vec()))
/// }
///
/// async fn start() -> Result<Cluster> {
///     Ok(Cluster::from_env()?.with(Uploads::from_env()?).start().await?)
/// }
/// # #[tokio::main]
/// # async fn main() -> Result<(), slimcluster::BoxError> {
/// #     use std::io::{Read as _, Write as _};
/// #     assert_eq!(Uploads::from_env()?.0, PathBuf::from("uploads"));
/// #     let parent = tempfile::tempdir()?;
/// #     let node = Cluster::builder("test").transport(slimcluster::MemoryNetwork::new().port(1));
/// #     let cluster = node.require_token(false).with(Uploads(parent.path().join("new"))).start().await?;
/// #     let is_missing = |status: &slimcluster::Status| status.problems.iter().any(|it| it.name() == "no_uploads");
/// #     let (mut status, hang) = (cluster.watch_status(), Duration::from_secs(60));
/// #     assert!(tokio::time::timeout(hang, status.wait_for(is_missing)).await?.is_some());
/// #     assert!(cluster.metrics().to_string().contains("slimcluster_folder_files{folder=\"uploads\"} 0"));
/// #     let mut client =
/// #         std::net::TcpStream::connect(cluster.serve_ops("127.0.0.1:0", cluster.admin_router()).await?)?;
/// #     client.write_all(b"POST /admin/slimcluster/folder/create?name=uploads HTTP/1.0\r\nhost: localhost\r\n\r\n")?;
/// #     let mut answer = String::new();
/// #     client.read_to_string(&mut answer)?;
/// #     assert!(answer.ends_with("{\"created\":true}\n"), "{answer}");
/// #     assert!(tokio::time::timeout(hang, status.wait_for(|it| !is_missing(it))).await?.is_some());
/// #     Ok(())
/// # }
/// ```
///
/// * `Cluster::show_problem` shows the health problem in the health output, in the node's log messages, and as the
///   metric `slimcluster_problem{kind="no_uploads"}`.
/// * `Cluster::show_table` shows the table on the dashboard, and as the metric `slimcluster_folder_files`.
/// * Both `show_` methods return a guard, and dropping it removes the table or the health problem. The spawned task
///   owns the guards, so both disappear if it ends or panics.
/// * `ShownTable::with_actions` adds the route to `cluster.admin_router()`, the HTTP router for operators, which checks
///   the caller's API token. The query parameter `name` must name a row of the table, here `uploads`.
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
