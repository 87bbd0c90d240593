//! A plain function that returns a boxed future is compiled here, and not again in each program that awaits it.

use std::pin::Pin;

/// A box must not take `Sync` from a public future.
pub(crate) type SyncBoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + Sync + 'a>>;
