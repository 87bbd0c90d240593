//! The public API for direct messages between nodes: broadcast, publish and subscribe, and request and reply. Messages
//! bypass the log, so they need neither a majority nor a disk.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_core::Stream;
use slimcluster_core::NodeId;
use slimcluster_core::io::topics::Input;
use slimcluster_core::peers::topics::MEMBERS_MAX;
use slimcluster_core::wire::message::{BYTES_MAX, TOPIC_BYTES_MAX, Unanswered};
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use super::message::{Message, MessageError};
use super::on_loop::Request;
use super::topics::Mailbox;
use crate::base::spawn::boxed;
use crate::base::stream::from_steps;
use crate::cluster::Cluster;
use crate::os::descriptors;

/// # Messages between nodes
impl Cluster {
    /// Sends up to 1 MiB to the [subscribers](Cluster::subscribe) of a topic on every other member. This node does not
    /// get the message. Returns immediately.
    ///
    /// A message arrives at most once, and after the earlier messages of this node. If it is lost, the subscriber gets
    /// [`Message::Missed`]. Up to 8 MiB wait for each member; beyond that, the oldest messages are lost.
    ///
    /// # Errors
    /// The error names the limit. Nothing was sent.
    pub fn broadcast(&self, topic: &str, bytes: impl Into<Bytes>) -> Result<(), MessageError> {
        // `None`: a broadcast has no single recipient to check.
        let (topic, bytes) = self.checked(None, topic, bytes.into())?;
        Ok(self.shared().inbox().push_for_service(Request::Send(Input::Broadcast { topic, bytes }))?)
    }

    /// Like [`Cluster::broadcast`], but to one member, which may be this node. Give a `&Member` or its id.
    ///
    /// # Errors
    /// The member is unknown or dead, or the error names a limit. Nothing was sent.
    pub fn send(&self, member: impl Into<NodeId>, topic: &str, bytes: impl Into<Bytes>) -> Result<(), MessageError> {
        let to = member.into();
        let (topic, bytes) = self.checked(Some(to), topic, bytes.into())?;
        Ok(self.shared().inbox().push_for_service(Request::Send(Input::Send { to, topic, bytes }))?)
    }

    /// Receives the messages of a topic from now on. Each subscription gets all of them.
    ///
    /// # Errors
    /// The topic is empty, or has more than 64 bytes.
    pub fn subscribe(&self, topic: &str) -> Result<Subscription, MessageError> {
        Ok(Subscription(self.services().topics.subscribe(checked_topic(topic)?)))
    }

    /// Asks one member, which may be this node, and waits at most for `timeout`. The member's
    /// [handler](Cluster::answer) runs at most once.
    ///
    /// A response that arrives after the timeout is discarded, and counted in [`Cluster::dropped`].
    ///
    /// # Errors
    /// [`MessageError::Unanswered`] says whether the handler may have run. After all other errors, nothing was sent.
    ///
    /// # Cancel safety
    /// Dropping the future loses the answer. The handler may still run.
    pub async fn request(
        &self,
        member: impl Into<NodeId>,
        topic: &str,
        bytes: impl Into<Bytes>,
        timeout: Duration,
    ) -> Result<Bytes, MessageError> {
        let to = member.into();
        let (topic, bytes) = self.checked(Some(to), topic, bytes.into())?;
        let (answer, answered) = oneshot::channel();
        self.shared().inbox().push_for_service(Request::Ask { to, topic: topic.clone(), bytes, timeout, answer })?;
        answered.await.unwrap_or(Err(Unanswered::Gone)).map_err(|reason| MessageError::Unanswered {
            member: self.shared().names_of(&[to]).concat(),
            topic,
            reason,
        })
    }

    /// Answers the [requests](Cluster::request) of a topic until the node stops, each with up to 1 MiB.
    ///
    /// Each request is a task of its own on the current tokio runtime, and runs to its end even if the caller gives up.
    /// A member may have 1,024 requests or 16 MiB under way per topic. If the handler panics, the caller gets an error.
    ///
    /// # Errors
    /// The topic is invalid, or has a handler already.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn answer<F>(
        &self,
        topic: &str,
        handler: impl Fn(NodeId, Bytes) -> F + Send + Sync + 'static,
    ) -> Result<(), MessageError>
    where
        F: Future<Output: Into<Bytes>> + Send + 'static,
    {
        let handler = Arc::new(handler);
        let runtime = Handle::current();
        let start = move |from, _: &str, bytes| {
            let handler = Arc::clone(&handler);
            runtime.spawn(boxed(async move { handler(from, bytes).await.into() }))
        };
        self.services().topics.answer(checked_topic(topic)?, Box::new(start))
    }

    /// Like [`Cluster::answer`], for a handler of the library, which runs on the node's thread and must not block it.
    #[cfg(feature = "http")]
    pub(crate) fn answer_on_node<F>(&self, topic: &str, handler: impl Fn() -> F + Send + 'static)
    where
        F: Future<Output = Vec<u8>> + Send + 'static,
    {
        let start = move |_, _: &str, _| {
            let answer = handler();
            tokio::spawn(boxed(async move { answer.await.into() }))
        };
        // The node has only just started, so the topic is free.
        let _ = self.services().topics.answer(topic.to_owned(), Box::new(start));
    }

    /// Answers the requests of all topics in `folder`, on the node's thread. The handler gets the rest of the topic.
    pub(crate) fn answer_in_folder<F>(
        &self,
        folder: &'static str,
        handler: impl Fn(NodeId, &str, Bytes) -> F + Send + 'static,
    ) where
        F: Future<Output = Vec<u8>> + Send + 'static,
    {
        let start = move |from, topic: &str, bytes| {
            let answer = handler(from, &topic[folder.len()..], bytes);
            tokio::spawn(boxed(async move { answer.await.into() }))
        };
        // This fails only if the node is stopping.
        let _ = self.services().topics.answer(folder.to_owned(), Box::new(start));
    }

    /// Like [`Cluster::answer_in_folder`], for messages.
    pub(crate) fn listen_in_folder(
        &self,
        folder: &'static str,
        listener: impl Fn(NodeId, &str, &Bytes) + Send + 'static,
    ) {
        let listen = move |from, topic: &str, bytes: &Bytes| listener(from, &topic[folder.len()..], bytes);
        self.services().topics.listen(folder, Box::new(listen));
    }

    /// Checks the size, the topic, the recipient, and that the cluster is small enough for a connection to each member.
    fn checked(&self, to: Option<NodeId>, topic: &str, bytes: Bytes) -> Result<(String, Bytes), MessageError> {
        if bytes.len() > BYTES_MAX {
            return Err(MessageError::TooLarge { bytes: bytes.len() });
        }
        let view = self.shared().view();
        let mut present = view.members.iter().filter(|member| member.is_present());
        let members = present.clone().count();
        if members > MEMBERS_MAX {
            return Err(MessageError::TooManyMembers { members });
        }
        if members > self.services().topics.members_max_by_files {
            return Err(MessageError::TooFewFiles { members, files: descriptors::needed_for(members) });
        }
        if let Some(id) = to
            && !present.any(|member| member.id == id)
        {
            return Err(MessageError::UnknownMember { id });
        }
        Ok((checked_topic(topic)?, bytes))
    }
}

fn checked_topic(topic: &str) -> Result<String, MessageError> {
    let topic = topic.to_owned();
    if (1..=TOPIC_BYTES_MAX).contains(&topic.len()) { Ok(topic) } else { Err(MessageError::Topic { topic }) }
}

/// The messages of one topic; see [`Cluster::subscribe`].
#[derive(Debug)]
pub struct Subscription(Arc<Mailbox>);

impl Subscription {
    /// Waits for the next message. Returns `None` once the node has stopped.
    ///
    /// Up to 8 MiB of each sender wait here, and 64 MiB in all. Further messages become [`Message::Missed`].
    ///
    /// # Cancel safety
    /// Dropping the future loses no message.
    pub async fn next(&mut self) -> Option<Message> {
        self.0.next().await
    }

    /// The items of [`next`](Subscription::next), as a stream.
    pub fn into_stream(self) -> impl Stream<Item = Message> + Send + Unpin {
        from_steps(self, |mut this| Box::pin(async move { (this.next().await, Some(this)) }))
    }
}
