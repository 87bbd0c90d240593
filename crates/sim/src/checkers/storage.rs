//! Recovery: a reopened store contains everything that it called durable, and nothing that was never written.
//!
//! For each disk, the checker keeps the last state that the store called durable, and the later writes, which may or
//! may not be on the disk. A reopened store must hold the durable state, possibly followed by a prefix of these writes.

use std::collections::VecDeque;

use slimcluster_core::log::configuration::Configuration;
use slimcluster_core::log::storage::{Baseline, Identity, Phase, Recovered, Write};
use slimcluster_core::{ClusterUuid, Generation, HardState, Index, LogId, NodeId, Run, RunKind, Term, WriteSeq};

use super::log::chained;
use super::{Verdict, Violation};

/// A log without its contents: for each entry, its term and the hash of the log up to it.
#[derive(Clone, Debug, Default)]
pub struct ShadowLog {
    base: LogId,
    base_chain: u64,
    entries: Vec<(Term, u64)>,
    /// The configuration at the base, and those after it, each with its index.
    configurations: Vec<(Index, Configuration)>,
}

impl ShadowLog {
    fn founded(phase: &Phase) -> Self {
        ShadowLog::after(phase.founding_log(slimcluster_core::GroupId::DEFAULT).baseline())
    }

    fn after(baseline: &Baseline) -> Self {
        let configurations = vec![(baseline.last.index, baseline.configuration.clone())];
        ShadowLog { base: baseline.last, base_chain: baseline.chain, entries: Vec::new(), configurations }
    }

    fn at(&self, index: Index) -> Option<usize> {
        index.0.checked_sub(self.base.index.0 + 1).map(|at| at as usize)
    }

    fn splice(&mut self, run: &Run) -> Verdict {
        match self.at(run.first()) {
            Some(at) if at <= self.entries.len() => self.entries.truncate(at),
            _ => return Err(Violation::of("contiguous log", format!("{run:?} written after {}", self.last().0))),
        }
        self.entries.extend(chained(run).map(|(id, chain)| (id.term, chain)));
        self.configurations.retain(|(index, _)| *index < run.first());
        if run.kind() == RunKind::Configuration
            && let Ok(configuration) = Configuration::decode(&run.payload())
        {
            self.configurations.push((run.first(), configuration));
        }
        Ok(())
    }

    /// The last entry, and the hash of the whole log.
    pub fn last(&self) -> (LogId, u64) {
        match self.entries.last() {
            Some((term, chain)) => (LogId::new(*term, Index(self.base.index.0 + self.entries.len() as u64)), *chain),
            None => (self.base, self.base_chain),
        }
    }

    /// Whether the log holds `index`, with the hash `chain` up to there.
    pub fn holds(&self, index: Index, chain: u64) -> bool {
        match self.at(index) {
            Some(at) => self.entries.get(at).is_some_and(|entry| entry.1 == chain),
            // The hash of the base covers all entries before it.
            None => index < self.base.index || chain == self.base_chain,
        }
    }

    pub fn chain_at(&self, index: Index) -> Option<u64> {
        match self.at(index) {
            Some(at) => self.entries.get(at).map(|entry| entry.1),
            None => (index == self.base.index).then_some(self.base_chain),
        }
    }

    /// The latest configuration, committed or not.
    pub fn configuration(&self) -> Option<&Configuration> {
        self.configurations.last().map(|(_, configuration)| configuration)
    }

    pub fn term_at(&self, index: Index) -> Option<Term> {
        self.at(index).and_then(|at| self.entries.get(at)).map(|entry| entry.0)
    }
}

#[derive(Clone, Debug, Default)]
struct State {
    identity: Option<Identity>,
    hard_state: HardState,
    log: ShadowLog,
}

impl State {
    fn found(&mut self, identity: &Identity) {
        let formed = |identity: &Identity| matches!(identity.phase, Phase::Formed { .. });
        if formed(identity) != self.identity.as_ref().is_some_and(formed) {
            // The cluster was founded, or the node gave up a set of nodes that never became a cluster.
            self.log = ShadowLog::founded(&identity.phase);
        }
        self.identity = Some(identity.clone());
    }

    fn write(&mut self, write: &Write) -> Verdict {
        if let Some(identity) = &write.identity {
            self.found(identity);
        }
        if let Some(hard_state) = write.hard_state {
            self.hard_state = hard_state;
        }
        if let Some(baseline) = &write.begins_after {
            self.log = ShadowLog::after(baseline);
        }
        write.runs.iter().try_for_each(|run| self.log.splice(run))
    }
}

#[derive(Clone, Debug, Default)]
struct Before {
    /// `None` if the batch did not change the identity.
    identity: Option<Identity>,
    hard_state: HardState,
    last: LogId,
    chain: u64,
}

#[derive(Clone, Debug, Default)]
pub struct Store {
    durable: State,
    /// The state before the last batch that became durable.
    before_last: Before,
    /// The state that the node has accepted, durable or not.
    accepted: State,
    /// Writes that the store has not called durable. Those of dead processes stay until the next successful open.
    pending: VecDeque<Write>,
    /// Snapshots from other nodes, which the log does not reach: the log after a recovery that finds them, and whether
    /// they are on the disk.
    ahead: Vec<(ShadowLog, bool)>,
    generation: Generation,
}

impl Store {
    /// The store that `recover` or `restore` has written. No node has seen these writes, so the checker trusts them.
    pub fn recovered(recovered: &Recovered) -> Self {
        let Recovered { identity, hard_state, log, .. } = recovered;
        let configurations = vec![(log.last().index, log.configuration_at(log.last().index).clone())];
        let log = ShadowLog { base: log.last(), base_chain: log.chain(), entries: Vec::new(), configurations };
        let state = State { identity: Some(identity.clone()), hard_state: *hard_state, log };
        Store { durable: state.clone(), accepted: state, generation: identity.generation, ..Store::default() }
    }

    pub fn on_write(&mut self, write: &Write) -> Verdict {
        self.accepted.write(write)?;
        self.pending.push_back(write.clone());
        Ok(())
    }

    /// The store is told to keep a snapshot.
    pub fn on_snapshot(&mut self, baseline: &Baseline) {
        if !self.accepted.log.holds(baseline.last.index, baseline.chain) {
            self.ahead.push((ShadowLog::after(baseline), false));
        }
    }

    /// Returns whether the log does not reach the snapshot yet.
    pub fn on_snapshot_kept(&mut self, baseline: &Baseline) -> bool {
        let ahead = self.ahead.iter_mut().find(|(ahead, _)| ahead.base == baseline.last);
        ahead.map(|(_, is_kept)| *is_kept = true).is_some()
    }

    /// The store has called all writes up to `seq` durable. Returns the terms and votes in these writes.
    pub fn on_written(&mut self, seq: WriteSeq) -> Result<Vec<HardState>, Violation> {
        let mut hard_states = Vec::new();
        let (last, chain) = self.durable.log.last();
        self.before_last = Before { identity: None, hard_state: self.durable.hard_state, last, chain };
        while self.pending.front().is_some_and(|write| write.seq <= seq) {
            if let Some(write) = self.pending.pop_front() {
                if write.identity.is_some() && self.before_last.identity.is_none() {
                    self.before_last.identity = self.durable.identity.clone();
                }
                self.durable.write(&write)?;
                if let Some(baseline) = &write.begins_after {
                    self.ahead.retain(|(ahead, _)| ahead.base.index > baseline.last.index);
                }
                hard_states.extend(write.hard_state);
            }
        }
        Ok(hard_states)
    }

    pub fn on_opened(&mut self, recovered: &Recovered) -> Verdict {
        let identity = &recovered.identity;
        if identity.generation <= self.generation {
            let detail = format!("generation {} after {}", identity.generation, self.generation);
            return Err(Violation::of("rising generation", detail));
        }
        self.generation = identity.generation;
        self.check_identity(identity)?;
        self.check_hard_state(recovered.hard_state)?;
        self.find_log(recovered)?;
        self.durable.identity = Some(identity.clone());
        self.durable.hard_state = recovered.hard_state;
        self.accepted = self.durable.clone();
        self.pending.clear();
        self.ahead.clear();
        Ok(())
    }

    /// Whether the recovered state lacks only the last durable batch. If nothing was written after that batch, a single
    /// node cannot distinguish this loss from a torn write.
    pub fn lacks_only_the_last_batch(&self, recovered: &Recovered) -> bool {
        let before = &self.before_last;
        let end = recovered.log.last();
        let chain = recovered.log.chain();
        // The first records of a torn batch may have survived.
        let is_between = end.index >= before.last.index && self.durable.log.holds(end.index, chain);
        // After the batch, the store may have kept a snapshot that the log did not reach.
        let is_ahead = self.ahead.iter().any(|(ahead, _)| ahead.last() == (end, chain));
        let is_known = is_between || is_ahead || (end, chain) == (before.last, before.chain);
        self.is_sound_but_for_the_log(recovered) && is_known
    }

    pub fn lacks_only_an_end(&self, recovered: &Recovered) -> bool {
        let end = recovered.log.last();
        let chain = recovered.log.chain();
        self.is_sound_but_for_the_log(recovered) && self.durable.log.holds(end.index, chain)
    }

    fn is_sound_but_for_the_log(&self, recovered: &Recovered) -> bool {
        let before = &self.before_last;
        let durable = &self.durable;
        let found = &recovered.identity;
        let is_of = |known: &Option<Identity>| {
            known.as_ref().is_some_and(|known| (known.node, &known.phase) == (found.node, &found.phase))
        };
        (is_of(&before.identity) || is_of(&durable.identity))
            && (recovered.hard_state == before.hard_state || recovered.hard_state == durable.hard_state)
    }

    fn check_identity(&self, found: &Identity) -> Verdict {
        let Some(durable) = &self.durable.identity else { return Ok(()) };
        let same = |identity: &Identity| {
            (identity.node, identity.store, &identity.phase) == (found.node, found.store, &found.phase)
        };
        if same(durable) || self.pending.iter().filter_map(|write| write.identity.as_ref()).any(same) {
            return Ok(());
        }
        Err(Violation::of("recovered identity", format!("{found:?} found, {durable:?} was durable")))
    }

    fn check_hard_state(&self, found: HardState) -> Verdict {
        let mut written = self.pending.iter().filter_map(|write| write.hard_state);
        if found == self.durable.hard_state || written.any(|hard_state| hard_state == found) {
            return Ok(());
        }
        let detail = format!("{found:?} found, {:?} was durable", self.durable.hard_state);
        Err(Violation::of("recovered term and vote", detail))
    }

    /// Replays the pending writes, run by run, until the log equals the recovered one.
    fn find_log(&mut self, recovered: &Recovered) -> Verdict {
        let found = (recovered.log.last(), recovered.log.chain());
        let durable = self.durable.log.last();
        self.durable.found(&recovered.identity);
        if self.durable.log.last() == found {
            return Ok(());
        }
        if let Some((ahead, _)) = self.ahead.iter().find(|(ahead, _)| ahead.last() == found) {
            self.durable.log = ahead.clone();
            return Ok(());
        }
        for write in &self.pending {
            if let Some(baseline) = &write.begins_after {
                self.durable.log = ShadowLog::after(baseline);
            }
            for run in &write.runs {
                self.durable.log.splice(run)?;
                if self.durable.log.last() == found {
                    // The hard state of a batch becomes durable before its runs.
                    return match write.hard_state {
                        Some(stated) if recovered.hard_state.term < stated.term => Err(Violation::of(
                            "hard state before runs",
                            format!("runs of {stated:?} found with {:?}", recovered.hard_state),
                        )),
                        _ => Ok(()),
                    };
                }
            }
        }
        let detail =
            format!("it ends in {}, {} was durable, {} was written", found.0, durable.0, self.durable.log.last().0);
        Err(Violation::of("recovered log", detail))
    }

    pub fn durable_log(&self) -> &ShadowLog {
        let log = &self.durable.log;
        let mut kept = self.ahead.iter().filter(|(_, is_kept)| *is_kept).map(|(ahead, _)| ahead);
        kept.rfind(|ahead| !log.holds(ahead.base.index, ahead.base_chain)).unwrap_or(log)
    }

    pub fn durable_hard_state(&self) -> HardState {
        self.durable.hard_state
    }

    pub fn accepted_log(&self) -> &ShadowLog {
        &self.accepted.log
    }

    pub fn is_formed(&self) -> bool {
        let identity = self.durable.identity.as_ref();
        identity.is_some_and(|identity| matches!(identity.phase, Phase::Formed { .. }))
    }

    pub fn durable_identity(&self) -> Option<&Identity> {
        self.durable.identity.as_ref()
    }

    pub fn cluster(&self) -> Option<ClusterUuid> {
        match self.accepted.identity.as_ref()?.phase {
            Phase::Formed { uuid, .. } => Some(uuid),
            _ => None,
        }
    }

    pub fn founders(&self) -> Option<&Configuration> {
        match &self.accepted.identity.as_ref()?.phase {
            Phase::Formed { founders, .. } => Some(founders),
            _ => None,
        }
    }

    pub fn node(&self) -> Option<NodeId> {
        self.accepted.identity.as_ref().map(|identity| identity.node)
    }
}
