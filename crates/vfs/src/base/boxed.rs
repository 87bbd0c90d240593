//! The boxed future behind the public async methods, which keeps the compile times of programs down.
//!
//! The body of an `async fn` is compiled again in each program that awaits it. A plain function that returns a boxed
//! future is compiled once, in this crate.

use std::pin::Pin;

/// It is `Sync`, so that a public future stays `Sync` when it awaits this one.
pub(crate) type SyncBoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + Sync + 'a>>;
