//! The crate `openraft` with a plain network, in two [variants](Variant). A node always starts empty.

mod log;
mod network;
mod segments;
pub mod snapshots;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use futures_util::{Stream, TryStreamExt as _};
use openraft::errors::ForwardReason;
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::type_config::alias::{LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf};
use openraft::{BasicNode, Config, EntryPayload, RaftSnapshotBuilder, SnapshotPolicy};

use crate::ceiling::Ring;
use crate::load::{Client, Put, Store};
use crate::node::{self, Layout, Node};
use log::{Disk, Log};
use segments::Segments;
use snapshots::{Saved, Snapshots};

openraft::declare_raft_types!(pub Types: D = Put, R = ());

type Raft = openraft::Raft<Types, Machine>;

/// The default of 300 would limit many clients.
const ENTRIES_PER_MESSAGE: u64 = 4_096;
const LEASE_POLL_EVERY: Duration = Duration::from_millis(1);
const LEASE_POLLS_MAX: u32 = 10_000;
const NO_SNAPSHOTS: &str = "openraft never asks for a shorter log";

#[derive(Clone, Copy)]
pub enum Variant {
    /// The log has no checksums, and overwrites itself without a snapshot. So a node could not restart.
    Bare,
    /// A node pays for the checksums and snapshots that a restart needs. It does not store its vote, which changes only
    /// in an election, and has no code that reads its files.
    Restartable,
}

#[derive(Clone)]
struct Openraft {
    raft: Raft,
}

/// `window` is the number of requests that may be under way to each follower.
pub async fn run(
    layout: Layout,
    number: u16,
    folder: &Path,
    variant: Variant,
    window: usize,
) -> Result<(), Box<dyn std::error::Error>> {
    let start = |number| start(layout, number, folder, variant, window);
    let node = start(number).await?;
    if layout == Layout::OneProcess {
        let nodes = [node.raft.clone(), start(2).await?.raft, start(3).await?.raft];
        network::LOCAL.get_or_init(|| nodes);
    } else {
        tokio::spawn(network::serve(node::peer_address(number), node.raft.clone()));
    }
    if number == 1 {
        let nodes = (1..=3).map(|number| (u64::from(number), BasicNode::new(node::peer_address(number))));
        node.raft.initialize(nodes.collect::<BTreeMap<_, _>>()).await?;
    }
    node::obey(number, node).await
}

async fn start(
    layout: Layout,
    number: u16,
    folder: &Path,
    variant: Variant,
    window: usize,
) -> Result<Openraft, Box<dyn std::error::Error>> {
    // Long timeouts prevent elections on a busy machine.
    let config = Config {
        heartbeat_interval: 200,
        election_timeout_min: 1_000,
        election_timeout_max: 2_000,
        max_payload_entries: ENTRIES_PER_MESSAGE,
        snapshot_policy: SnapshotPolicy::Never,
        ..Config::default()
    };
    let (log, snapshots) = match (layout, variant) {
        (Layout::OneProcess, _) => (Log::default(), None),
        (Layout::Durable, Variant::Bare) => (Log::on(Disk::Bare(Ring::create(folder)?)), None),
        (Layout::Durable, Variant::Restartable) => {
            let saved = Arc::new(Saved::default());
            let segments = Segments::create(folder, Arc::clone(&saved))?;
            (Log::on(Disk::Restartable(segments)), Some(Snapshots::start(number, folder, saved)))
        }
    };
    let machine = Machine { store: Store::default(), snapshots };
    let raft = Raft::new(u64::from(number), Arc::new(config), network::Peers { window }, log, machine).await?;
    Ok(Openraft { raft })
}

impl fmt::Display for Put {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "put {}", self.key)
    }
}

impl Client for Openraft {
    async fn put(&mut self, put: Put) -> Result<(), String> {
        // A leader refuses writes before its first answer from a follower, and after a stall.
        for _ in 0..LEASE_POLLS_MAX {
            let Err(error) = self.raft.client_write(put.clone()).await else { return Ok(()) };
            match error.forward_to_leader().map(|forward| forward.reason) {
                Some(ForwardReason::LeaseExpired) => tokio::time::sleep(LEASE_POLL_EVERY).await,
                reason => return Err(format!("{error} ({reason:?})")),
            }
        }
        Err("the leader gets no lease".to_owned())
    }
}

impl Node for Openraft {
    fn is_leader(&self) -> bool {
        self.raft.is_leader()
    }
}

pub struct Machine {
    store: Store,
    snapshots: Option<Snapshots>,
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotData = ();
    type SnapshotBuilder = Machine;

    async fn applied_state(&mut self) -> io::Result<(Option<LogIdOf<Types>>, StoredMembershipOf<Types>)> {
        Ok(Default::default())
    }

    async fn apply<S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + Send>(
        &mut self,
        mut entries: S,
    ) -> io::Result<()> {
        while let Some((entry, responder)) = entries.try_next().await? {
            if let EntryPayload::Normal(put) = entry.payload {
                let bytes = put.value.len() as u64;
                self.store.put(put);
                if let Some(snapshots) = &mut self.snapshots {
                    snapshots.on_applied(&self.store, entry.log_id.index, bytes);
                }
            }
            if let Some(responder) = responder {
                responder.send(());
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Machine {
        unreachable!("{NO_SNAPSHOTS}")
    }

    async fn install_snapshot(&mut self, _: &SnapshotMetaOf<Types>, (): ()) -> io::Result<()> {
        unreachable!("{NO_SNAPSHOTS}")
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf<Types, ()>>> {
        Ok(None)
    }
}

impl RaftSnapshotBuilder<Types> for Machine {
    type SnapshotData = ();

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<Types, ()>> {
        unreachable!("{NO_SNAPSHOTS}")
    }
}
