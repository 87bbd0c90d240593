//! The part of the messages that runs in the event loop. It matches the answers of peers to this node's requests, and
//! starts the handlers for the requests of peers.

use std::time::Duration;

use bytes::Bytes;
use slimcluster_core::NodeId;
use slimcluster_core::io::Input;
use slimcluster_core::io::topics;
use slimcluster_core::io::topics::Output;
use slimcluster_core::wire::message::{BYTES_MAX, Unanswered};
use tokio::sync::oneshot;

use super::topics::Topics;
use crate::base::spawn::spawn_local;
use crate::driver::{Arrivals, Pending, Room, ServiceRequest, Shared};
use crate::log;

pub(in crate::services) enum Request {
    /// Send a message to other members.
    Send(topics::Input),
    /// Send a request to a member.
    Ask {
        to: NodeId,
        topic: String,
        bytes: Bytes,
        timeout: Duration,
        answer: oneshot::Sender<Result<Bytes, Unanswered>>,
    },
}

impl ServiceRequest for Request {
    /// Messages may fill only half of the event loop's request queue (the *inbox*), so that they cannot crowd out
    /// commands.
    fn room(&self) -> Room {
        match self {
            Request::Send(topics::Input::Broadcast { bytes, .. } | topics::Input::Send { bytes, .. })
            | Request::Ask { bytes, .. } => Room::Half { bytes: bytes.len() },
            Request::Send(_) => Room::Half { bytes: 0 },
        }
    }
}

/// Sends a request of the library to a member. It goes out at once, and not when the future is polled.
pub(crate) fn ask(
    shared: &Shared,
    to: NodeId,
    topic: &str,
    bytes: Bytes,
    timeout: Duration,
) -> impl Future<Output = Result<Bytes, Unanswered>> + use<> {
    let (answer, answered) = oneshot::channel();
    // A refused request drops the sender.
    let _ = shared.inbox().push_for_service(Request::Ask { to, topic: topic.to_owned(), bytes, timeout, answer });
    async { answered.await.unwrap_or(Err(Unanswered::Gone)) }
}

#[derive(Default)]
pub(in crate::services) struct MessagesOnLoop {
    /// This needs no limit, because the core answers every request, and refuses new ones when too many are pending.
    pending: Pending<Result<Bytes, Unanswered>>,
}

impl MessagesOnLoop {
    pub fn on_request(&mut self, request: Request) -> Input {
        Input::Message(match request {
            Request::Send(input) => input,
            Request::Ask { to, topic, bytes, timeout, answer } => {
                topics::Input::Request { request: self.pending.add(answer), to, topic, bytes, timeout }
            }
        })
    }

    pub fn on_output(&mut self, output: Output, topics: &Topics, arrivals: &Arrivals) {
        match output {
            // A message has arrived, or messages of this sender may have been lost.
            Output::Heard { from, topic, bytes } => topics.on_heard(from, &topic, &bytes),
            Output::Missed { from } => topics.on_missed(from),
            // A peer has sent a request. Its answer must repeat `number`.
            Output::Asked { from, number, topic, bytes } => {
                on_peer_request(topics, arrivals.clone(), from, number, topic, bytes)
            }
            Output::Answered { request, answer } => self.pending.answer(request, answer),
        }
    }
}

/// Starts the handler of a request, and gives its answer to the core when it is ready. `arrivals` is the channel into
/// the event loop.
fn on_peer_request(topics: &Topics, arrivals: Arrivals, from: NodeId, number: u64, topic: String, bytes: Bytes) {
    let started = topics.start(from, &topic, bytes);
    spawn_local(async move {
        let answer = async {
            // The permit is this request's part of the sender's quota.
            let (task, _permit) = started?;
            match task.await {
                Ok(answer) if answer.len() > BYTES_MAX => Err(Unanswered::TooLarge),
                Ok(answer) => Ok(answer),
                // The application's runtime has ended.
                Err(error) if error.is_cancelled() => Err(Unanswered::Gone),
                Err(error) => {
                    let node = &arrivals.shared().settings().node_name;
                    log!(ERROR, node, "the handler of {topic:?} failed: {error}");
                    Err(Unanswered::Panicked)
                }
            }
        };
        arrivals.push(Input::Message(topics::Input::Answer { to: from, number, answer: answer.await }));
    });
}
