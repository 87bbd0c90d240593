//! The steps that all calls share, in gRPC and in JSON: check access, decode the requests, run the handler, and encode
//! the responses.
//!
//! `routes.rs` chooses one method of [`Call`] for each path:
//!
//! | Method | Responses | Needs the password and an open store | Ends when the node stops |
//! |---|---|---|---|
//! | `unary` | one | yes | only through its handler |
//! | `long` | one | yes | at once |
//! | `public` | one | no | only through its handler |
//! | `stream` | many | yes | at once |
//! | `public_stream` | many | no | at once |
//!
//! The store is *open* once this node is ready to serve etcd's keys. In the signatures, `Q` is the type of the request,
//! and `R` that of the response.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use http_body_util::combinators::UnsyncBoxBody;
use hyper::body::Incoming;
use tonic::Status;
use tonic::codec::CompressionEncoding;

use super::{gateway, grpc};
use crate::proto::{Json, Refusal};
use crate::service::{AnswerMemory, Node, Requests, Responses, Result};

pub type Response = http::Response<UnsyncBoxBody<Bytes, Infallible>>;

/// A message that has both encodings.
pub trait Message: prost::Message + Json + 'static {}

impl<T: prost::Message + Json + 'static> Message for T {}

#[derive(Clone, Copy)]
pub enum Encoding {
    /// gRPC, with the compression that the client uses for its requests.
    Grpc(Option<CompressionEncoding>),
    Json,
}

/// The encoded responses. A stream ends after its first error.
pub enum Answer {
    One(Bytes),
    Many(BoxStream<'static, Result<Bytes>>),
}

/// A request whose headers have arrived, and whose body is not read yet.
pub struct Call<'a> {
    node: &'a Arc<Node>,
    encoding: Encoding,
    body: Incoming,
    /// The result of the authentication.
    access: Result<()>,
    /// The client has set etcd's header `hasleader`: the call must fail, not wait, while this node has no leader.
    needs_leader: bool,
}

impl<'a> Call<'a> {
    pub fn new(node: &'a Arc<Node>, encoding: Encoding, request: http::Request<Incoming>, access: Result<()>) -> Self {
        let is_set = |name| request.headers().get(name).is_some_and(|value| value == "true");
        // Clients of the JSON gateway send gRPC metadata with a prefix.
        let needs_leader = is_set("hasleader") || is_set("grpc-metadata-hasleader");
        Call { node, encoding, body: request.into_body(), access, needs_leader }
    }

    pub fn unary<Q: Message, R: Message, F: Future<Output = Result<R>> + Send>(
        self,
        handle: impl FnOnce(Q) -> F + Send + 'a,
    ) -> BoxFuture<'a, Result<Answer>> {
        Box::pin(async move {
            self.admit().await?;
            self.run_unary(MESSAGE_BYTES_MAX, handle).await
        })
    }

    /// A unary call that may wait without a limit, such as for a lock. It ends early if the node stops, or if it
    /// `needs_leader` and the node loses its leader.
    pub fn long<Q: Message, R: Message, F: Future<Output = Result<R>> + Send>(
        self,
        handle: impl FnOnce(Q) -> F + Send + 'a,
    ) -> BoxFuture<'a, Result<Answer>> {
        // This future completes with the error for the client when the node stops, or loses a leader that is required.
        let interruption = Arc::clone(self.node).interruption(self.needs_leader);
        let answer = self.unary(handle);
        Box::pin(async move {
            tokio::select! {
                biased;
                answer = answer => answer,
                status = interruption => Err(status),
            }
        })
    }

    /// A unary call that needs no password and no majority. Clients make these calls before they log in.
    pub fn public<Q: Message, R: Message, F: Future<Output = Result<R>> + Send + 'a>(
        self,
        handle: impl FnOnce(Q) -> F + Send + 'a,
    ) -> BoxFuture<'a, Result<Answer>> {
        self.run_unary(PUBLIC_BYTES_MAX, handle).boxed()
    }

    pub fn stream<Q: Message, R: Message>(
        self,
        handle: fn(Arc<Node>, Requests<Q>) -> Responses<R>,
    ) -> BoxFuture<'a, Result<Answer>> {
        Box::pin(async move {
            self.admit().await?;
            Ok(self.open_stream(MESSAGE_BYTES_MAX, handle))
        })
    }

    /// A stream that needs no password and no majority.
    pub fn public_stream<Q: Message, R: Message>(
        self,
        handle: fn(Arc<Node>, Requests<Q>) -> Responses<R>,
    ) -> BoxFuture<'a, Result<Answer>> {
        Box::pin(async move { Ok(self.open_stream(PUBLIC_BYTES_MAX, handle)) })
    }

    /// Connects a streaming handler to the request body and the encoder.
    fn open_stream<Q: Message, R: Message>(
        self,
        bytes_max: usize,
        handle: fn(Arc<Node>, Requests<Q>) -> Responses<R>,
    ) -> Answer {
        let responses = handle(Arc::clone(self.node), self.encoding.decode(self.body, bytes_max));
        let (node, encoding) = (Arc::clone(self.node), self.encoding);
        let chunks = match self.encoding {
            // Each item of `responses` is a batch of messages that were ready together. gRPC writes it as one chunk.
            Encoding::Grpc(_) => {
                responses.and_then(move |all| encoding.encode(Arc::clone(&node), all, grpc::encode)).boxed()
            }
            // Some clients of the gateway expect each message in a chunk of its own.
            Encoding::Json => (responses.map_ok(|all| stream::iter(all).map(Ok)).try_flatten())
                .and_then(move |one| encoding.encode(Arc::clone(&node), vec![one], gateway::encode_items))
                .boxed(),
        };
        let interruption = Arc::clone(self.node).interruption(self.needs_leader).boxed();
        Answer::Many(until_error(chunks, interruption))
    }

    /// Refuses an unauthenticated client. Then waits, for a limited time, until this node has opened the store.
    async fn admit(&self) -> Result<()> {
        self.access.clone()?;
        if self.needs_leader && !self.node.has_leader() {
            return Err(Refusal::NoLeader.into());
        }
        self.node.wait_until_open().await
    }

    /// Reads exactly one request, passes it to `handle`, and encodes the response.
    async fn run_unary<Q: Message, R: Message, F: Future<Output = Result<R>>>(
        self,
        bytes_max: usize,
        handle: impl FnOnce(Q) -> F,
    ) -> Result<Answer> {
        let mut requests = self.encoding.decode(self.body, bytes_max);
        let (node, encoding) = (Arc::clone(self.node), self.encoding);
        let receive = async move {
            match (requests.try_next().await?, encoding) {
                (Some(request), _) if requests.try_next().await?.is_none() => Ok(request),
                // In the gateway, an empty body means a request with default values.
                (None, Encoding::Json) => Ok(Q::default()),
                _ => Err(Status::invalid_argument("this call is not a stream: send exactly one request message")),
            }
        };
        let request = tokio::time::timeout(RECEIVE_TIMEOUT, receive).await.or(Err(Refusal::TimedOut))??;
        let write = match encoding {
            Encoding::Grpc(_) => grpc::encode,
            Encoding::Json => gateway::encode,
        };
        encoding.encode(node, vec![handle(request).await?], write).await.map(Answer::One)
    }
}

impl Encoding {
    fn decode<Q: Message>(self, body: Incoming, bytes_max: usize) -> Requests<Q> {
        match self {
            Encoding::Grpc(compression) => grpc::decode(body, compression, bytes_max),
            Encoding::Json => gateway::decode(body, bytes_max),
        }
    }

    /// Encodes responses with `write`, which also gets their size as protobuf. Large ones are encoded on a blocking
    /// thread, so that they do not stall other tasks.
    async fn encode<R: Message>(
        self,
        node: Arc<Node>,
        messages: Vec<R>,
        write: fn(&[R], usize) -> Bytes,
    ) -> Result<Bytes> {
        match messages.iter().map(R::encoded_len).sum() {
            bytes @ ..MESSAGE_BYTES_MAX => Ok(write(&messages, bytes)),
            // gRPC clients accept no larger message.
            bytes if bytes > i32::MAX as usize => Err(Refusal::AnswerTooLarge.into()),
            bytes => {
                // JSON has base64, and the names of the fields.
                let copies = if let Encoding::Json = self { 2 } else { 1 };
                let memory = node.answer_memory.reserve(bytes as u64 * copies, AnswerMemory::limit(node.cluster()))?;
                let encoded = tokio::task::spawn_blocking(move || memory.attach_to(write(&messages, bytes)));
                // Apart from a panic, the task fails only if the runtime shuts down.
                Ok(encoded.await.or(Err(Refusal::Stopped))?)
            }
        }
    }
}

/// Passes on `chunks` up to the first error. If `interruption` completes first, its status is that error.
fn until_error(
    chunks: BoxStream<'static, Result<Bytes>>,
    mut interruption: BoxFuture<'static, Status>,
) -> BoxStream<'static, Result<Bytes>> {
    let mut open = Some(chunks);
    Box::pin(stream::poll_fn(move |cx| {
        let Some(chunks) = &mut open else { return Poll::Ready(None) };
        let next = match interruption.poll_unpin(cx) {
            Poll::Ready(status) => Some(Err(status)),
            Poll::Pending => std::task::ready!(chunks.poll_next_unpin(cx)),
        };
        let has_ended = !matches!(next, Some(Ok(_)));
        if has_ended {
            open = None;
        }
        Poll::Ready(next)
    }))
}

/// The largest request that is read. As in etcd, it is 512 KiB more than the limit for a write.
const MESSAGE_BYTES_MAX: usize = 2 << 20;
/// The largest request of an unauthenticated client. It is enough for a name and a password.
const PUBLIC_BYTES_MAX: usize = 4 << 10;
/// Without this timeout, a request body that never ends would count towards the node's limit on open calls forever.
const RECEIVE_TIMEOUT: Duration = Duration::from_secs(60);
