//! A boxed future that keeps this crate's code out of the builds of its users.
//!
//! The compiler generates the body of an `async fn` again in each crate that awaits it. A plain function that returns a
//! boxed future is compiled only once, here.

use std::pin::Pin;

/// Unlike the usual `BoxFuture`, this is `Sync`. So a public `async fn` that awaits it still returns a `Sync` future.
pub(crate) type SyncBoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + Sync + 'a>>;
