//! [`attach_stored`]: attaches each database that the cluster has, even before the program asks for its name.

use std::collections::BTreeSet;
use std::sync::Arc;

use slimcluster::{Cluster, ReplicateError, log};
use slimcluster_pages::VARIANT;
use tokio::sync::Mutex;

use crate::base::boxed::SyncBoxFuture;
use crate::replica::{Background, Machine, Replica, registry};
use crate::{Error, Options};

/// The `RUST_LOG` filters of users name this target, so it does not follow the path of the module.
const LOG_TARGET: &str = "slimcluster_vfs::stored";
/// The log lists the kinds of commands (*variants*) of each state machine, and all databases have `VARIANT`. A
/// `Database` of `slimcluster-sqlite` also has this one, and only that crate can attach it.
const VARIANT_OF_DATABASE: &str = "sql";
/// The warning comes well before the databases use up the usual limit of 1,024 file descriptors.
const DATABASES_ADVISED_MAX: usize = 128;
/// From `bench-vfs tenants`.
const MEASURED: &str = "1,000 have run, and took 200 MiB, 2,000 threads and 5,000 file descriptors on each node";

/// The nodes that have called [`attach_stored`]. Each attach holds this lock, because the program and the task of that
/// function may want the same name at the same time.
static AUTO_ATTACHING: Mutex<Vec<Cluster>> = Mutex::const_new(Vec::new());

/// Attaches all databases that the cluster has, and each one that another node attaches later. Call it on every node,
/// soon after the start, if the program attaches databases late, such as one for each tenant.
///
/// A node applies the log in order, so it stops at the first commit of a database that it lacks. And a new database
/// takes no write until all nodes have it. With this call, they only have to run. It returns immediately, and works
/// until the node stops.
///
/// [`attach`](crate::attach) still gives you each handle, and may now be repeated. Its last [`Options`] count.
///
/// # Errors
/// The node has no consensus, or the system refuses a thread.
pub async fn attach_stored(cluster: &Cluster) -> Result<(), Error> {
    attach_stored_boxed(cluster).await
}

fn attach_stored_boxed(cluster: &Cluster) -> SyncBoxFuture<'_, Result<(), Error>> {
    Box::pin(async move {
        if !cluster.has_consensus() {
            return Err(ReplicateError::NoConsensus.into());
        }
        let background = Background::start().await?;
        let cluster = cluster.unowned();
        let listed = cluster.clone();
        background.run(async move { AUTO_ATTACHING.lock().await.push(listed) }).await?;
        // The task owns `background`, so the thread lives until the node stops.
        background.runtime.clone().spawn(async move {
            attach_new_databases(cluster).await;
            AUTO_ATTACHING.lock().await.retain(|node| !node.is_stopped());
            drop(background);
        });
        Ok(())
    })
}

/// Attaches a database for the program, unless [`attach_stored`] is active and the node has it already.
pub(super) fn attach_or_find<'a>(
    cluster: &'a Cluster,
    name: &'a str,
    options: Options,
) -> SyncBoxFuture<'a, Result<Arc<Replica>, Error>> {
    Box::pin(async move {
        let cluster = cluster.unowned();
        let name = name.to_owned();
        // This future holds the lock, so it runs on another thread. A driver may block the caller's thread.
        let attached = async move {
            let auto_attaching = AUTO_ATTACHING.lock().await;
            let may_repeat =
                auto_attaching.iter().any(|node| node.node_id() == cluster.node_id() && !node.is_stopped());
            // Without its own state machine, the replica belongs to a `Database`, which must not be handed out.
            let is_meant = |it: &Arc<Replica>| may_repeat && it.name() == name && it.has_own_machine;
            let Some(replica) = registry::of_node(&cluster).into_iter().find(is_meant) else {
                return start(&cluster, &name, options).await;
            };
            replica.set_options(options)?;
            Ok(replica)
        };
        Background::start().await?.run(attached).await?
    })
}

/// Attaches the cluster's databases after each change of the status, until the node stops.
async fn attach_new_databases(cluster: Cluster) {
    let mut status = cluster.watch_status();
    let mut failed = BTreeSet::new();
    loop {
        let attach_lock = AUTO_ATTACHING.lock().await;
        // A `Database` appears in both lists, and must be skipped. In this order of reading, a new one cannot be in the
        // first list alone.
        let names = slimcluster::internal::machines_with(&cluster, VARIANT);
        let mut known = BTreeSet::from_iter(slimcluster::internal::machines_with(&cluster, VARIANT_OF_DATABASE));
        known.extend(registry::of_node(&cluster).iter().map(|replica| replica.name().to_owned()));
        for name in names.into_iter().filter(|name| !known.contains(name)) {
            // Each change of the status brings another attempt, but only the first failure of a name is logged.
            if let Err(error) = start(&cluster, &name, Options::default()).await
                && failed.insert(name.clone())
            {
                log!(
                    target: LOG_TARGET,
                    WARN,
                    node = cluster.node_name(),
                    "attach_stored cannot attach {name:?}, and tries again: {error}"
                );
            }
        }
        drop(attach_lock);
        if status.changed().await.is_none() {
            return;
        }
    }
}

async fn start(cluster: &Cluster, name: &str, options: Options) -> Result<Arc<Replica>, Error> {
    let (replica, _) = Replica::start(cluster, name, options, Machine::new).await?;
    // The warning comes once, with the first database beyond the limit.
    if registry::of_node(cluster).len() == DATABASES_ADVISED_MAX + 1 {
        let remedy = "raise `ulimit -n` to match. Beyond 1,000, let tenants share a database, or use several clusters";
        log!(
            target: LOG_TARGET,
            WARN,
            node = cluster.node_name(),
            "this node has more than {DATABASES_ADVISED_MAX} databases. {MEASURED}: {remedy}"
        );
    }
    Ok(replica)
}
