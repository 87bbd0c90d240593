//! Version 0.9 of `openraft`, in one process. There it can be faster than version 0.10.

use std::collections::BTreeSet;
use std::io::Cursor;
use std::ops::RangeBounds;
use std::sync::{Arc, Mutex, OnceLock};

use openraft09::error::{Fatal, RPCError, RaftError, ReplicationClosed, StreamingError, Unreachable};
use openraft09::network::{RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft09::raft::{AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse};
use openraft09::storage::{LogFlushed, RaftLogStorage, RaftStateMachine};
use openraft09::{
    BasicNode, Config, Entry, EntryPayload, LogId, LogState, Raft, RaftLogReader, RaftSnapshotBuilder, Snapshot,
    SnapshotMeta, SnapshotPolicy, StorageError, StoredMembership, Vote,
};

use super::log::within;
use super::{ENTRIES_PER_MESSAGE, Machine, NO_SNAPSHOTS};
use crate::load::{Client, Put};
use crate::node::{self, Node};

openraft09::declare_raft_types!(pub Types: D = Put, R = ());

type Stored<T> = Result<T, StorageError<u64>>;
type Answer<T> = Result<T, RPCError<u64, BasicNode, RaftError<u64>>>;

static NODES: [OnceLock<Raft<Types>>; 3] = [const { OnceLock::new() }; 3];

pub async fn run() -> Result<(), Box<dyn std::error::Error>> {
    let config = Arc::new(Config {
        heartbeat_interval: 200,
        election_timeout_min: 1_000,
        election_timeout_max: 2_000,
        max_payload_entries: ENTRIES_PER_MESSAGE,
        snapshot_policy: SnapshotPolicy::Never,
        ..Config::default()
    });
    for (id, place) in (0..).zip(&NODES) {
        let raft = Raft::new(id, Arc::clone(&config), Peer(id), Log::default(), Machine::default()).await?;
        place.get_or_init(|| raft);
    }
    Peer(0).raft().initialize(BTreeSet::from([0, 1, 2])).await?;
    node::obey(1, Peer(0)).await
}

#[derive(Clone)]
struct Peer(u64);

impl Peer {
    fn raft(&self) -> &'static Raft<Types> {
        NODES[self.0 as usize].wait()
    }
}

impl Client for Peer {
    async fn put(&mut self, put: Put) -> Result<(), String> {
        self.raft().client_write(put).await.map(drop).map_err(|error| error.to_string())
    }
}

impl Node for Peer {
    fn is_leader(&self) -> bool {
        self.raft().metrics().borrow().current_leader == Some(self.0)
    }
}

impl RaftNetworkFactory<Types> for Peer {
    type Network = Peer;

    async fn new_client(&mut self, id: u64, _: &BasicNode) -> Peer {
        Peer(id)
    }
}

impl RaftNetwork<Types> for Peer {
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Answer<AppendEntriesResponse<u64>> {
        Ok(self.raft().append_entries(request).await.map_err(|error| Unreachable::new(&error))?)
    }

    async fn vote(&mut self, request: VoteRequest<u64>, _: RPCOption) -> Answer<VoteResponse<u64>> {
        Ok(self.raft().vote(request).await.map_err(|error| Unreachable::new(&error))?)
    }

    async fn full_snapshot(
        &mut self,
        _: Vote<u64>,
        _: Snapshot<Types>,
        _: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<u64>, StreamingError<Types, Fatal<u64>>> {
        unreachable!("{NO_SNAPSHOTS}")
    }
}

#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<Entry<Types>>>>);

impl RaftLogReader<Types> for Log {
    async fn try_get_log_entries<R: RangeBounds<u64> + Send>(&mut self, range: R) -> Stored<Vec<Entry<Types>>> {
        Ok(within(&self.0.lock().unwrap(), range))
    }
}

impl RaftLogStorage<Types> for Log {
    type LogReader = Log;

    async fn get_log_state(&mut self) -> Stored<LogState<Types>> {
        Ok(LogState::default())
    }

    async fn get_log_reader(&mut self) -> Log {
        self.clone()
    }

    async fn save_vote(&mut self, _: &Vote<u64>) -> Stored<()> {
        Ok(())
    }

    async fn read_vote(&mut self) -> Stored<Option<Vote<u64>>> {
        Ok(None)
    }

    async fn append<I: IntoIterator<Item = Entry<Types>> + Send>(
        &mut self,
        entries: I,
        callback: LogFlushed<Types>,
    ) -> Stored<()> {
        self.0.lock().unwrap().extend(entries);
        callback.log_io_completed(Ok(()));
        Ok(())
    }

    async fn truncate(&mut self, first: LogId<u64>) -> Stored<()> {
        self.0.lock().unwrap().truncate(first.index as usize);
        Ok(())
    }

    async fn purge(&mut self, _: LogId<u64>) -> Stored<()> {
        unreachable!("{NO_SNAPSHOTS}")
    }
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotBuilder = Machine;

    async fn applied_state(&mut self) -> Stored<(Option<LogId<u64>>, StoredMembership<u64, BasicNode>)> {
        Ok(Default::default())
    }

    async fn apply<I: IntoIterator<Item = Entry<Types>> + Send>(&mut self, entries: I) -> Stored<Vec<()>> {
        let mut store = self.0.lock().unwrap();
        let apply = |entry: Entry<Types>| {
            if let EntryPayload::Normal(put) = entry.payload {
                store.put(put);
            }
        };
        Ok(entries.into_iter().map(apply).collect())
    }

    async fn get_snapshot_builder(&mut self) -> Machine {
        unreachable!("{NO_SNAPSHOTS}")
    }

    async fn begin_receiving_snapshot(&mut self) -> Stored<Box<Cursor<Vec<u8>>>> {
        unreachable!("{NO_SNAPSHOTS}")
    }

    async fn install_snapshot(&mut self, _: &SnapshotMeta<u64, BasicNode>, _: Box<Cursor<Vec<u8>>>) -> Stored<()> {
        unreachable!("{NO_SNAPSHOTS}")
    }

    async fn get_current_snapshot(&mut self) -> Stored<Option<Snapshot<Types>>> {
        Ok(None)
    }
}

impl RaftSnapshotBuilder<Types> for Machine {
    async fn build_snapshot(&mut self) -> Stored<Snapshot<Types>> {
        unreachable!("{NO_SNAPSHOTS}")
    }
}
