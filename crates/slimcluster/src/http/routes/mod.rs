//! The routes of the library.
//!
//! * `ops` has the health checks and metrics, and `page` the dashboard. `ops_port` gives them their own port, and
//!   `cluster_view` has the JSON of `GET /cluster`.
//! * `admin`, `actions` and `backup` are for operators, and `api` is for services in other languages.
//! * `access` authorizes requests to these routes, with the API tokens in `tokens`.

mod access;
mod actions;
mod admin;
mod api;
mod backup;
mod cluster_view;
mod ops;
mod ops_port;
mod page;
mod tokens;

pub(crate) use tokens::Tokens;
