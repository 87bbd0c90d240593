//! The order of a stop while a server runs beside the node: ours or one of the application. Its requests need
//! a living node.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::{Instant, timeout, timeout_at};

use super::inbox::Request;
use super::shared::Shared;

impl Shared {
    /// Stops the node, after the servers of the application if there are any.
    pub fn request_stop(&self) {
        if *self.own_servers.borrow() > 0 {
            self.stop_wanted.send_replace(true);
        } else {
            // The push fails only if the node has already stopped.
            let _ = self.inbox.push(Request::Shutdown);
        }
    }
}

/// A requested stop waits for a while as long as such a value exists.
pub(crate) struct OwnServer<'a>(&'a Shared);

impl<'a> OwnServer<'a> {
    pub fn new(shared: &'a Shared) -> Self {
        shared.own_servers.send_modify(|count| *count += 1);
        OwnServer(shared)
    }
}

impl Drop for OwnServer<'_> {
    fn drop(&mut self) {
        self.0.own_servers.send_modify(|count| *count -= 1);
    }
}

/// Runs on the thread of the node, so that the node stops even if the application no longer polls its server.
pub(super) async fn stop_after_servers(shared: Arc<Shared>) {
    // The waits cannot fail, because `shared` has the senders.
    let _ = shared.stop_wanted.subscribe().wait_for(|is_wanted| *is_wanted).await;
    let begin = Instant::now();
    // The other nodes forward requests to a leader. So its server must run until another node leads.
    let (answer, transferred) = oneshot::channel();
    if shared.inbox.push(Request::TransferLeadership { answer }).is_ok() {
        let _ = timeout(TRANSFER_MAX, transferred).await;
    }
    shared.begin_stop();
    let deadline = (Instant::now() + REQUESTS_MAX).min(begin + REQUESTS_END_BY);
    if timeout_at(deadline, shared.own_servers.subscribe().wait_for(|count| *count == 0)).await.is_err() {
        tracing::warn!(
            node = shared.settings.node_name,
            "the server has not ended in time, so the node stops first: end the server and its streams with \
             cluster.stopping()"
        );
    }
    let _ = shared.inbox.push(Request::Shutdown);
}

/// Leader tasks get 3 s to end, and the next leader an election timeout to catch up.
const TRANSFER_MAX: Duration = Duration::from_secs(4);
/// The stopping node answers the requests that still wait for a quorum after this time.
const REQUESTS_MAX: Duration = Duration::from_secs(3);
/// The rest of the stop is for the node, whose holders of locks get 3 s.
const REQUESTS_END_BY: Duration = Duration::from_secs(5);
