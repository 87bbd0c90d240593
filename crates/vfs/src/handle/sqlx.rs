//! Support for sqlx. It is a macro, so that the program alone chooses the version of sqlx.

/// Use this instead of `SqlitePoolOptions::new()`. The pool replaces its connections after each change of the schema.
///
/// sqlx keeps the columns of its statements. After another node has added one, a plain pool would answer `SELECT *`
/// with no rows and no error.
///
/// ```ignore
/// let pool = slimcluster_vfs::sqlx_pool_options!().max_connections(30).connect_lazy(&db.url())?;
/// db.migrate(sqlx::migrate!().set_ignore_missing(true).run(&pool)).await??;
/// ```
///
/// A connection that is checked out during the change keeps working if the change has only added tables or indexes.
/// After any other change, that connection rejects new transactions, and statements with `*`, before they run.
///
/// The macro sets the pool's `after_connect` and `before_acquire` callbacks. If you replace either, your callback must
/// run `PRAGMA slimcluster_same_schema`, and reject the connection if the pragma fails. The macro's own
/// `before_acquire` runs that statement only if `schema_may_have_changed` returns true for the age of the connection.
/// With your own `after_connect`, it runs the statement at each acquisition, which is slower.
#[macro_export]
macro_rules! sqlx_pool_options {
    () => {{
        const CHECK: &str = "PRAGMA slimcluster_same_schema";
        // This flag is set once our `after_connect` has run. The program may replace that hook. Each acquisition then
        // needs the pragma, whose first run switches the check on for its connection.
        let checks_new_connections = ::std::sync::Arc::new(::std::sync::OnceLock::new());
        let has_run = ::std::sync::Arc::clone(&checks_new_connections);
        sqlx::sqlite::SqlitePoolOptions::new()
            .after_connect(move |db, _| {
                has_run.get_or_init(|| ());
                Box::pin(async { sqlx::Executor::execute(db, CHECK).await.map(drop) })
            })
            .before_acquire(move |db, connection| {
                let is_current =
                    checks_new_connections.get().is_some() && !$crate::schema_may_have_changed(connection.age);
                Box::pin(async move {
                    ::std::result::Result::Ok(is_current || sqlx::Executor::execute(db, CHECK).await.is_ok())
                })
            })
            // sqlx's own test would cost the change of thread that `is_current` saves.
            .test_before_acquire(false)
    }};
}
