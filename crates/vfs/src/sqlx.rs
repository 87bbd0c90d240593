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
/// The options have an `after_connect` and a `before_acquire`. If you replace one of them, let yours run
/// `PRAGMA slimcluster_same_schema`, and refuse the connection if that fails.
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
