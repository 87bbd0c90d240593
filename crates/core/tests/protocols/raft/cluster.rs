//! A few Raft nodes. The test controls their network, disks, state machines and clock by hand.
//!
//! Nothing happens by itself, except the work that [`Automatic`] names. The invariants are checked after every input.
//! This file also checks what no single node can see: one leader per term, the same applied entries on all nodes, and
//! no read of an old state.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Write as _;

use slimcluster_core::log::configuration::{Configuration, ConfiguredNode, Standing};
use slimcluster_core::log::storage::{Fetched, LogSummary, Phase};
use slimcluster_core::raft::{
    ChangeError, Input, Message, Observed, Options, Output, ProposeError, Raft, ReadId, RecoveredLog, Role,
    check_state, check_step,
};
use slimcluster_core::{
    Block, ClusterUuid, Durability, GroupId, HardState, Index, Instant, LogId, MachineId, NodeId, Run, RunHeader,
    RunKind, SessionId, Term, WriteSeq,
};

#[derive(Clone, Debug)]
pub struct Envelope {
    pub from: NodeId,
    pub to: NodeId,
    pub message: Message,
}

pub struct Disk {
    hard_state: HardState,
    runs: Vec<Run>,
    unsynced: VecDeque<(WriteSeq, Option<HardState>, Vec<Run>)>,
}

pub struct Node {
    pub raft: Option<Raft>,
    pub disk: Disk,
    starts: u64,
    applied: Index,
    unapplied: VecDeque<Index>,
    unfetched: VecDeque<(Index, Index, usize)>,
    /// Entries that were read for the node, but not handed to it yet. The log may have changed since.
    loaded: VecDeque<Fetched>,
}

/// Work that is done immediately instead of by hand.
#[derive(Clone, Copy, Debug)]
pub struct Automatic {
    pub sync: bool,
    pub apply: bool,
    pub fetch: bool,
}

pub struct Cluster {
    pub nodes: BTreeMap<NodeId, Node>,
    pub network: Vec<Envelope>,
    pub now: Instant,
    pub automatic: Automatic,
    /// One line per event since the trace was last taken.
    pub trace: String,
    pub options: Options,
    founders: Configuration,
    rng_seed: u64,
    proposed: u64,
    leaders: BTreeMap<Term, NodeId>,
    /// The entry that was applied first at each index. All nodes must apply the same entry.
    history: BTreeMap<Index, (Term, u64)>,
    /// Unfinished reads, each with the highest index that any node knew to be committed when the read began.
    reads: BTreeMap<ReadId, Index>,
    pub reads_ready: u64,
    read_ids: u64,
}

pub const GROUP: GroupId = GroupId::DEFAULT;

impl Cluster {
    /// Starts nodes 1, 2, 3 and so on as a newly formed cluster.
    pub fn new(standings: &[Standing], options: Options, rng_seed: u64) -> Cluster {
        let nodes = standings.iter().enumerate().map(|(at, &standing)| ConfiguredNode {
            id: NodeId(at as u128 + 1),
            name: format!("n{}", at + 1),
            durability: Durability::Fsync,
            standing,
        });
        let founders = Configuration::new(nodes.collect()).unwrap();
        let mut cluster = Cluster {
            nodes: BTreeMap::new(),
            network: Vec::new(),
            now: Instant::ZERO,
            automatic: Automatic { sync: true, apply: true, fetch: true },
            trace: String::new(),
            options,
            rng_seed,
            proposed: 0,
            leaders: BTreeMap::new(),
            history: BTreeMap::new(),
            reads: BTreeMap::new(),
            reads_ready: 0,
            read_ids: 0,
            founders,
        };
        for at in 0..standings.len() {
            let disk = Disk { hard_state: HardState::default(), runs: Vec::new(), unsynced: VecDeque::new() };
            let node = Node {
                raft: None,
                disk,
                starts: 0,
                applied: Index(1),
                unapplied: VecDeque::new(),
                unfetched: VecDeque::new(),
                loaded: VecDeque::new(),
            };
            cluster.nodes.insert(NodeId(at as u128 + 1), node);
            cluster.start(NodeId(at as u128 + 1));
        }
        cluster
    }

    pub fn start(&mut self, id: NodeId) {
        let mut log: LogSummary = self.founded().founding_log(GROUP);
        let node = self.nodes.get_mut(&id).unwrap();
        for run in &node.disk.runs {
            log.splice(run).unwrap();
        }
        let recovered = RecoveredLog {
            hard_state: node.disk.hard_state,
            applied: log.base().index,
            log,
            // Only half of the log, so that older entries must be fetched.
            tail: node.disk.runs[node.disk.runs.len() / 2..].to_vec(),
        };
        node.starts += 1;
        node.applied = Index(1);
        let rng_seed = self.rng_seed ^ ((id.0 as u64) << 32) ^ node.starts;
        node.raft = Some(Raft::new(self.options.clone(), id, GROUP, recovered, rng_seed, self.now).unwrap());
        self.drain(id);
    }

    /// Kills a node. Of the writes that were not synced, the first `kept` survive.
    pub fn crash(&mut self, id: NodeId, kept: usize) {
        let node = self.nodes.get_mut(&id).unwrap();
        node.raft = None;
        node.unapplied.clear();
        node.unfetched.clear();
        node.loaded.clear();
        for _ in 0..kept {
            node.disk.sync_one();
        }
        node.disk.unsynced.clear();
    }

    pub fn is_up(&self, id: NodeId) -> bool {
        self.nodes[&id].raft.is_some()
    }

    pub fn raft(&self, id: NodeId) -> &Raft {
        self.nodes[&id].raft.as_ref().unwrap()
    }

    /// Whether the present leader need not wait for the end of an earlier tenure, as its first entry says.
    pub fn is_handed_over(&self) -> bool {
        let leader = self.leader().unwrap();
        let term = self.raft(leader).term();
        let opening = self.nodes[&leader].disk.runs.iter().find(|run| run.term() == term).unwrap();
        opening.payload().last() == Some(&1)
    }

    pub fn founding_chain(&self) -> u64 {
        self.founded().founding_log(GROUP).chain()
    }

    fn founded(&self) -> Phase {
        Phase::Formed { uuid: ClusterUuid(1), founders: self.founders.clone() }
    }

    pub fn ids(&self) -> Vec<NodeId> {
        self.nodes.keys().copied().collect()
    }

    /// The leader with the highest term, if there is one.
    pub fn leader(&self) -> Option<NodeId> {
        let rafts = self.nodes.values().filter_map(|node| node.raft.as_ref());
        rafts.filter(|raft| raft.role() == Role::Leader).max_by_key(|raft| raft.term()).map(Raft::id)
    }

    /// Hands an input to a node, checks the invariants, and takes the outputs. Does nothing if the node is down.
    pub fn handle(&mut self, id: NodeId, input: Input) {
        let now = self.now;
        let Some(raft) = &mut self.nodes.get_mut(&id).unwrap().raft else { return };
        let before = Observed::new(raft);
        raft.handle(now, input);
        check_step(&before, raft).unwrap();
        self.drain(id);
    }

    pub fn propose(&mut self, id: NodeId, payloads: &[&str]) -> Result<LogId, ProposeError> {
        let answer = self.propose_silently(id, payloads);
        self.drain(id);
        answer
    }

    /// Like [`Cluster::propose`], but leaves the outputs in the node.
    pub fn propose_silently(&mut self, id: NodeId, payloads: &[&str]) -> Result<LogId, ProposeError> {
        let first_number = self.proposed + 1;
        self.proposed += payloads.len() as u64;
        let count = payloads.len() as u32;
        let unplaced = RunHeader::unplaced(GroupId::DEFAULT, RunKind::Command, Term(0));
        let header = RunHeader { machine: MachineId(1), codec: 1, command_version: 1, ..unplaced };
        let block = Block { session: SessionId(1), first_number, count, acked_below: 0 };
        let run = Run::commands(header, vec![block], payloads.iter().map(|payload| payload.as_bytes())).unwrap();
        let now = self.now;
        let Some(raft) = &mut self.nodes.get_mut(&id).unwrap().raft else { return Err(ProposeError::Stopped) };
        raft.propose(now, run)
    }

    /// Begins a change of the configuration. `None` removes a node, or leaves it out.
    pub fn change(&mut self, id: NodeId, standing: impl Fn(NodeId) -> Option<Standing>) -> Result<(), ChangeError> {
        let nodes = self.founders.nodes().iter();
        let nodes = nodes.filter_map(|node| Some(ConfiguredNode { standing: standing(node.id)?, ..node.clone() }));
        let next = Configuration::new(nodes.collect()).unwrap();
        let now = self.now;
        let Some(raft) = &mut self.nodes.get_mut(&id).unwrap().raft else { return Err(ChangeError::NotLeader) };
        let answer = raft.change(now, &next);
        self.drain(id);
        answer
    }

    /// Begins a read. Its index must include everything that is committed now.
    pub fn read(&mut self, id: NodeId) -> bool {
        let floor = self.nodes.values().filter_map(|node| node.raft.as_ref()).map(Raft::commit_index).max();
        let floor = floor.unwrap_or_default().max(self.history.keys().next_back().copied().unwrap_or_default());
        self.read_ids += 1;
        let read = ReadId(self.read_ids);
        let now = self.now;
        let Some(raft) = &mut self.nodes.get_mut(&id).unwrap().raft else { return false };
        let is_accepted = raft.read(now, read).is_ok();
        if is_accepted {
            self.reads.insert(read, floor);
        }
        self.drain(id);
        is_accepted
    }

    /// Delivers a message. It is lost if the receiver is down.
    pub fn deliver(&mut self, at: usize) {
        let Envelope { from, to, message } = self.network.remove(at);
        self.handle(to, Input::Message { from, message });
    }

    pub fn sync(&mut self, id: NodeId) {
        while self.sync_one(id) {}
    }

    pub fn sync_one(&mut self, id: NodeId) -> bool {
        let Some(seq) = self.nodes.get_mut(&id).unwrap().disk.sync_one() else { return false };
        self.handle(id, Input::Written(seq));
        true
    }

    pub fn apply(&mut self, id: NodeId) {
        while let Some(index) = self.nodes.get_mut(&id).unwrap().unapplied.pop_front() {
            self.handle(id, Input::Applied(index));
        }
    }

    /// Answers the oldest fetch. `load` may have read its entries earlier. Otherwise they are read now.
    pub fn fetch(&mut self, id: NodeId) {
        let node = self.nodes.get_mut(&id).unwrap();
        if node.loaded.is_empty() {
            node.load_one();
        }
        if let Some(fetched) = node.loaded.pop_front() {
            self.handle(id, Input::Fetched(fetched));
        }
    }

    /// Reads the entries for every fetch, but answers none.
    pub fn load(&mut self, id: NodeId) {
        while self.nodes.get_mut(&id).unwrap().load_one() {}
    }

    /// Moves the clock and fires the deadlines on the way, in order.
    pub fn advance_to(&mut self, until: Instant) {
        loop {
            let due = self.nodes.iter().filter_map(|(&id, node)| Some((node.raft.as_ref()?.poll_timeout()?, id))).min();
            match due {
                Some((at, id)) if at <= until => {
                    self.now = self.now.max(at);
                    self.handle(id, Input::Timeout);
                }
                _ => break,
            }
        }
        self.now = self.now.max(until);
    }

    /// Delivers and completes everything. Panics if that never ends.
    pub fn settle(&mut self) {
        for _ in 0..100_000 {
            let before = self.network.len();
            if before > 0 {
                self.deliver(0);
            }
            let mut is_busy = before > 0;
            for id in self.ids() {
                is_busy |= self.sync_one(id);
                self.apply(id);
                is_busy |= self.nodes[&id].is_fetching();
                self.fetch(id);
            }
            if !is_busy {
                return;
            }
        }
        panic!("the nodes do not come to rest:\n{}", self.trace);
    }

    pub fn note(&mut self, line: impl std::fmt::Display) {
        writeln!(self.trace, "{line}").unwrap();
    }

    pub fn drain(&mut self, id: NodeId) {
        loop {
            let Some(raft) = &mut self.nodes.get_mut(&id).unwrap().raft else { return };
            let Some(output) = raft.poll_output() else { break };
            check_state(raft).unwrap();
            self.on_output(id, output);
        }
        let raft = self.raft(id);
        if raft.role() == Role::Leader {
            let term = raft.term();
            let known = *self.leaders.entry(term).or_insert(id);
            assert_eq!(known, id, "two leaders in term {term}:\n{}", self.trace);
        }
        if self.automatic.sync {
            self.sync(id);
        }
        if self.automatic.apply {
            self.apply(id);
        }
        if self.automatic.fetch && self.nodes[&id].is_fetching() {
            self.fetch(id);
        }
    }

    fn on_output(&mut self, id: NodeId, output: Output) {
        let line = format!("{id:?} {}", super::print::output(&output));
        self.note(line);
        match output {
            Output::Send { to, message } => self.network.push(Envelope { from: id, to, message }),
            Output::Write { seq, hard_state, runs, .. } => {
                self.nodes.get_mut(&id).unwrap().disk.unsynced.push_back((seq, hard_state, runs));
            }
            Output::Fetch { first, last, bytes_max } => {
                self.nodes.get_mut(&id).unwrap().unfetched.push_back((first, last, bytes_max));
            }
            Output::Apply(runs) => self.on_apply(id, &runs),
            Output::ReadReady { id: read, index } => {
                let floor = self.reads.remove(&read).expect("a read is answered once");
                assert!(index >= floor, "read {read:?} at {index} misses entries up to {floor}:\n{}", self.trace);
                self.reads_ready += 1;
            }
            Output::ReadFailed { id: read } => {
                self.reads.remove(&read).expect("a read is answered once");
            }
            // These logs are never freed, so nobody needs a snapshot.
            Output::LeaderChanged(_) | Output::ConfigurationChanged | Output::OfferSnapshot { .. } => {}
            Output::Fatal(fatal) => panic!("{id:?} stopped: {fatal}\n{}", self.trace),
        }
    }

    fn on_apply(&mut self, id: NodeId, runs: &[Run]) {
        for run in runs {
            for entry in run.entries() {
                let node = self.nodes.get_mut(&id).unwrap();
                assert_eq!(entry.index, node.applied.next(), "{id:?} skips or repeats entries");
                node.applied = entry.index;
                let chain = run.chain_at(entry.index).unwrap();
                let known = *self.history.entry(entry.index).or_insert((run.term(), chain));
                assert_eq!(known, (run.term(), chain), "{id:?} applies another {}:\n{}", entry.index, self.trace);
            }
            self.nodes.get_mut(&id).unwrap().unapplied.push_back(run.last());
        }
    }
}

impl Node {
    fn is_fetching(&self) -> bool {
        !self.unfetched.is_empty() || !self.loaded.is_empty()
    }

    fn load_one(&mut self) -> bool {
        let Some((first, last, bytes_max)) = self.unfetched.pop_front() else { return false };
        let mut runs: Vec<Run> = Vec::new();
        let mut bytes = 0;
        for run in self.disk.runs.iter().filter_map(|run| run.slice(first, last)) {
            if bytes > 0 && bytes + run.encoded_len() > bytes_max {
                break;
            }
            let fitting = run.head_within(bytes_max - bytes.min(bytes_max));
            bytes += fitting.encoded_len();
            let is_cut = fitting.last() < run.last();
            runs.push(fitting);
            if is_cut {
                break;
            }
        }
        self.loaded.push_back(Fetched { group: GROUP, first, runs });
        true
    }
}

impl Disk {
    fn sync_one(&mut self) -> Option<WriteSeq> {
        let (seq, hard_state, runs) = self.unsynced.pop_front()?;
        self.hard_state = hard_state.unwrap_or(self.hard_state);
        for run in runs {
            self.runs = self.runs.iter().filter_map(|old| old.slice(old.first(), run.first().prev())).collect();
            self.runs.push(run);
        }
        Some(seq)
    }

    pub fn unsynced(&self) -> usize {
        self.unsynced.len()
    }
}
