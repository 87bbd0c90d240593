//! A minimal service on sea-orm with migrations. `new-sqlite` has the same service on diesel.

use axum::{Json, Router, extract::State, routing::get};
use sea_orm::entity::prelude::*;
use sea_orm::{Database, Schema, Set};
use sea_orm_migration::{MigrationTrait, MigratorTrait, SchemaManager, async_trait::async_trait};

use crate::node::{self, Answer, failed};

pub async fn router(url: &str) -> node::Result<Router> {
    let connection = Database::connect(url).await?;
    Migrator::up(&connection, None).await?;
    Ok(Router::new().route("/notes", get(list).post(add)).with_state(connection))
}

async fn add(State(connection): State<DatabaseConnection>, Json(text): Json<String>) -> Answer<()> {
    ActiveModel { text: Set(text) }.insert(&connection).await.map_err(failed)?;
    Ok(Json(()))
}

async fn list(State(connection): State<DatabaseConnection>) -> Answer<Vec<String>> {
    let notes = Entity::find().all(&connection).await.map_err(failed)?;
    Ok(Json(notes.into_iter().map(|note| note.text).collect()))
}

#[derive(Clone, Debug, DeriveEntityModel)]
#[sea_orm(table_name = "notes")]
pub struct Model {
    #[sea_orm(primary_key, auto_increment = false, column_type = "Text")]
    text: String,
}

#[derive(Debug, EnumIter, DeriveRelation)]
pub enum Relation {}

impl ActiveModelBehavior for ActiveModel {}

struct Migrator;

impl MigratorTrait for Migrator {
    fn migrations() -> Vec<Box<dyn MigrationTrait>> {
        vec![Box::new(CreateNotes)]
    }
}

#[derive(sea_orm::DeriveMigrationName)]
struct CreateNotes;

#[async_trait]
impl MigrationTrait for CreateNotes {
    async fn up(&self, schema: &SchemaManager) -> Result<(), DbErr> {
        let mut table = Schema::new(schema.get_database_backend()).create_table_from_entity(Entity);
        // A copy on diesel may have created the table.
        schema.create_table(table.if_not_exists().take()).await
    }
}
