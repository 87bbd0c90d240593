//! Carries a pipeline to another node, and its answer back, as messages on the connection between the nodes.
//!
//! That connection is encrypted with the cluster key, and delivers a message at most once. The API token stays behind.
//! A message has at most 1 MiB, so a body travels as a *parcel*: its id, its length and its first piece. The receiver
//! asks for the other pieces.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::body::Bytes;
use axum::http::StatusCode;
use slimcluster::internal::lasting_silence;
use slimcluster::{MessageError, NodeId, Unanswered};

use super::error::SqlError;
use super::limits::{Loan, PARSED_PER_BYTE, Share, TIME_MAX};
use super::server::{Call, Reply, Server};
use super::wire::Pipeline;
use crate::base::lock;

/// A request has a line with the [`Call`], and a parcel. Its answer has the status, and a parcel.
const CALLS: &str = "slimcluster/libsql/call";
/// A request has the id of a parcel, and an offset. Its answer is the piece.
const PIECES: &str = "slimcluster/libsql/piece";
/// At most 8 MiB wait for one member, so this many bytes allow 64 large bodies at a time.
const PIECE_BYTES: usize = 128 << 10;
/// The statements have `TIME_MAX`, and the waits for a turn, the write lock and the commit come on top.
const ANSWER_WAIT: Duration = TIME_MAX.saturating_mul(2);

/// The bodies whose pieces another node is fetching, by their ids.
#[derive(Default)]
pub(super) struct Parcels(Arc<Mutex<HashMap<u64, Bytes>>>);

/// The other node has certainly not run the pipeline.
pub(super) struct Unsent;

/// Fetched bytes, with their memory.
struct Fetched {
    bytes: Vec<u8>,
    _loan: Loan,
}

impl Server {
    /// The handlers run on the present runtime.
    pub fn answer_other_nodes(self: &Arc<Self>) {
        let [calls, pieces] = [(); 2].map(|()| Arc::clone(self));
        // Both fail only if the node is stopping.
        let _ = self.cluster().answer(CALLS, move |from, message| Arc::clone(&calls).receive(from, message));
        let _ = self
            .cluster()
            .answer(PIECES, move |_, message| std::future::ready(pieces.parcels.piece(&message).unwrap_or_default()));
    }

    /// Nothing is sent twice.
    pub async fn pass_on(
        &self,
        node: NodeId,
        call: &Call,
        body: Bytes,
        share: &Share,
    ) -> Result<Result<Reply, SqlError>, Unsent> {
        let mut message = serde_json::to_vec(call).map_err(|_| Unsent)?;
        message.push(b'\n');
        self.parcels.pack(body, &mut message);
        let exchange = async {
            let answer = match self.cluster().request(node, CALLS, message, ANSWER_WAIT).await {
                Ok(answer) => answer,
                Err(MessageError::Unanswered { reason: Unanswered::NoHandler | Unanswered::Overloaded, .. }) => {
                    return Err(Unsent);
                }
                Err(MessageError::Unanswered { .. }) => return Ok(None),
                Err(_) => return Err(Unsent),
            };
            let Some((status, parcel)) = answer.split_first_chunk() else { return Ok(None) };
            let status = StatusCode::from_u16(u16::from_le_bytes(*status)).ok();
            Ok(status.zip(self.unpack(node, parcel, share, 1).await.ok()))
        };
        let reply = tokio::select! {
            reply = exchange => reply?,
            () = lasting_silence(self.cluster(), node) => None,
        };
        Ok(reply.ok_or_else(|| SqlError::unknown("the answer of the node that runs it is lost")))
    }

    async fn receive(self: Arc<Self>, from: NodeId, message: Bytes) -> Vec<u8> {
        // A stopping node finishes this like a request of its own HTTP server.
        let _running = self.cluster().defer_shutdown();
        let mut parts = message.splitn(2, |byte| *byte == b'\n');
        let (status, body) = match serde_json::from_slice::<Call>(parts.next().unwrap_or_default()) {
            Ok(call) => {
                let share = self.share(&call.database);
                let run = async {
                    let body = self.unpack(from, parts.next().unwrap_or_default(), &share, PARSED_PER_BYTE).await?;
                    self.run(&call, Pipeline::parse(call.endpoint, &body)?, &share).await
                };
                run.await.unwrap_or_else(|error| error.for_tenant(call.caller.identity.is_some()).into_reply())
            }
            Err(error) => SqlError::busy(format!("nothing has run: another node sent {error}")).into_reply(),
        };
        let mut answer = status.as_u16().to_le_bytes().to_vec();
        self.parcels.pack(body, &mut answer);
        answer
    }

    /// Fetches the rest of a parcel. Each of its bytes counts `weight` times against the memory of the database.
    async fn unpack(&self, from: NodeId, parcel: &[u8], share: &Share, weight: u64) -> Result<Bytes, SqlError> {
        let broken = || SqlError::busy("nothing has run: the request was lost between two nodes");
        let (id, length, first) = two_numbers(parcel).ok_or_else(broken)?;
        let loan = Loan::new(&share.memory);
        // A single piece always passes, so that a database without memory still learns the outcomes of its writes.
        if length > PIECE_BYTES as u64 && !loan.grow(length.min(u32::MAX.into()) * weight) {
            return Err(SqlError::out_of_memory());
        }
        let mut bytes = first.to_vec();
        while (bytes.len() as u64) < length {
            let wanted = [id.to_le_bytes(), (bytes.len() as u64).to_le_bytes()].concat();
            let piece = self.cluster().request(from, PIECES, wanted, TIME_MAX).await.ok();
            bytes.extend_from_slice(&piece.filter(|piece| !piece.is_empty()).ok_or_else(broken)?);
        }
        Ok(Bytes::from_owner(Fetched { bytes, _loan: loan }))
    }
}

impl Parcels {
    /// Appends the parcel to `message`. The rest of the body stays here until it is fetched, or its time is up.
    fn pack(&self, body: Bytes, message: &mut Vec<u8>) {
        let id = RandomState::new().hash_one(());
        message.extend([id, body.len() as u64].into_iter().flat_map(u64::to_le_bytes));
        message.extend_from_slice(&body[..body.len().min(PIECE_BYTES)]);
        if body.len() > PIECE_BYTES {
            lock(&self.0).insert(id, body);
            let parcels = Arc::clone(&self.0);
            tokio::spawn(async move {
                tokio::time::sleep(TIME_MAX).await;
                lock(&parcels).remove(&id);
            });
        }
    }

    fn piece(&self, wanted: &[u8]) -> Option<Bytes> {
        let (id, offset, _) = two_numbers(wanted)?;
        let mut parcels = lock(&self.0);
        let rest = parcels.get(&id)?.get(usize::try_from(offset).ok()?..)?;
        let piece = Bytes::copy_from_slice(&rest[..rest.len().min(PIECE_BYTES)]);
        if piece.len() == rest.len() {
            parcels.remove(&id);
        }
        Some(piece)
    }
}

/// Also returns the bytes after them.
fn two_numbers(bytes: &[u8]) -> Option<(u64, u64, &[u8])> {
    let (first, rest) = bytes.split_first_chunk()?;
    let (second, rest) = rest.split_first_chunk()?;
    Some((u64::from_le_bytes(*first), u64::from_le_bytes(*second), rest))
}

impl AsRef<[u8]> for Fetched {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}
