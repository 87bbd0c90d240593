//! [`attach_stored`]: attaches each database that the cluster has, even before the program asks for its name.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use slimcluster::internal::{Catalog, Slot, machines_with};
use slimcluster::{Cluster, ReplicateError, log};
use slimcluster_pages::VARIANT;

use crate::base::address::Reads;
use crate::base::lock;
use crate::replica::{ENGINE, Machine, Node, Replica};
use crate::{Error, Options};

/// The `RUST_LOG` filters of users name this target, so it does not follow the path of the module.
const LOG_TARGET: &str = "slimcluster_vfs::stored";

/// The log lists the kinds of commands (*variants*) of each state machine, and all databases have `VARIANT`. A
/// `Database` of `slimcluster-sqlite` also has this one, and only that crate can attach it.
const VARIANT_OF_DATABASE: &str = "sql";

/// Attaches all databases that the cluster has, and each one that another node attaches later. Call it on every node,
/// soon after the start, if the program attaches databases late. [`Databases`](crate::Databases) and
/// [`Tenants`](crate::Tenants) call it themselves.
///
/// A node applies the log in order, so it stops at the first commit of a database that it lacks. And a new database
/// takes no write until all nodes have it. With this call, a majority is enough. It returns immediately, and works
/// until the node stops.
///
/// [`attach`](crate::attach) still gives you each handle, and may now be repeated. Its last [`Options`] count.
///
/// # Errors
/// The node has no consensus, or the system refuses a thread.
pub async fn attach_stored(cluster: &Cluster) -> Result<(), Error> {
    follow_cluster(cluster).map(drop)
}

/// Does [`attach_stored`], unless it was done before.
pub(super) fn follow_cluster(cluster: &Cluster) -> Result<(Arc<Node>, Catalog), Error> {
    static FIRST_CALL: Mutex<()> = Mutex::new(());
    let node = Node::of(cluster)?;
    let _first = lock(&FIRST_CALL);
    if let Some(catalog) = node.catalog.get().cloned() {
        return Ok((node, catalog));
    }
    let catalog = Catalog::attach::<Machine>(cluster, ENGINE)?;
    node.catalog.get_or_init(|| catalog.clone());
    node.background.runtime.spawn(attach_new_databases(Arc::clone(&node), catalog.clone()));
    Ok((node, catalog))
}

/// Attaches a database for the program. With [`attach_stored`], the node may have it already.
pub(super) fn attach_or_find(cluster: &Cluster, name: &str, options: Options) -> Result<Arc<Replica>, Error> {
    options.limits()?;
    let node = Node::of(cluster)?;
    let (replica, is_new) = node.attach(Slot::claim(cluster, name)?, options.clone())?;
    match (is_new, node.catalog.get()) {
        (true, None) => {}
        (true, Some(_)) => {
            // The first read creates the database, so that the other nodes have it before its first statement.
            let replica = Arc::clone(&replica);
            node.background.runtime.spawn(async move { replica.catch_up(Reads::Linearizable).await });
        }
        (false, Some(_)) => replica.set_options(options)?,
        (false, None) => {
            let reason = "the name is in use: attach each machine once, and clone its handle".to_owned();
            return Err(ReplicateError::OnDisk { name: name.to_owned(), reason }.into());
        }
    }
    Ok(replica)
}

/// The names of the databases that are no part of the catalog, apart from each `Database`.
pub(super) fn ordinary_names(cluster: &Cluster) -> Vec<String> {
    // A `Database` appears in both lists. In this order of reading, a new one cannot be in the first list alone.
    let mut names = machines_with(cluster, VARIANT);
    let wrapped = BTreeSet::from_iter(machines_with(cluster, VARIANT_OF_DATABASE));
    names.retain(|name| !wrapped.contains(name));
    names
}

/// Attaches the cluster's databases after each change of the catalog or the status, until the node stops.
async fn attach_new_databases(node: Arc<Node>, catalog: Catalog) {
    let mut status = node.cluster.watch_status();
    let mut slots = Vec::new();
    let mut failed = BTreeSet::new();
    loop {
        let changed = catalog.changed();
        catalog.search_orphans();
        slots.extend(catalog.take_arrivals());
        if !catalog.is_in_force() {
            slots.extend(ordinary_names(&node.cluster).iter().filter_map(|name| catalog.add_stored(name)));
        }
        for slot in std::mem::take(&mut slots).into_iter().filter(|slot| !slot.is_attached()) {
            match node.attach(slot.clone(), Options::default()) {
                Err(Error::Attach(ReplicateError::ShuttingDown)) => return,
                Err(error) if !slot.is_attached() => {
                    // Each change brings another attempt, but only the first failure of a name is logged.
                    let name = Arc::clone(slots.push_mut(slot).name());
                    if failed.insert(Arc::clone(&name)) {
                        let node = node.cluster.node_name();
                        log!(target: LOG_TARGET, WARN, node, "attach_stored cannot attach {name:?}, and tries again: {error}");
                    }
                }
                _ => {}
            }
            // This thread also sends the commits of all databases.
            tokio::task::yield_now().await;
        }
        tokio::select! {
            () = changed => {}
            status = status.changed() => if status.is_none() { return },
        }
    }
}
