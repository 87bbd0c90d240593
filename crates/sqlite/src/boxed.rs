//! The boxed future that the public async calls return internally.
//!
//! The body of an `async fn` is compiled again in each program that awaits it. A plain function that returns a boxed
//! future is compiled once, in this crate, which shortens the users' builds.

use std::pin::Pin;

/// It is `Sync`, so that the public future which awaits it stays `Sync` too.
pub(crate) type SyncBoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + Sync + 'a>>;
