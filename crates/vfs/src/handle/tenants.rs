//! [`Tenants`]: a database for each tenant, with its migrations and its pool of connections.

use std::collections::HashMap;
use std::fmt;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use slimcluster::{BoxError, Cluster};
use slimcluster_pages::PageError;
use tokio::sync::MutexGuard;

use crate::base::address::Reads;
use crate::base::lock;
use crate::{DatabaseFile, Databases, Error, Failure};

const POOLS_MAX: usize = 128;

/// A pool is dropped after this time without a use, because each connection of sqlx has a thread.
const POOL_KEPT_FOR: Duration = Duration::from_secs(30);

/// The tenants that `migrate_all` migrates at the same time. Their commits share the syncs of the log.
const MIGRATIONS_MAX: usize = 8;

type Connect<P> = Box<dyn Fn(&DatabaseFile) -> Result<P, BoxError> + Send + Sync>;
type Migrate<P> = Box<dyn Fn(Tenant<P>) -> BoxFuture<'static, Result<(), BoxError>> + Send + Sync>;

/// A database for each tenant. `P` is the pool of your driver. Clones are cheap, and keep the node running.
///
/// ```ignore
/// let connect = |db: &DatabaseFile| slimcluster_vfs::sqlx_pool_options!().max_connections(4).connect_lazy(&db.url());
/// let migrate = |tenant: Tenant<SqlitePool>| async move { MIGRATOR.run(&tenant.pool).await };
/// let tenants = Tenants::attach(&cluster, "t-", connect, migrate).await?;
/// let acme = tenants.create("acme").await?;
/// ```
///
/// `docs/sql/tenants.md` in the repository has the guide.
pub struct Tenants<P>(Arc<Shared<P>>);

/// One tenant, whose database is migrated. Keep it for one request or one job, and then open it again.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Tenant<P> {
    /// The name of the tenant, without the prefix.
    pub name: String,
    /// Its database, with [`per_request`](DatabaseFile::per_request) reads.
    pub db: DatabaseFile,
    /// The pool that your function has made for it.
    pub pool: P,
}

/// The progress of [`Tenants::migrate_all`] after one more tenant.
#[derive(Debug)]
#[non_exhaustive]
pub struct MigrationProgress<'a> {
    /// The name of that tenant.
    pub name: &'a str,
    /// Why its migration has failed.
    pub error: Option<&'a Error>,
    /// The tenants so far, with the failed ones.
    pub done: usize,
    /// All tenants.
    pub total: usize,
}

struct Shared<P> {
    databases: Databases,
    prefix: String,
    connect: Connect<P>,
    migrate: Migrate<P>,
    /// Tells the migrations of this value from those of another one.
    id: u64,
    pools: Mutex<HashMap<String, Kept<P>>>,
    pools_max: AtomicUsize,
}

struct Kept<P> {
    tenant: Tenant<P>,
    /// The epoch of the database, which rises when a file replaces it.
    epoch: u64,
    used: Instant,
}

impl<P: Clone + Send + Sync + 'static> Tenants<P> {
    /// Call this on every node, soon after the start. It returns immediately, and does
    /// [`attach_stored`](crate::attach_stored).
    ///
    /// The database of a tenant is named `prefix` and then the tenant's name. Choose a prefix that none of your other
    /// databases has, so that no request can name one of those as a tenant.
    ///
    /// `connect` makes a pool, and must not block. `migrate` runs within [`DatabaseFile::migrate`]: before the first
    /// use of a tenant in each process, and again after [`DatabaseFile::replace`].
    ///
    /// # Errors
    /// Like `attach_stored`, or no name can begin with `prefix`.
    ///
    /// # Panics
    /// If it is called outside a tokio runtime.
    pub async fn attach<C, M, F>(
        cluster: &Cluster,
        prefix: &str,
        connect: impl Fn(&DatabaseFile) -> Result<P, C> + Send + Sync + 'static,
        migrate: impl Fn(Tenant<P>) -> F + Send + Sync + 'static,
    ) -> Result<Self, Error>
    where
        C: Into<BoxError>,
        M: Into<BoxError>,
        F: Future<Output = Result<(), M>> + Send + 'static,
    {
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        let databases = Databases::attach(cluster).await?;
        databases.check_name(&format!("{prefix}a"))?;
        let shared = Arc::new(Shared {
            databases,
            prefix: prefix.to_owned(),
            connect: Box::new(move |db| connect(db).map_err(Into::into)),
            migrate: Box::new(move |tenant| {
                let migration = migrate(tenant);
                Box::pin(async { migration.await.map_err(Into::into) })
            }),
            id: NEXT_ID.fetch_add(1, Ordering::Relaxed),
            pools: Mutex::default(),
            pools_max: POOLS_MAX.into(),
        });
        tokio::spawn(drop_idle_pools(Arc::downgrade(&shared)));
        Ok(Tenants(shared))
    }

    /// Keeps the pools of this many tenants, 128 by default. The least recently used one goes first, and each goes
    /// after 30 s without a use. A pool that a request still has stays open until that ends.
    #[must_use]
    pub fn pools_max(self, count: usize) -> Self {
        self.0.pools_max.store(count, Ordering::Relaxed);
        self
    }

    /// Creates and migrates the database of a new tenant.
    ///
    /// # Errors
    /// Like [`Databases::create`]. After [`Error::Tenant`], the tenant exists, and `open` repeats its migration.
    pub async fn create(&self, name: &str) -> Result<Tenant<P>, Error> {
        let invalid = |reason| Err(Error::InvalidName { name: name.to_owned(), reason });
        let prefix = &self.0.prefix;
        match self.0.databases.check_name(&self.database_name(name)) {
            _ if name.is_empty() => invalid("give it at least one character".to_owned()),
            Err(Error::InvalidName { reason, .. }) => invalid(format!("{reason}, including the prefix {prefix:?}")),
            _ => self.prepare(name, self.0.databases.create(&self.database_name(name)).await?).await,
        }
    }

    /// Returns an existing tenant, with one round trip. An unknown name creates nothing.
    ///
    /// # Errors
    /// [`Error::NotFound`], [`Error::Tenant`], or the node cannot reach a majority.
    pub async fn open(&self, name: &str) -> Result<Tenant<P>, Error> {
        self.prepare(name, self.current_database(name).await?).await
    }

    /// Like [`Databases::remove`].
    ///
    /// # Errors
    /// Like `Databases::remove`.
    pub async fn remove(&self, name: &str) -> Result<(), Error> {
        self.0.databases.remove(&self.database_name(name)).await?;
        let _pool = lock(&self.0.pools).remove(name);
        Ok(())
    }

    /// The sorted names of all tenants.
    ///
    /// # Errors
    /// The node cannot reach a majority.
    pub async fn list(&self) -> Result<Vec<String>, Error> {
        let names = self.0.databases.list().await?;
        Ok(names.iter().filter_map(|name| name.strip_prefix(&self.0.prefix)).map(str::to_owned).collect())
    }

    /// Migrates all tenants now, instead of each at its next use. They keep working meanwhile.
    ///
    /// Call it again to resume: it skips the tenants that this process has migrated, and your migrations skip those
    /// of other processes.
    ///
    /// # Errors
    /// The first error of a tenant. It does not stop the others.
    pub async fn migrate_all(&self, mut progress: impl FnMut(MigrationProgress<'_>)) -> Result<(), Error> {
        let names = self.list().await?;
        let total = names.len();
        let migrations = futures_util::stream::iter(names).map(|name| async move {
            let result = async { self.migrated(&name, &self.current_database(&name).await?).await }.await;
            // The tenant may have been removed meanwhile.
            let is_removed = result.is_err() && self.find(&name).is_none();
            (name, result.err().filter(|_| !is_removed))
        });
        let mut migrations = migrations.buffer_unordered(MIGRATIONS_MAX).enumerate();
        let mut first_error = None;
        while let Some((number, (name, error))) = migrations.next().await {
            progress(MigrationProgress { name: &name, error: error.as_ref(), done: number + 1, total });
            first_error = first_error.or(error);
        }
        first_error.map_or(Ok(()), Err)
    }

    pub(super) fn cluster(&self) -> &Cluster {
        self.0.databases.cluster()
    }

    /// The tenant's database, as far as this node has applied the log.
    pub(super) fn find(&self, name: &str) -> Option<DatabaseFile> {
        // A request must get its answer, also if it is the first one for this tenant.
        self.0.databases.find(&self.database_name(name)).inspect(|db| db.replica.end_wait_for_start())
    }

    /// The tenant's database, which has every change that any node had acknowledged before the call.
    pub(super) async fn current_database(&self, name: &str) -> Result<DatabaseFile, Error> {
        let db = self.0.databases.open(&self.database_name(name)).await?;
        // The round trip of `open` has brought the commits, and the database applies them on another thread.
        db.replica.catch_up_with_node().await.map_err(|error| failure_or_removal(&db, error))?;
        Ok(db)
    }

    /// Returns the tenant with a pool, and migrates its database if that is due. The node must have caught up.
    pub(super) fn prepare<'a>(&'a self, name: &'a str, db: DatabaseFile) -> BoxFuture<'a, Result<Tenant<P>, Error>> {
        Box::pin(async move {
            if let Some(tenant) = self.kept(name, &db) {
                return Ok(tenant);
            }
            let (epoch, tenant) = self.migrated(name, &db).await?;
            let tenant = tenant.map_or_else(|| self.connect(name, &db), Ok)?;
            // Another caller may have made a pool meanwhile.
            Ok(self.kept(name, &db).unwrap_or_else(|| self.keep(Kept { tenant, epoch, used: Instant::now() })))
        })
    }

    /// Migrates the database unless this process has. Returns its epoch, and the pool of the migration if one has run.
    async fn migrated(&self, name: &str, db: &DatabaseFile) -> Result<(u64, Option<Tenant<P>>), Error> {
        let is_done = |migrated: MutexGuard<'_, _>| *migrated == Some((self.0.id, db.replica.epoch()));
        if !db.replica.migrated.try_lock().is_ok_and(is_done) {
            // The migration would wait for a majority without a limit.
            db.replica.catch_up(Reads::Linearizable).await.map_err(|error| failure_or_removal(db, error))?;
            db.replica.end_wait_for_start();
        }
        let mut migrated = db.replica.migrated.lock().await;
        // A replacement during the migration leaves an old epoch here, so that the next use migrates again.
        let epoch = db.replica.epoch();
        if *migrated == Some((self.0.id, epoch)) {
            return Ok((epoch, None));
        }
        let tenant = self.connect(name, db)?;
        db.migrate((self.0.migrate)(tenant.clone())).await?.map_err(|source| failed(db, source))?;
        *migrated = Some((self.0.id, epoch));
        Ok((epoch, Some(tenant)))
    }

    fn connect(&self, name: &str, db: &DatabaseFile) -> Result<Tenant<P>, Error> {
        let db = db.per_request();
        let pool = (self.0.connect)(&db).map_err(|source| failed(&db, source))?;
        Ok(Tenant { name: name.to_owned(), db, pool })
    }

    fn kept(&self, name: &str, db: &DatabaseFile) -> Option<Tenant<P>> {
        let mut pools = lock(&self.0.pools);
        let kept = pools.get_mut(name)?;
        kept.used = Instant::now();
        let is_current = Arc::ptr_eq(&kept.tenant.db.replica, &db.replica) && kept.epoch == db.replica.epoch();
        is_current.then(|| kept.tenant.clone())
    }

    fn keep(&self, kept: Kept<P>) -> Tenant<P> {
        let tenant = kept.tenant.clone();
        let mut pools = lock(&self.0.pools);
        let mut unused = Vec::from_iter(pools.insert(tenant.name.clone(), kept));
        while pools.len() > self.0.pools_max.load(Ordering::Relaxed)
            && let Some(oldest) = pools.values().min_by_key(|kept| kept.used).map(|kept| kept.tenant.name.clone())
        {
            unused.extend(pools.remove(&oldest));
        }
        // Closing a pool may take time, so it happens after the lock.
        drop(pools);
        tenant
    }

    fn database_name(&self, tenant: &str) -> String {
        format!("{}{tenant}", self.0.prefix)
    }
}

fn failure_or_removal(db: &DatabaseFile, error: PageError) -> Error {
    if db.replica.is_removed() { Error::NotFound { name: db.name().to_owned() } } else { Failure::of(error).into() }
}

fn failed(db: &DatabaseFile, source: BoxError) -> Error {
    let name = db.name().to_owned();
    if db.replica.is_removed() { Error::NotFound { name } } else { Error::Tenant { name, source } }
}

async fn drop_idle_pools<P>(shared: Weak<Shared<P>>) {
    loop {
        tokio::time::sleep(POOL_KEPT_FOR / 4).await;
        let Some(shared) = shared.upgrade() else { return };
        let is_idle = |_: &String, kept: &mut Kept<P>| kept.used.elapsed() >= POOL_KEPT_FOR;
        let _unused: Vec<_> = lock(&shared.pools).extract_if(is_idle).collect();
    }
}

impl<P> Clone for Tenants<P> {
    fn clone(&self) -> Self {
        Tenants(Arc::clone(&self.0))
    }
}

impl<P> fmt::Debug for Tenants<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tenants").field("prefix", &self.0.prefix).finish_non_exhaustive()
    }
}
