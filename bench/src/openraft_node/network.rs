//! One connection for each client of a peer. A frame is a length, then the message in `postcard`'s format.
//!
//! The leader has a *window* of requests under way to each follower. A wide one hides the round trip. A narrow one
//! makes larger batches, because openraft builds a request only when it is asked for one. Frames that are ready at the
//! same time share one write.

use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::OnceLock;

use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt as _, Stream, StreamExt as _};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::v2::RaftNetworkV2;
use openraft::network::{RPCOption, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, StreamAppendResult, VoteRequest, VoteResponse,
};
use openraft::type_config::alias::{SnapshotOf, VoteOf};
use openraft::{BasicNode, OptionalSend};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};

use super::{NO_SNAPSHOTS, Raft, Types};

type RpcError = RPCError<Types>;
type Connection = (BufReader<OwnedReadHalf>, OwnedWriteHalf);
type Answers<'a> = BoxStream<'a, Result<AppendResult<Types>, RpcError>>;

const FRAMES_PER_WRITE: usize = 64;
const READ_BYTES: usize = 256 << 10;

/// Nodes in one process call each other directly.
pub static LOCAL: OnceLock<[Raft; 3]> = OnceLock::new();

/// The first frame of a connection.
#[derive(Serialize, Deserialize)]
enum Opening {
    /// All further frames are requests to append.
    Append,
    Vote(VoteRequest<Types>),
}

pub struct Peers {
    pub window: usize,
}

impl RaftNetworkFactory<Types> for Peers {
    type Network = Peer;

    async fn new_client(&mut self, id: u64, node: &BasicNode) -> Peer {
        let local = LOCAL.get().map(|nodes| &nodes[id as usize - 1]);
        Peer { address: node.addr.clone(), window: self.window, idle: None, local }
    }
}

pub struct Peer {
    address: String,
    window: usize,
    local: Option<&'static Raft>,
    /// Each heartbeat is a stream of one request, and must not pay for a new connection.
    idle: Option<Connection>,
}

impl Peer {
    async fn connect(&self, opening: Opening) -> Result<Connection, RpcError> {
        let stream = TcpStream::connect(&self.address).await.map_err(|error| Unreachable::new(&error))?;
        let mut connection = split(stream).map_err(failed)?;
        write(&mut connection.1, &[opening]).await.map_err(failed)?;
        Ok(connection)
    }

    async fn take_connection(&mut self) -> Result<Connection, RpcError> {
        match self.idle.take() {
            Some(connection) => Ok(connection),
            None => self.connect(Opening::Append).await,
        }
    }
}

/// One stream of requests on a connection.
struct Pipeline<'a, S> {
    peer: &'a mut Peer,
    requests: stream::Fuse<S>,
    /// The peer has the connection while no answer is due. So a stream that is dropped earlier closes it.
    busy: Option<Connection>,
    unanswered: usize,
}

impl<S: Stream<Item = AppendEntriesRequest<Types>> + Unpin> Pipeline<'_, S> {
    /// Also sends the further requests that are ready, as far as the window has room.
    async fn send(&mut self, writer: &mut OwnedWriteHalf, first: AppendEntriesRequest<Types>) -> Result<(), RpcError> {
        let ready = std::iter::from_fn(|| self.requests.next().now_or_never()?);
        let room = (self.peer.window - self.unanswered).min(FRAMES_PER_WRITE);
        let requests: Vec<_> = std::iter::once(first).chain(ready).take(room).collect();
        self.unanswered += requests.len();
        write(writer, &requests).await.map_err(failed)
    }

    async fn next_answer(mut self) -> Result<Option<(AppendResult<Types>, Self)>, RpcError> {
        let (mut reader, mut writer) = match self.busy.take() {
            Some(connection) => connection,
            None => {
                let Some(request) = self.requests.next().await else { return Ok(None) };
                let mut connection = self.peer.take_connection().await?;
                self.unanswered = 0;
                self.send(&mut connection.1, request).await?;
                connection
            }
        };
        let answer: StreamAppendResult<Types> = {
            let mut answer = pin!(read(&mut reader));
            loop {
                tokio::select! {
                    answer = &mut answer => break answer.map_err(failed)?,
                    Some(request) = self.requests.next(), if self.unanswered < self.peer.window => {
                        self.send(&mut writer, request).await?;
                    }
                }
            }
        };
        self.unanswered -= 1;
        // A follower ends its stream after a refusal.
        let place = if self.unanswered == 0 && answer.is_ok() { &mut self.peer.idle } else { &mut self.busy };
        *place = Some((reader, writer));
        Ok(Some((answer.map_err(Into::into), self)))
    }
}

impl RaftNetworkV2<Types> for Peer {
    type SnapshotData = ();

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendResult<Types>, RpcError> {
        let answer = self.stream_append(stream::iter([request]), option).await?.next().await;
        answer.ok_or_else(|| failed(io::ErrorKind::UnexpectedEof.into()))?
    }

    fn stream_append<'s, S: Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static>(
        &'s mut self,
        requests: S,
        _: RPCOption,
    ) -> BoxFuture<'s, Result<Answers<'s>, RpcError>> {
        let answers = match self.local {
            Some(raft) => raft.stream_append(requests).map(|it| it.map_err(|it| Unreachable::new(&it).into())).boxed(),
            None => {
                let pipeline = Pipeline { peer: self, requests: requests.fuse(), busy: None, unanswered: 0 };
                stream::try_unfold(pipeline, Pipeline::next_answer).boxed()
            }
        };
        Box::pin(std::future::ready(Ok(answers)))
    }

    async fn vote(&mut self, request: VoteRequest<Types>, _: RPCOption) -> Result<VoteResponse<Types>, RpcError> {
        match self.local {
            Some(raft) => Ok(raft.vote(request).await.map_err(|error| Unreachable::new(&error))?),
            None => read(&mut self.connect(Opening::Vote(request)).await?.0).await.map_err(failed),
        }
    }

    async fn full_snapshot(
        &mut self,
        _: VoteOf<Types>,
        _: SnapshotOf<Types, ()>,
        _: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        unreachable!("{NO_SNAPSHOTS}")
    }
}

pub async fn serve(address: SocketAddr, raft: Raft) {
    let listener = TcpListener::bind(address).await.expect("the port is free");
    while let Ok((stream, _)) = listener.accept().await {
        tokio::spawn(answer(stream, raft.clone()));
    }
}

async fn answer(stream: TcpStream, raft: Raft) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let (mut reader, mut writer) = split(stream)?;
    if let Opening::Vote(request) = read(&mut reader).await? {
        return Ok(write(&mut writer, &[raft.vote(request).await?]).await?);
    }
    let requests = stream::unfold(reader, |mut reader| async { Some((read(&mut reader).await.ok()?, reader)) });
    let mut answers = pin!(raft.stream_append(requests).ready_chunks(FRAMES_PER_WRITE));
    while let Some(ready) = answers.next().await {
        let on_wire = ready.into_iter().map(|answer| answer.map(|it| it.map_err(Into::into)));
        write(&mut writer, &on_wire.collect::<Result<Vec<StreamAppendResult<Types>>, _>>()?).await?;
    }
    Ok(())
}

fn split(stream: TcpStream) -> io::Result<Connection> {
    stream.set_nodelay(true)?;
    let (reader, writer) = stream.into_split();
    Ok((BufReader::with_capacity(READ_BYTES, reader), writer))
}

fn failed(error: io::Error) -> RpcError {
    NetworkError::new(&error).into()
}

async fn write(connection: &mut OwnedWriteHalf, messages: &[impl Serialize]) -> io::Result<()> {
    let mut frames = Vec::new();
    for message in messages {
        let start = frames.len();
        frames.extend([0; 4]);
        frames = postcard::to_extend(message, frames).map_err(io::Error::other)?;
        let length = (frames.len() - start - 4) as u32;
        frames[start..start + 4].copy_from_slice(&length.to_le_bytes());
    }
    connection.write_all(&frames).await
}

async fn read<A: DeserializeOwned>(connection: &mut BufReader<OwnedReadHalf>) -> io::Result<A> {
    let mut bytes = vec![0; connection.read_u32_le().await? as usize];
    connection.read_exact(&mut bytes).await?;
    postcard::from_bytes(&bytes).map_err(io::Error::other)
}
