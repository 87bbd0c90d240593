//! One connection to each peer, which carries one request at a time: a length, then the message in `postcard`'s format.

use std::io;
use std::net::SocketAddr;
use std::sync::OnceLock;

use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::v2::RaftNetworkV2;
use openraft::network::{RPCOption, RaftNetworkFactory};
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse};
use openraft::type_config::alias::{SnapshotOf, VoteOf};
use openraft::{BasicNode, OptionalSend};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};

use super::{NO_SNAPSHOTS, Raft, Types};

type RpcError = RPCError<Types>;

/// Nodes in one process call each other directly.
pub static LOCAL: OnceLock<[Raft; 3]> = OnceLock::new();

#[derive(Serialize, Deserialize)]
enum Request {
    Append(AppendEntriesRequest<Types>),
    Vote(VoteRequest<Types>),
}

pub struct Peers;

impl RaftNetworkFactory<Types> for Peers {
    type Network = Peer;

    async fn new_client(&mut self, id: u64, node: &BasicNode) -> Peer {
        Peer { address: node.addr.clone(), connection: None, local: LOCAL.get().map(|nodes| &nodes[id as usize - 1]) }
    }
}

pub struct Peer {
    address: String,
    local: Option<&'static Raft>,
    connection: Option<BufReader<TcpStream>>,
}

impl Peer {
    async fn ask<A: DeserializeOwned>(&mut self, request: Request) -> Result<A, RpcError> {
        // Take the connection out, so that a failed or cancelled request closes it.
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => connect(&self.address).await.map_err(|error| Unreachable::new(&error))?,
        };
        let answer = async {
            write(&mut connection, &request).await?;
            read(&mut connection).await
        };
        let answer = answer.await.map_err(|error: io::Error| NetworkError::new(&error))?;
        self.connection = Some(connection);
        Ok(answer)
    }
}

impl RaftNetworkV2<Types> for Peer {
    type SnapshotData = ();

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Result<AppendEntriesResponse<Types>, RpcError> {
        match self.local {
            Some(raft) => Ok(raft.append_entries(request).await.map_err(|error| Unreachable::new(&error))?),
            None => self.ask(Request::Append(request)).await,
        }
    }

    async fn vote(&mut self, request: VoteRequest<Types>, _: RPCOption) -> Result<VoteResponse<Types>, RpcError> {
        match self.local {
            Some(raft) => Ok(raft.vote(request).await.map_err(|error| Unreachable::new(&error))?),
            None => self.ask(Request::Vote(request)).await,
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
    stream.set_nodelay(true)?;
    let mut connection = BufReader::new(stream);
    loop {
        match read(&mut connection).await? {
            Request::Append(request) => write(&mut connection, &raft.append_entries(request).await?).await?,
            Request::Vote(request) => write(&mut connection, &raft.vote(request).await?).await?,
        }
    }
}

async fn connect(address: &str) -> io::Result<BufReader<TcpStream>> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    Ok(BufReader::new(stream))
}

async fn write(connection: &mut BufReader<TcpStream>, message: &impl Serialize) -> io::Result<()> {
    let mut frame = postcard::to_extend(message, vec![0; 4]).map_err(io::Error::other)?;
    let length = frame.len() as u32 - 4;
    frame[..4].copy_from_slice(&length.to_le_bytes());
    connection.write_all(&frame).await
}

async fn read<A: DeserializeOwned>(connection: &mut BufReader<TcpStream>) -> io::Result<A> {
    let mut bytes = vec![0; connection.read_u32_le().await? as usize];
    connection.read_exact(&mut bytes).await?;
    postcard::from_bytes(&bytes).map_err(io::Error::other)
}
