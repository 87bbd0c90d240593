//! [`Databases`]: lists, creates and removes the databases of a cluster at run time.

use std::fmt;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use slimcluster::internal::{Catalog, CatalogCommand, CatalogReply, LISTED_MAX};
use slimcluster::{Cluster, ProblemKind, Refused, ReplicateError, SubmitError};

use super::stored;
use crate::replica::Node;
use crate::{Cause, DatabaseFile, Error, Failure};

/// The databases of a cluster, by their names. Clones are cheap, and keep the node running.
///
/// ```no_run
/// # async fn example(cluster: slimcluster::Cluster) -> Result<(), slimcluster::BoxError> {
/// let databases = slimcluster_vfs::Databases::attach(&cluster).await?;
/// let db = databases.create("acme").await?;
/// rusqlite::Connection::open(db.uri())?.execute("CREATE TABLE items (name TEXT)", ())?;
/// databases.remove("acme").await?;
/// # Ok(())
/// # }
/// ```
///
/// It leaves out each `Database` of `slimcluster-sqlite`. [`Tenants`](crate::Tenants) adds pools and migrations.
#[derive(Clone)]
pub struct Databases {
    cluster: Cluster,
    node: Arc<Node>,
    catalog: Catalog,
}

impl Databases {
    /// Does [`attach_stored`](crate::attach_stored), so call it on every node, soon after the start.
    ///
    /// # Errors
    /// Like `attach_stored`.
    pub async fn attach(cluster: &Cluster) -> Result<Self, Error> {
        let (node, catalog) = stored::follow_cluster(cluster)?;
        Ok(Databases { cluster: cluster.clone(), node, catalog })
    }

    /// The sorted names of all databases.
    ///
    /// # Errors
    /// The node cannot reach a majority.
    pub async fn list(&self) -> Result<Vec<String>, Error> {
        self.catch_up().await?;
        // In this order, a database that the catalog adopts meanwhile is in one of the lists.
        let mut names = if self.catalog.is_in_force() { Vec::new() } else { stored::ordinary_names(&self.cluster) };
        names.extend(self.catalog.names());
        names.sort_unstable();
        names.dedup();
        Ok(names)
    }

    /// Returns the handle of an existing database. Unlike [`attach`](crate::attach), it never creates one.
    ///
    /// # Errors
    /// [`Error::NotFound`], or the node cannot reach a majority.
    pub async fn open(&self, name: &str) -> Result<DatabaseFile, Error> {
        self.catch_up().await?;
        self.find(name).ok_or_else(|| Error::NotFound { name: name.to_owned() })
    }

    /// Creates an empty database. A majority of the nodes is enough. A name has 1 to 40 of the characters `a-z`, `0-9`,
    /// `-` and `_`, and a cluster has at most 20,000 databases.
    ///
    /// The first call raises the data to format 10. It fails while a node runs release 0.1.8, or has never called
    /// `attach_stored`.
    ///
    /// # Errors
    /// [`Error::Exists`], [`Error::InvalidName`], or [`Error::Failed`]: a node lacks memory or disk space, or there is
    /// no majority. After [`Cause::Unknown`], the database may exist.
    pub async fn create(&self, name: &str) -> Result<DatabaseFile, Error> {
        self.create_boxed(name).await
    }

    fn create_boxed<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<DatabaseFile, Error>> {
        Box::pin(async move {
            self.check_name(name)?;
            // The existing databases need the last memory and the last space.
            self.cluster.check_memory().map_err(|refused| Failure::new(Cause::Unavailable, refused))?;
            if let Some(full) = self.cluster.status().problems.iter().find(|it| it.kind == ProblemKind::StorageFull) {
                return Err(Failure::new(Cause::DiskFull, &full.text).into());
            }
            let refused = |reason: String| Err(Failure::new(Cause::Refused, reason).into());
            match self.submit(CatalogCommand::Create { name: name.to_owned() }).await? {
                CatalogReply::Done => self.find(name).ok_or_else(|| Error::NotFound { name: name.to_owned() }),
                CatalogReply::Needless => Err(Error::Exists { name: name.to_owned() }),
                CatalogReply::NameInUse => {
                    refused(format!("another state machine is named {name:?}: choose another name"))
                }
                CatalogReply::Full => refused(format!(
                    "the cluster has its limit of {LISTED_MAX} databases: remove one, or use another cluster"
                )),
                CatalogReply::NotInForce => Err(Failure::new(Cause::Unavailable, "the cluster is starting").into()),
            }
        })
    }

    /// Deletes a database on all nodes, also on those that are away. Its handles, pools and open transactions fail from
    /// now on, and never reach a later database with this name. Backups keep its data until they expire.
    ///
    /// The first call raises the data to format 10, like [`create`](Databases::create).
    ///
    /// # Errors
    /// [`Error::NotFound`], or there is no majority. After [`Cause::Unknown`], the database may be removed.
    pub async fn remove(&self, name: &str) -> Result<(), Error> {
        self.remove_creation(name, None).await
    }

    /// With a `creation`, a later database of this name counts as not found.
    pub(crate) fn remove_creation<'a>(
        &'a self,
        name: &'a str,
        creation: Option<u64>,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let not_found = || Error::NotFound { name: name.to_owned() };
            // An unknown name must not raise the format.
            let db = self.open(name).await?;
            if creation.is_some_and(|creation| creation != db.replica.creation()) {
                return Err(not_found());
            }
            self.catalog.bring_into_force().await.map_err(refusal)?;
            let id = db.replica.slot.as_ref().and_then(|slot| slot.id()).ok_or_else(not_found)?;
            match self.submit(CatalogCommand::Remove { id }).await? {
                CatalogReply::Done => Ok(()),
                _ => Err(not_found()),
            }
        })
    }

    /// An API token that opens only the present database with this name.
    #[cfg(feature = "libsql")]
    pub(crate) async fn sign_token(&self, name: &str, may_write: bool) -> Result<String, Error> {
        let reason = "a token is derived from the cluster key: set SLIMCLUSTER_KEY to the output of `slimcluster key`";
        let sign = |identity| {
            let token = slimcluster::internal::DatabaseToken { database: name, identity, may_write };
            token.sign(&self.cluster).ok_or_else(|| Error::Setting(reason.to_owned()))
        };
        // Neither an unknown name nor a missing key may raise the format. The first signature only checks for a key.
        let db = self.open(name).await?;
        sign(0)?;
        self.catalog.bring_into_force().await.map_err(refusal)?;
        sign(db.replica.identity().ok_or_else(|| Error::NotFound { name: name.to_owned() })?)
    }

    #[cfg(feature = "libsql")]
    pub(crate) fn node(&self) -> &Node {
        &self.node
    }

    /// A handle that does not keep the node running.
    #[cfg(feature = "libsql")]
    pub(crate) fn unowned(&self) -> Self {
        Databases { cluster: self.cluster.unowned(), ..self.clone() }
    }

    /// The database with this name, as far as this node has applied the log.
    pub(crate) fn find(&self, name: &str) -> Option<DatabaseFile> {
        let is_ordinary = || stored::ordinary_names(&self.cluster).iter().any(|known| known == name);
        let replica = if !self.catalog.is_in_force() && is_ordinary() {
            let attached = self.catalog.add_stored(name).and_then(|it| self.node.attach(it, Default::default()).ok());
            attached.map(|(replica, _)| replica).or_else(|| self.node.find(name))
        } else {
            // The program may have attached a name that the cluster does not have yet.
            self.node.find(name).filter(|replica| replica.slot.as_ref().is_some_and(|slot| slot.id().is_some()))
        };
        Some(DatabaseFile::new(&self.cluster, replica?))
    }

    pub(super) fn check_name(&self, name: &str) -> Result<(), Error> {
        self.catalog.check_name(name).map_err(|error| match error {
            ReplicateError::OnDisk { name, reason, .. } => Error::InvalidName { name, reason },
            error => error.into(),
        })
    }

    pub(crate) fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    fn catch_up(&self) -> BoxFuture<'_, Result<(), Failure>> {
        Box::pin(async move { self.catalog.catch_up().await.map_err(|error| Failure::new(Cause::Unavailable, error)) })
    }

    async fn submit(&self, command: CatalogCommand) -> Result<CatalogReply, Failure> {
        self.catalog.bring_into_force().await.map_err(refusal)?;
        self.catalog.submit(command).await.map_err(|error| match error {
            SubmitError::NotCommitted(refused) => refusal(refused),
            error => Failure::new(Cause::Unknown, error),
        })
    }
}

fn refusal(refused: Refused) -> Failure {
    match refused {
        Refused::Unreadable { nodes } if !nodes.is_empty() => Failure::new(
            Cause::Unavailable,
            format!(
                "nothing has changed, because {} cannot follow: each node must have run release 0.1.9 or later, with \
                 attach_stored, Databases or Tenants",
                nodes.join(", ")
            ),
        ),
        refused => Failure::new(Cause::Unavailable, refused),
    }
}

impl fmt::Debug for Databases {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Databases").field("cluster", &self.cluster).finish_non_exhaustive()
    }
}
