//! The handlers of etcd's Lease service. A lease has a time to live (TTL), and its keys are deleted when it expires.
//!
//! All calls except the list of leases are commands, because only `apply` knows the log time in which leases expire.

use std::sync::Arc;

use futures_util::{StreamExt as _, TryStreamExt as _};

use super::node::{Node, Requests, Responses, Result, unexpected};
use crate::proto::{Done, Empty, LeaseGrantRequest, LeaseId, LeaseResponse, LeasesResponse, TimeToLiveRequest};
use crate::store::{Command, Reply};

impl Node {
    pub async fn grant(&self, LeaseGrantRequest { ttl, id }: LeaseGrantRequest) -> Result<LeaseResponse> {
        self.check_memory()?;
        self.submit_for_lease(Command::Grant { id, ttl }).await
    }

    pub async fn revoke(&self, lease: LeaseId) -> Result<Done> {
        self.submit_for_header(Command::Revoke(lease.id)).await
    }

    pub async fn time_to_live(&self, request: TimeToLiveRequest) -> Result<LeaseResponse> {
        let mut response = self.submit_for_lease(Command::TimeToLive(request.id)).await?;
        // The reply of a command never has keys. This node has applied the command, so a local read is recent enough.
        if request.keys {
            response.keys =
                self.local_store()?.keys.of_lease(request.id).map(|record| record.to_message().key).collect();
        }
        Ok(response)
    }

    pub async fn leases(&self, _: Empty) -> Result<LeasesResponse> {
        let store = self.latest_store().await?;
        let leases = store.leases.ids().map(|id| LeaseId { id }).collect();
        Ok(LeasesResponse { header: self.header(store.revision), leases })
    }

    /// Renews leases in batches: the renewals that arrive while one command runs make up the next command.
    pub fn keep_alive(self: Arc<Self>, requests: Requests<LeaseId>) -> Responses<LeaseResponse> {
        // `error.1` is the error of the request stream, without the ids that were collected before it.
        let batches = requests.map_ok(|lease| lease.id).try_ready_chunks(RENEWALS_MAX).map_err(|error| error.1);
        batches.and_then(move |ids| Arc::clone(&self).renew(ids)).boxed()
    }

    async fn renew(self: Arc<Self>, ids: Vec<i64>) -> Result<Vec<LeaseResponse>> {
        let (revision, reply) = self.submit(Command::Renew(ids.clone())).await?;
        // An unknown or expired lease gets the TTL 0, from which the client learns that it is gone.
        let Reply::Renewed(ttls) = reply else { return Err(unexpected(&reply)) };
        let response = |(id, ttl)| LeaseResponse { header: self.header(revision), id, ttl, ..LeaseResponse::default() };
        Ok(ids.into_iter().zip(ttls).map(response).collect())
    }

    /// Submits a command whose reply describes one lease.
    async fn submit_for_lease(&self, command: Command) -> Result<LeaseResponse> {
        let (revision, reply) = self.submit(command).await?;
        let Reply::Lease { id, ttl, granted_ttl } = reply else { return Err(unexpected(&reply)) };
        Ok(LeaseResponse { header: self.header(revision), id, ttl, granted_ttl, keys: Vec::new() })
    }
}

/// The largest batch. It takes about a millisecond in `apply`.
const RENEWALS_MAX: usize = 256;
