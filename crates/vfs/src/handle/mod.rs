//! [`DatabaseFile`], the program's handle of a database, with its middleware. Most files add a group of its methods.
//!
//! Reading order: `database_file`, `stored` (attaches databases), `optional_import`, `confirm` (delays an answer),
//! `layer` (does so for each HTTP request), `commits`, `cache`, `feed`, `sqlx`, `databases` (creates and removes
//! them), `tenants`, `tenant_layer`.

mod cache;
mod commits;
mod confirm;
mod database_file;
mod databases;
mod feed;
#[cfg(feature = "http")]
mod layer;
mod optional_import;
mod sqlx;
mod stored;
#[cfg(feature = "http")]
mod tenant_layer;
mod tenants;

pub use cache::Cache;
pub use commits::Commits;
pub use confirm::in_request;
pub use database_file::{DatabaseFile, attach};
pub use databases::Databases;
#[cfg(feature = "http")]
pub use layer::{Confirm, ConfirmService};
pub use sqlx::PoolHooks;
pub use stored::attach_stored;
#[cfg(feature = "http")]
pub use tenant_layer::{TenantLayer, TenantService};
pub use tenants::{MigrationProgress, Tenant, Tenants};
