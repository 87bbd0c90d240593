//! Each test runs a recipe of `docs/sqlite-drivers.md`, and reads its result on another node. A repository rule
//! demands that the page shows these lines.

use diesel::r2d2::{ConnectionManager, Pool};
use diesel::{RunQueryDsl, SqliteConnection};
use diesel_migrations::{EmbeddedMigrations, MigrationHarness, embed_migrations};
use sea_orm::{ConnectionTrait, DbErr};
use sea_orm_migration::{MigrationTrait, MigratorTrait, SchemaManager, async_trait::async_trait};
use slimcluster::{BoxError, Cluster, testing::TestCluster};
use slimcluster_vfs::DatabaseFile;

async fn start() -> Result<TestCluster<DatabaseFile>, BoxError> {
    let attach = async |cluster: Cluster| Ok::<_, BoxError>(slimcluster_vfs::attach(&cluster, "shop").await?);
    Ok(TestCluster::start(3, attach).await?)
}

async fn items_on(db: &DatabaseFile) -> Result<Vec<String>, BoxError> {
    let pool = slimcluster_vfs::sqlx_pool_options!().connect_lazy(&db.url())?;
    Ok(sqlx::query_scalar("SELECT name FROM items ORDER BY name").fetch_all(&pool).await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn with_sqlx() -> Result<(), BoxError> {
    let nodes = start().await?;
    let db = &nodes[0];

    let pool = slimcluster_vfs::sqlx_pool_options!().max_connections(30).connect_lazy(&db.url())?;
    db.migrate(sqlx::migrate!().set_ignore_missing(true).run(&pool)).await??;

    let mut transaction = pool.begin_with("BEGIN IMMEDIATE").await?;

    sqlx::query("INSERT INTO items VALUES ('milk')").execute(&mut *transaction).await?;
    transaction.commit().await?;
    assert_eq!(items_on(&nodes[1]).await?, ["milk", "tea"]);
    Ok(())
}

/// A node that is cut off can answer only from the round of a request.
#[tokio::test(flavor = "multi_thread")]
async fn the_pool_of_the_oldest_sqlx_passes_the_request_on() -> Result<(), BoxError> {
    let mut nodes = start().await?;
    let follower = (nodes.ready().await? + 1) % 3;
    let db = nodes[follower].per_request().without_failure_check();
    let pool = slimcluster_vfs::sqlx_pool_options!().max_connections(1).connect_lazy(&db.url())?;
    db.migrate(sqlx::migrate!().run(&pool)).await??;
    let query = async || sqlx::query("SELECT name FROM items").fetch_one(&pool).await;
    let began = std::time::Instant::now();
    let request = db.confirm(async {
        nodes.cut(follower).unwrap();
        (began.elapsed(), query().await)
    });
    let (delay, within) = request.await?;
    // A round serves for a second.
    assert!(within.is_ok() || delay.as_millis() > 500);
    assert!(query().await.is_err());
    Ok(())
}

struct Migrator;

impl MigratorTrait for Migrator {
    fn migrations() -> Vec<Box<dyn MigrationTrait>> {
        vec![Box::new(CreateItems)]
    }
}

#[derive(sea_orm::DeriveMigrationName)]
struct CreateItems;

#[async_trait]
impl MigrationTrait for CreateItems {
    async fn up(&self, schema: &SchemaManager) -> Result<(), DbErr> {
        schema.get_connection().execute_unprepared(include_str!("../migrations/1_items.sql")).await.map(drop)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn with_sea_orm() -> Result<(), BoxError> {
    let nodes = start().await?;
    let db = &nodes[0];

    let pool = slimcluster_vfs::sqlx_pool_options!().connect_lazy(&db.url())?;
    let connection = sea_orm::SqlxSqliteConnector::from_sqlx_sqlite_pool(pool);
    db.migrate(Migrator::up(&connection, None)).await??;

    assert_eq!(items_on(&nodes[1]).await?, ["tea"]);
    Ok(())
}

const MIGRATIONS: EmbeddedMigrations = embed_migrations!("diesel-migrations");

diesel::table! {
    items (name) {
        name -> Text,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn with_diesel() -> Result<(), BoxError> {
    let nodes = start().await?;
    let db = &nodes[0];

    let pool = Pool::new(ConnectionManager::<SqliteConnection>::new(db.uri()))?;
    let mut connection = pool.get()?;
    db.migrate(async { connection.run_pending_migrations(MIGRATIONS).map(drop) }).await??;

    pool.get()?.immediate_transaction(|connection| diesel::delete(items::table).execute(connection))?;

    // The migration has inserted a row.
    assert_eq!(items_on(&nodes[1]).await?, [""; 0]);
    Ok(())
}
