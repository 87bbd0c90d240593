//! The routes of the library.
//!
//! * `ops` has the health checks and metrics, and `page` the dashboard. `ops_port` gives them their own port, and
//!   `cluster_view` has the JSON of `GET /cluster`.
//! * `admin`, `actions` and `backup` are for operators, and `api` is for services in other languages.
//! * `other_nodes` fetches the status of other nodes, and passes commands on to them.
//! * `access` authorizes requests to these routes, with the API tokens in `tokens`, or by `local_clients`.
//!   `database_tokens` does so for SQL over HTTP.

mod access;
mod actions;
mod admin;
mod api;
mod backup;
mod cluster_view;
pub(crate) mod database_tokens;
mod local_clients;
mod ops;
mod ops_port;
mod other_nodes;
mod page;
mod tokens;

pub(crate) use ops_port::OpsPort;
pub(crate) use tokens::Tokens;
