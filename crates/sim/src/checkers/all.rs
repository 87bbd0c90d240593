//! All checkers of a simulated run, and the type of their reports.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use slimcluster_core::Durability::Ephemeral;
use slimcluster_core::io::LinkId;
use slimcluster_core::log::configuration::Configuration;
use slimcluster_core::log::storage::{Phase, Recovered, Write};
use slimcluster_core::machine::Applied;
use slimcluster_core::raft::{Message, Raft, ReadMark, Role};
use slimcluster_core::wire::cluster_tag;
use slimcluster_core::wire::message::PeerMessage;
use slimcluster_core::{ClusterUuid, CommandId, HardState, Index, LogId, NodeId, Run, Term, WriteSeq};

use super::answers::{self, Monotonic, Position};
use super::clusters::{Amnesia, Clusters, Identities, Promises, check_run};
use super::configurations::{Configurations, check_configuration};
use super::elections::{Campaigns, Elections, Gate};
use super::log::{
    CommittedLog, Durability, Growth, LogMatching, LogTimes, check_append, check_commit, check_leader, on_quorum,
};
use super::reads::{Confirmations, Reads};
use super::replicas::{Effects, ExactlyOnce, Poison, Replicas, take};
use super::storage::Store;
use super::swim::Claims;
use crate::cluster::clock::DRIFT_MAX;
use crate::cluster::network::Endpoint;

/// A property that does not hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    pub property: &'static str,
    pub detail: String,
}

/// The result of a check.
pub type Verdict = Result<(), Violation>;

impl Violation {
    pub fn of(property: &'static str, detail: impl Into<String>) -> Self {
        Violation { property, detail: detail.into() }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.property, self.detail)
    }
}

/// Each method reports one kind of event to every checker that it concerns.
#[derive(Debug)]
pub struct Checkers {
    /// The stores by place (simulated machine), followed by the stores of replaced disks.
    pub stores: Vec<Store>,
    /// Virtual time in microseconds.
    pub now: u64,
    /// By place: data about the running process.
    processes: Vec<TrackedProcess>,
    monotonic: Monotonic,
    clusters: Clusters,
    identities: Identities,
    amnesia: Amnesia,
    /// The place that has an old copy of the disk of this node, until its process has a new id.
    old_disk_copy: Option<(usize, NodeId)>,
    /// The sum of all forward jumps of monotonic clocks, in microseconds.
    clock_jumps_total: u64,
    promises: Promises,
    claims: Claims,
    /// By cluster. Normally there is only one. If there are several, each is checked separately.
    histories: BTreeMap<ClusterUuid, History>,
}

#[derive(Debug, Default)]
struct TrackedProcess {
    /// The term in which the process led after its last step, if any.
    leader_term: Option<Term>,
    leader_since: u64,
    configuration_entry: LogId,
    configuration_since: u64,
    gate: Gate,
    commit: Index,
    effects: Effects,
    /// Whether the state machine of this process may fail while those of other nodes work.
    halts_alone: bool,
    id_in_sent_greeting: BTreeMap<LinkId, NodeId>,
    /// The answers that the process has sent in the present step.
    read_index_answers: Vec<ReadIndexAnswer>,
    /// Stands for a read that runs before its round, from this time on.
    unconfirmed_read: Option<(u64, ReadMark)>,
}

#[derive(Debug)]
struct ReadIndexAnswer {
    asked_at: u64,
    reader: NodeId,
    term: Term,
    index: Index,
}

#[derive(Debug, Default)]
struct History {
    /// A recovered cluster has the entries up to here from its predecessor, whose history has checked them.
    inherited_through: Index,
    elections: Elections,
    campaigns: Campaigns,
    log_matching: LogMatching,
    log_times: LogTimes,
    committed: CommittedLog,
    durability: Durability,
    reads: Reads,
    confirmations: Confirmations,
    configurations: Configurations,
    exactly_once: ExactlyOnce,
    growth: Growth,
    poison: Poison,
    replicas: Replicas,
}

impl Checkers {
    pub fn new(places: usize) -> Self {
        Checkers {
            stores: (0..places).map(|_| Store::default()).collect(),
            now: 0,
            processes: (0..places).map(|_| TrackedProcess::default()).collect(),
            monotonic: Monotonic::default(),
            clusters: Clusters::default(),
            identities: Identities::default(),
            amnesia: Amnesia::default(),
            old_disk_copy: None,
            clock_jumps_total: 0,
            promises: Promises::default(),
            claims: Claims::default(),
            histories: BTreeMap::new(),
        }
    }

    pub fn on_opened(&mut self, endpoint: Endpoint, recovered: &Recovered) -> Verdict {
        let Checkers { stores, processes, identities, amnesia, clusters, promises, .. } = self;
        let store = &mut stores[endpoint.place];
        let identity = &recovered.identity;
        store.on_opened(recovered)?;
        processes[endpoint.place] = TrackedProcess::default();
        if let Phase::Formed { uuid, .. } = identity.phase {
            clusters.on_member(identity.node, uuid)?;
        }
        promises.on_durable(identity)?;
        self.old_disk_copy.take_if(|(place, node)| *place == endpoint.place && *node != identity.node);
        if self.old_disk_copy == Some((endpoint.place, identity.node)) {
            return Ok(());
        }
        amnesia.on_opened(identity.node, recovered.hard_state, store.accepted_log());
        identities.on_live(endpoint, identity.node)
    }

    /// `place` gets an empty disk. The old store stays in the list, because it still counts as the disk of a voter.
    pub fn on_replaced(&mut self, place: usize) {
        let old = std::mem::take(&mut self.stores[place]);
        self.stores.push(old);
        self.old_disk_copy.take_if(|(copied_to, _)| *copied_to == place);
    }

    /// `place` gets an old copy of the store of `node`.
    pub fn on_copied(&mut self, place: usize, store: Store, node: NodeId) {
        self.on_replaced(place);
        self.stores[place] = store;
        self.old_disk_copy = Some((place, node));
        self.claims.on_copied(node);
    }

    /// The operator has made the store at `place` the only voter of a new cluster. Its last entry says so.
    pub fn on_recovered(&mut self, place: usize, recovered: &Recovered) -> Verdict {
        self.on_replaced(place);
        self.stores[place] = Store::recovered(recovered);
        let first = recovered.log.last().index;
        let (history, _) = self.history(place)?;
        *history = History {
            inherited_through: first.prev(),
            committed: CommittedLog::beginning_at(first),
            ..History::default()
        };
        history.configurations.begin(recovered.log.configuration_at(first));
        Ok(())
    }

    /// Whether the node at `place` has a reason to stop: a recovered cluster has taken the place of its own,
    /// or its cluster was in memory and has ended with most of its voters.
    pub fn has_lost_its_cluster(&self, place: usize) -> bool {
        let store = &self.stores[place];
        let is_succeeded = store.cluster().is_some_and(|own| self.histories.keys().any(|other| other.succeeds(own)));
        let exists = |voter| self.stores[..self.processes.len()].iter().any(|store| store.node() == Some(voter));
        let has_ended = |configuration: &Configuration| {
            let is_in_memory = configuration.nodes().iter().all(|node| node.durability == Ephemeral);
            is_in_memory && !configuration.is_quorum(exists)
        };
        is_succeeded || self.configuration(place).is_some_and(has_ended)
    }

    pub fn outdated(&self) -> Option<(usize, NodeId)> {
        self.old_disk_copy
    }

    pub fn is_outdated(&self, place: usize) -> bool {
        self.old_disk_copy.is_some_and(|(copied_to, _)| copied_to == place)
    }

    /// Returns the list in which the state machine of this process records its effects.
    pub fn effects(&self, endpoint: Endpoint) -> Effects {
        Effects::clone(&self.processes[endpoint.place].effects)
    }

    pub fn on_renamed(&mut self, endpoint: Endpoint, node: NodeId) -> Verdict {
        self.processes[endpoint.place].leader_term = None;
        self.old_disk_copy.take_if(|(place, _)| *place == endpoint.place);
        self.claims.on_ended(endpoint);
        self.identities.on_live(endpoint, node)
    }

    pub fn on_ended(&mut self, endpoint: Endpoint) {
        self.processes[endpoint.place] = TrackedProcess::default();
        self.claims.on_ended(endpoint);
        self.identities.on_ended(endpoint);
        for history in self.histories.values_mut() {
            history.replicas.on_ended(endpoint);
        }
    }

    pub fn on_write(&mut self, place: usize, leader_term: Option<Term>, write: &Write) -> Verdict {
        if let Some(identity) = &write.identity {
            self.promises.on_write(self.stores[place].durable_identity(), identity)?;
            if let Phase::Formed { uuid, .. } = identity.phase {
                self.clusters.on_member(identity.node, uuid)?;
            }
        }
        let log = self.stores[place].accepted_log();
        let mut written_end = write.begins_after.as_ref().map(|baseline| (baseline.last, baseline.chain));
        for run in &write.runs {
            if let Some(term) = leader_term {
                check_append(term, written_end.unwrap_or_else(|| log.last()), run)?;
            }
            let chain_before = match written_end {
                Some((LogId { index, .. }, chain)) if index.next() == run.first() => Some(chain),
                _ => log.chain_at(run.first().prev()),
            };
            check_run(chain_before, run)?;
            written_end = Some((run.last_id(), run.chain_end()));
        }
        if write.hard_state.is_some() {
            self.processes[place].gate.on_hard_state();
        }
        if !write.runs.is_empty() {
            self.on_runs(place, &write.runs)?;
        }
        self.stores[place].on_write(write)
    }

    pub fn on_runs(&mut self, place: usize, runs: &[Run]) -> Verdict {
        let (history, _) = self.history(place)?;
        runs.iter().try_for_each(|run| history.log_matching.on_run(run))
    }

    pub fn on_written(&mut self, place: usize, seq: WriteSeq) -> Verdict {
        let votes = self.stores[place].on_written(seq)?;
        if let Some(identity) = self.stores[place].durable_identity() {
            self.promises.on_durable(identity)?;
        }
        let Some(node) = self.stores[place].node() else { return Ok(()) };
        for HardState { term, vote } in votes {
            if let Some(candidate) = vote {
                self.history(place)?.0.elections.on_vote(node, term, candidate)?;
            }
        }
        Ok(())
    }

    pub fn on_datagram(&mut self, endpoint: Endpoint, cluster_id: &str, bytes: &Bytes) -> Verdict {
        self.claims.on_datagram(endpoint, cluster_tag(cluster_id), bytes)
    }

    /// `node` sends `message` from `place`. `peer` is the place and the id of the receiver, if the receiver still runs.
    pub fn on_message(
        &mut self,
        (place, node): (usize, NodeId),
        link: LinkId,
        peer: Option<(usize, NodeId)>,
        message: &PeerMessage,
    ) -> Verdict {
        let id_in_sent_greeting = &mut self.processes[place].id_in_sent_greeting;
        if let PeerMessage::Hello(hello) | PeerMessage::Welcome(hello) = message {
            id_in_sent_greeting.insert(link, hello.from);
        }
        if id_in_sent_greeting.get(&link).is_some_and(|id| *id != node) {
            // The process has taken a new id. Messages under the old id may still leave until the old links close.
            return Ok(());
        }
        answers::check(message, peer.map(|(_, node)| node), &self.stores[place])?;
        let now = self.now;
        if let PeerMessage::ReadIndex { question, .. } = message {
            self.history(place)?.0.confirmations.on_question(now, node, *question);
        }
        if let (&PeerMessage::ReadIndexResponse { id, index: Some(index), .. }, Some((_, reader))) = (message, peer) {
            let confirmations = &mut self.history(place)?.0.confirmations;
            if let Some((asked_at, question)) = confirmations.question(reader, id).filter(|(_, it)| !it.by_lease) {
                confirmations.on_index_sent(asked_at, reader, index);
                self.processes[place].read_index_answers.push(ReadIndexAnswer {
                    asked_at,
                    reader,
                    term: question.term,
                    index,
                });
            }
        }
        let PeerMessage::Raft { message, .. } = message else { return Ok(()) };
        let store = &self.stores[place];
        if self.is_outdated(place) && peer.is_some() {
            return Err(Violation::of("an old copy never votes", format!("n{} sends {message:?}", place + 1)));
        }
        self.monotonic.on_stated(node, message.term())?;
        let log_end_at_decision = self.processes[place].gate.on_said(store.accepted_log().last().0);
        let is_formed = store.durable_identity().is_some_and(|identity| matches!(identity.phase, Phase::Formed { .. }));
        match message {
            Message::RequestVoteResponse(response) if response.granted => {
                let Some((_, candidate)) = peer else { return Ok(()) };
                self.clusters.check_answer(node, candidate)?;
                let vote = HardState { term: response.term, vote: Some(candidate) };
                self.amnesia.on_vote(node, is_formed, vote)?;
                let log_end = self.stores[place].accepted_log().last().0;
                let (history, _) = self.history(place)?;
                // Skip this if another node won the term: its entries may have extended the voter's log since the vote.
                if history.elections.leader(response.term).is_none_or(|leader| leader == candidate) {
                    history.campaigns.on_vote(node, log_end, candidate, response.term)?;
                }
                history.elections.on_vote(node, response.term, candidate)
            }
            Message::RequestVote(_) | Message::AppendEntries(_) => {
                if let Message::RequestVote(request) = message {
                    self.history(place)?.0.campaigns.on_asked(node, request.term, request.last);
                }
                let vote = HardState { term: message.term(), vote: Some(node) };
                self.amnesia.on_vote(node, is_formed, vote)
            }
            Message::AppendEntriesResponse(response) => {
                let Some((leader_place, leader)) = peer else { return Ok(()) };
                self.clusters.check_answer(node, leader)?;
                // An answer of round 0 confirms no leader. It only tells an old leader that its term is over.
                if response.round > 0 {
                    let now = self.now;
                    self.history(place)?.0.confirmations.on_answer(now, node, leader, response.term);
                }
                let store = &self.stores[place];
                if self.processes[leader_place].leader_term == Some(response.term) {
                    answers::check_match(response, store, self.stores[leader_place].accepted_log())?;
                }
                let index = response.match_index;
                match store.durable_log().chain_at(index) {
                    Some(chain) => self.amnesia.on_acknowledged(node, is_formed, response.term, (index, chain)),
                    None => Ok(()),
                }
            }
            Message::PreVoteResponse(response) => {
                if let (true, Some((_, asker))) = (response.granted, peer) {
                    self.history(place)?.0.campaigns.on_promise((node, log_end_at_decision), asker, response.asked)?;
                }
                Ok(())
            }
            Message::Resign(resign) => {
                if let (true, Some((_, successor))) = (resign.successor, peer) {
                    self.history(place)?.0.campaigns.on_named(successor, resign.term);
                }
                Ok(())
            }
            Message::PreVote(request) => {
                self.history(place)?.0.campaigns.on_pre_vote_request(node, request.term, request.last);
                Ok(())
            }
            Message::RequestVoteResponse(_) => Ok(()),
        }
    }

    /// Checks a node after a step. Returns whether it became leader in that step.
    pub fn on_step(&mut self, endpoint: Endpoint, raft: &Raft) -> Result<bool, Violation> {
        let place = endpoint.place;
        let node = raft.id();
        let term = raft.term();
        let commit = raft.commit_index();
        let position =
            Position { hard_state: raft.hard_state(), last: raft.last().index, commit, applied: raft.applied_index() };
        self.monotonic.on_step(endpoint, node, position)?;
        if let Some(logged) = self.stores[place].accepted_log().configuration() {
            check_configuration(node, raft.configuration(), logged)?;
        }
        let leader_term = (raft.role() == Role::Leader).then_some(term);
        let TrackedProcess { leader_term: previous_leader_term, commit: previous_commit, .. } = self.processes[place];
        self.processes[place].leader_term = leader_term;
        self.processes[place].commit = commit;
        let became_leader = leader_term.is_some() && leader_term != previous_leader_term;
        let configuration_entry = raft.configured_at();
        if std::mem::replace(&mut self.processes[place].configuration_entry, configuration_entry) != configuration_entry
        {
            self.processes[place].configuration_since = self.now;
        }
        if became_leader {
            self.processes[place].leader_since = self.now;
        }
        self.processes[place].gate.on_step(self.stores[place].accepted_log().last().0);
        if let Some(previous_leader_term) = previous_leader_term.filter(|previous| previous.next() == term) {
            // A leader may be its own successor.
            self.history(place)?.0.campaigns.on_named(node, previous_leader_term);
        }
        // Within one step, a node may open a term and then follow the leader of that term.
        if position.hard_state.vote == Some(node) {
            self.history(place)?.0.campaigns.on_opened(node, term, raft.configuration())?;
        }
        if became_leader || leader_term.is_some() && commit > previous_commit {
            let (history, stores) = self.history(place)?;
            let log = stores[place].accepted_log();
            if became_leader {
                history.elections.on_leader(node, term)?;
                history.campaigns.on_elected(node, term, stores[place].durable_hard_state(), raft.configuration())?;
                check_leader(node, term, log, &history.committed)?;
            }
            if !became_leader || commit > previous_commit && log.term_at(commit) == Some(term) {
                check_commit(term, commit, log)?;
            }
        }
        self.check_read_index_answers(place, raft)?;
        self.check_unconfirmed_read(place, raft)?;
        Ok(became_leader)
    }

    fn check_read_index_answers(&mut self, place: usize, raft: &Raft) -> Verdict {
        let TrackedProcess { leader_term, leader_since, configuration_since, .. } = self.processes[place];
        for ReadIndexAnswer { asked_at, reader, term, index } in
            std::mem::take(&mut self.processes[place].read_index_answers)
        {
            let Some(own_term) = leader_term.filter(|_| asked_at > leader_since.max(configuration_since)) else {
                continue;
            };
            if raft.term_at(index).is_some_and(|entry_term| entry_term != own_term) {
                return Err(Violation::of(
                    "confirmed reads",
                    format!("the read index {index} is not of term {own_term}"),
                ));
            }
            let asker = (term == own_term).then_some(reader);
            self.history(place)?.0.confirmations.check_with(
                asker,
                raft.id(),
                own_term,
                asked_at,
                raft.configuration(),
            )?;
        }
        Ok(())
    }

    fn check_unconfirmed_read(&mut self, place: usize, raft: &Raft) -> Verdict {
        let latest = raft.read_mark();
        let mut waiting = self.processes[place].unconfirmed_read.filter(|(_, mark)| mark.term == latest.term);
        if let Some((began, ReadMark { index: Some(index), .. })) =
            waiting.take_if(|(_, it)| it.is_confirmed_by(&latest))
        {
            self.on_read_index(place, Some(raft).filter(|raft| raft.role() == Role::Leader), began, index)?;
        }
        self.processes[place].unconfirmed_read = waiting.or(latest.index.map(|_| (self.now, latest)));
        Ok(())
    }

    pub fn on_clock_jump(&mut self, by: u64) {
        self.clock_jumps_total += by;
    }

    /// At `now`, a node hands `runs` to its state machines. It has already handed over everything below `next`.
    pub fn on_apply(&mut self, (now, place): (u64, usize), raft: &Raft, next: Index, runs: &[Run]) -> Verdict {
        let log_time_max = now + now * DRIFT_MAX / 1_000_000 + self.clock_jumps_total;
        let (history, stores) = self.history(place)?;
        let mut next = next;
        for run in runs {
            if run.last() <= history.inherited_through {
                next = run.last().next();
                continue;
            }
            history.log_times.on_apply(log_time_max, run)?;
            let known = history.committed.on_apply(raft.id(), raft.term(), next, run)?;
            if history.committed.after(known).first().is_some_and(|entry| entry.id.index == run.first()) {
                history.exactly_once.on_committed(run)?;
                history.growth.on_committed(run)?;
                history.configurations.on_committed(run)?;
            }
            for entry in history.committed.after(known) {
                on_quorum(entry.id.index, entry.chain, history.configurations.at(entry.id.index), stores)?;
            }
            next = run.last().next();
        }
        Ok(())
    }

    pub fn on_applied(&mut self, endpoint: Endpoint, applied: &Applied) -> Verdict {
        if applied.through <= Index(1) {
            // The founding has no effects. The node may have given up the cluster since.
            return Ok(());
        }
        let TrackedProcess { effects, halts_alone, .. } = &self.processes[endpoint.place];
        let mut effects = take(effects);
        let halts_alone = *halts_alone;
        let (history, _) = self.history(endpoint.place)?;
        effects.retain(|effect| effect.index > history.inherited_through);
        if let Some(builds) = applied.builds.as_ref().filter(|_| applied.through > history.inherited_through) {
            history.exactly_once.base = builds.era.base.max(history.exactly_once.base);
        }
        let new_count = history.replicas.on_applied(endpoint, applied.through, &effects)?;
        let old_count = effects.len() - new_count;
        effects.iter().skip(old_count).try_for_each(|effect| history.exactly_once.on_effect(effect))?;
        history.poison.on_applied(applied.through, applied.waiting.as_ref().filter(|_| !halts_alone))
    }

    /// A replica begins with the state after `index`, from a snapshot.
    pub fn on_restored(&mut self, endpoint: Endpoint, index: Index) -> Verdict {
        let (history, _) = self.history(endpoint.place)?;
        if index > history.inherited_through { history.replicas.on_restored(endpoint, index) } else { Ok(()) }
    }

    /// A client learns the index and the reply of its command. Returns the hash of the log up to that index.
    pub fn on_acknowledged(
        &mut self,
        (now, place): (u64, usize),
        (command, index): (CommandId, Index),
        reply: &[u8],
    ) -> Result<u64, Violation> {
        let (history, stores) = self.history(place)?;
        history.exactly_once.on_reply(command, index, reply)?;
        history.reads.on_seen(now, index);
        history.durability.on_acknowledged(index, &history.committed, history.configurations.at(index), stores)
    }

    /// The configuration of the cluster of `place` that was in force at `index`.
    pub fn configuration_at(&self, place: usize, index: Index) -> Option<&Configuration> {
        let history = self.histories.get(&self.stores.get(place)?.cluster()?)?;
        Some(history.configurations.at(index))
    }

    /// How often the cluster of `place` has changed its configuration.
    pub fn changes(&self, place: usize) -> u64 {
        let history = self.stores.get(place).and_then(Store::cluster).and_then(|uuid| self.histories.get(&uuid));
        history.map_or(0, |history| history.configurations.changes())
    }

    /// Whether the cluster of `place` still has exactly its founders.
    pub fn has_only_founders(&self, place: usize) -> bool {
        let history = self.stores[place].cluster().and_then(|uuid| self.histories.get(&uuid));
        history.is_some_and(|history| history.configurations.has_kept_its_nodes())
    }

    /// The latest committed configuration of the cluster of `place`.
    pub fn configuration(&self, place: usize) -> Option<&Configuration> {
        let store = self.stores.get(place)?;
        // A cluster has no history before its first election.
        self.histories.get(&store.cluster()?).map(|history| history.configurations.latest()).or(store.founders())
    }

    /// The node at `place` serves a read that began at `began`. The read sees everything up to `index`.
    pub fn on_read_index(&mut self, place: usize, raft: Option<&Raft>, began: u64, index: Index) -> Verdict {
        let TrackedProcess { leader_term, leader_since, configuration_entry, configuration_since, .. } =
            self.processes[place];
        let (history, _) = self.history(place)?;
        match raft {
            // After a change, the voters that confirmed the read may be others than the present ones.
            Some(raft)
                if raft.role() == Role::Leader
                    && leader_term == Some(raft.term())
                    && configuration_entry == raft.configured_at()
                    && began > leader_since.max(configuration_since) =>
            {
                history.confirmations.check(raft.id(), raft.term(), began, raft.configuration())?;
            }
            Some(raft) if raft.role() != Role::Leader && leader_term.is_none() => {
                history.confirmations.check_index_was_sent(raft.id(), began, index)?;
            }
            // The leadership or the configuration changed during the read, so it is unclear which check applies.
            _ => {}
        }
        history.reads.on_read_index(began, index)
    }

    pub fn on_read(&mut self, now: u64, place: usize, applied: Index) -> Verdict {
        self.history(place)?.0.reads.on_seen(now, applied);
        Ok(())
    }

    /// All nodes now run a build whose state machine does not fail. From now on, a failure is a violation again.
    pub fn lift_poison(&mut self) {
        for history in self.histories.values_mut() {
            history.poison = Poison::default();
        }
    }

    pub fn expect_lone_halt(&mut self, endpoint: Endpoint) {
        self.processes[endpoint.place].halts_alone = true;
    }

    /// From now on, a command may make the state machine fail on every replica.
    pub fn expect_poison(&mut self, place: usize) -> Verdict {
        self.history(place)?.0.poison.expect();
        Ok(())
    }

    pub fn audit(&mut self, place: usize) -> Verdict {
        let (history, stores) = self.history(place)?;
        match history.durability.acknowledged() {
            Some((index, chain)) if !stores[place].accepted_log().holds(index, chain) => {
                let detail = format!("entry {index} was acknowledged and is not in the log of n{}", place + 1);
                Err(Violation::of("durability", detail))
            }
            _ => Ok(()),
        }
    }

    fn history(&mut self, place: usize) -> Result<(&mut History, &[Store]), Violation> {
        let Checkers { stores, histories, .. } = self;
        let store = stores.get(place);
        let Some((uuid, founders)) = store.and_then(Store::cluster).zip(store.and_then(Store::founders)) else {
            let detail = format!("n{} has a log and is part of no cluster", place + 1);
            return Err(Violation::of("clusters never mix", detail));
        };
        let history = histories.entry(uuid).or_default();
        history.configurations.begin(founders);
        Ok((history, stores))
    }
}
