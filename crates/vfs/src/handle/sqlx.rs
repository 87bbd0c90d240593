//! Support for sqlx. It is a macro, so that the program alone chooses the version of sqlx.
//!
//! sqlx gives each connection a thread, which runs its commands in order. So a pool tells a connection its request by a
//! statement. The pool only sends it, because a statement that gets lost leaves the connection without a request, which
//! is safe. It does wait for the statement that takes the request away again. Together they cost about 40 µs of CPU.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::FutureExt as _;

use crate::replica::Request;

/// Use this instead of `SqlitePoolOptions::new()`. The pool replaces its connections after each change of the schema,
/// and tells each connection the [request](crate::DatabaseFile::confirm) that has acquired it.
///
/// ```ignore
/// let pool = slimcluster_vfs::sqlx_pool_options!().max_connections(30).connect_lazy(&db.url())?;
/// db.migrate(sqlx::migrate!().set_ignore_missing(true).run(&pool)).await??;
/// ```
///
/// sqlx remembers the columns of each statement, so a connection of a plain pool always refuses `SELECT *` once
/// another node has added a column. With your own progress handler, it also refuses transactions.
///
/// With `connect_lazy`, the pool first connects inside `db.migrate`, which waits until the cluster is up. Plain
/// `connect` times out after 30 s if the other nodes start late, because options such as `journal_mode` read the
/// database.
///
/// To set connection options, append them to `db.url()` with `&`, or parse it into `SqliteConnectOptions`. The `query!`
/// macro and `sqlx-cli` run outside your process, so their `DATABASE_URL` must name a local file.
///
/// A connection that is checked out during the change keeps working if the change has only added tables or indexes.
/// After any other change, that connection rejects new transactions, and statements with `*`, before they run.
///
/// The macro sets the pool's callbacks `after_connect`, `before_acquire` and `after_release`. You may replace them:
///
/// * Your own `after_connect` makes each acquisition run a pragma, which is slower.
/// * Your own `before_acquire` should run `PRAGMA slimcluster_same_schema`, and reject the connection if that fails.
///   Otherwise each connection may refuse one statement after a change of the schema, before the pool replaces it.
/// * With your own `before_acquire` or `after_release`, the connections do not know their requests. Each query then
///   makes a round trip, and each transaction waits for the commits before it.
#[macro_export]
macro_rules! sqlx_pool_options {
    () => {{
        const CHECK: &str = "PRAGMA slimcluster_same_schema";
        // A row would wake the caller once more.
        const SET_REQUEST: &str = "SELECT 0 WHERE slimcluster_request(?)";
        let on_connect = ::std::sync::Arc::new($crate::direct::PoolHooks::default());
        let on_acquire = ::std::sync::Arc::clone(&on_connect);
        let on_release = ::std::sync::Arc::clone(&on_connect);
        sqlx::sqlite::SqlitePoolOptions::new()
            .after_connect(move |db, _| {
                let hooks = ::std::sync::Arc::clone(&on_connect);
                Box::pin(async move {
                    hooks.on_connect();
                    sqlx::Executor::execute(&mut *db, CHECK).await?;
                    hooks.pass_request(|number| sqlx::query(SET_REQUEST).bind(number).execute(db));
                    ::std::result::Result::Ok(())
                })
            })
            .before_acquire(move |db, connection| {
                let hooks = ::std::sync::Arc::clone(&on_acquire);
                Box::pin(async move {
                    hooks.on_acquire();
                    if hooks.must_check(connection.age) && sqlx::Executor::execute(&mut *db, CHECK).await.is_err() {
                        return ::std::result::Result::Ok(false);
                    }
                    hooks.pass_request(|number| sqlx::query(SET_REQUEST).bind(number).execute(db));
                    ::std::result::Result::Ok(true)
                })
            })
            // `try_acquire` and `try_begin` skip `before_acquire`, so an idle connection must have no request.
            .after_release(move |db, connection| {
                let may_have_request = on_release.on_release();
                let must_check = on_release.must_check_at_release(connection.age);
                Box::pin(async move {
                    if must_check && sqlx::Executor::execute(&mut *db, CHECK).await.is_err() {
                        return ::std::result::Result::Ok(false);
                    }
                    if may_have_request {
                        // An error means that this is no replicated database, or that the connection is closed.
                        let _ = sqlx::query(SET_REQUEST).bind(0_i64).execute(db).await;
                    }
                    ::std::result::Result::Ok(true)
                })
            })
            // sqlx's own test would cost two changes of thread.
            .test_before_acquire(false)
    }};
}

/// Remembers which callbacks of one pool have run, because the program may replace each of them.
#[derive(Debug, Default)]
pub struct PoolHooks {
    has_connected: AtomicBool,
    has_acquired: AtomicBool,
    has_released: AtomicBool,
}

impl PoolHooks {
    /// Our `after_connect` has run.
    pub fn on_connect(&self) {
        self.has_connected.store(true, Ordering::Relaxed);
    }

    /// Our `before_acquire` has run.
    pub fn on_acquire(&self) {
        self.has_acquired.store(true, Ordering::Relaxed);
    }

    /// Without our `before_acquire`, an outdated connection would stay in the pool, and refuse each transaction.
    pub fn must_check_at_release(&self, age: Duration) -> bool {
        !self.has_acquired.load(Ordering::Relaxed) && crate::session::schema_may_have_changed(age)
    }

    /// Whether a connection of this age needs the pragma. Without our `after_connect`, each acquisition does, because
    /// the first run switches the check on for its connection.
    pub fn must_check(&self, age: Duration) -> bool {
        !self.has_connected.load(Ordering::Relaxed) || crate::session::schema_may_have_changed(age)
    }

    /// Sends the statement with the number of the present request, unless no callback would take that away again.
    pub fn pass_request<F: Future>(&self, statement: impl FnOnce(i64) -> F) {
        if self.has_released.load(Ordering::Relaxed)
            && let Some(request) = Request::current()
        {
            statement(request.number).now_or_never();
        }
    }

    /// Returns whether the connection may have a request that still runs.
    pub fn on_release(&self) -> bool {
        self.has_released.store(true, Ordering::Relaxed);
        Request::is_any_running()
    }
}
