//! Starts and crashes of processes. `place` is the index of a simulated machine.

use std::sync::Arc;
use std::time::Duration;

use slimcluster_core::base::situations::{Situation, sometimes};
use slimcluster_core::base::types::StoreId;
use slimcluster_core::bootstrap::BootstrapOptions;
use slimcluster_core::io::{Lane, Meta};
use slimcluster_core::log::storage::Recovered;
use slimcluster_core::machine::Host;
use slimcluster_core::node::{ConsensusOptions, Membership, NodeOptions, ProposalOptions};
use slimcluster_core::{Durability, NodeId, Nonce, raft, swim};
use slimcluster_seal::DATAGRAM_OVERHEAD;
use slimcluster_wal::{FreshIds, Options as WalOptions, Wal};

use super::process::Process;
use crate::checkers::{Verdict, Violation};
use crate::cluster::clock::{DRIFT_MAX, MILLISECOND};
use crate::cluster::network::Endpoint;
use crate::cluster::{Cluster, Discovery, Moment, Place, Scenario};
use crate::run::plan::{Concern, stream};
use crate::run::trace::TraceEvent;

/// Keeping a snapshot takes about this many disk calls, and a batch half as many. A crash during a write comes before
/// one of them, chosen at random.
const CALLS_OF_A_SNAPSHOT: u64 = 16;
/// A process that dies within this time has done little more than recover.
pub(crate) const YOUNG: u64 = 150 * MILLISECOND;

impl<S: Scenario> Cluster<S> {
    /// Numbers the next process of a place, and gives it a random generator of its own.
    pub(crate) fn next_endpoint(&mut self, place: usize) -> Endpoint {
        let Place { starts, rng, .. } = &mut self.places[place];
        *starts += 1;
        *rng = stream(self.seed, Concern::Start, (place as u64) << 32 | *starts);
        Endpoint { place, start: *starts }
    }

    pub(crate) fn fresh_ids(&mut self, place: usize) -> FreshIds {
        let rng = &mut self.places[place].rng;
        FreshIds { node: NodeId(rng.next_u128()), store: StoreId(rng.next_u128()) }
    }

    /// Creates the process on a store that has opened.
    pub(crate) fn launch(&mut self, endpoint: Endpoint, opened: (Wal, Recovered), rng_seed: u64) -> Verdict {
        let place = endpoint.place;
        self.stats.starts += 1;
        let identity = &opened.1.identity;
        let last = opened.1.log.last();
        self.trace.event(self.now, TraceEvent::Started, [place as u64, last.index.0], || {
            format!("n{} starts: generation {}, log to {last}, {:?}", place + 1, identity.generation, identity.phase)
        });
        self.checkers.on_opened(endpoint, &opened.1)?;
        let snapshots = Arc::new(opened.0.snapshots());
        let mut host = Host::new(identity.node, identity.generation, snapshots, self.parameters.snapshot_after);
        host.space_snapshots_up_to(self.parameters.snapshot_after.saturating_mul(2));
        let options = self.node_options(place);
        let broken = |reason: String| Violation::of("recovery", format!("n{}: {reason}", place + 1));
        let app = S::new_app(self, endpoint, &mut host, identity).map_err(broken)?;
        let clock = (self.now, &self.places[place].clock);
        let mut process = Process::new(endpoint, clock, options, opened, host, app, rng_seed).map_err(broken)?;
        process.gate = self.new_gate(place)?;
        self.network.queue_bytes_max = process.node.lane_bytes_max(Lane::Log);
        self.network.listen(process.address, endpoint);
        self.places[place].process = Some(process);
        self.wake(endpoint, self.now);
        Ok(())
    }

    pub(crate) fn wal_options(&self) -> WalOptions {
        WalOptions {
            segment_bytes: self.parameters.segment_bytes,
            log_bytes_max: self.log_bytes_max,
            tail_bytes_max: self.parameters.tail_bytes_max,
            #[cfg(feature = "mutants")]
            mutant: self.options.mutant,
        }
    }

    /// Ends the process of a node. If it was writing, part of the batch or the snapshot may still reach the disk.
    pub(crate) fn crash(&mut self, place: usize, power_loss: bool) -> Verdict {
        let Place { process, rng, disk, .. } = &mut self.places[place];
        let Some(process) = process.as_mut() else { return Ok(()) };
        if process.writing_until.is_some() && rng.chance(3, 4) {
            disk.crash_after(rng.below(CALLS_OF_A_SNAPSHOT));
            // The process is gone, so the result has no receiver.
            let _ = process.finish_log(self.now);
        } else if let Some(snapshot) = process.snapshot.take() {
            disk.crash_after(rng.below(CALLS_OF_A_SNAPSHOT));
            let _ = snapshot.write();
        }
        let endpoint = process.endpoint;
        S::on_moment(self, endpoint, Moment::Ends)?;
        self.stats.crashes += 1;
        self.end_process(place, power_loss);
        Ok(())
    }

    /// Ends a process at once, also one that has not got beyond opening its store.
    pub(crate) fn end_process(&mut self, place: usize, power_loss: bool) {
        self.trace.event(self.now, TraceEvent::Ended, [place as u64, u64::from(power_loss)], || {
            format!("n{} {}", place + 1, if power_loss { "loses power" } else { "crashes" })
        });
        let start = self.places[place].starts;
        if let Some(process) = self.places[place].process.take() {
            self.note_end(&process, power_loss);
            self.checkers.on_ended(process.endpoint);
        }
        for disk in self.places[place].disks() {
            if power_loss { disk.power_loss() } else { disk.process_crash() }
        }
        if self.places[place].settings.durability == Durability::Ephemeral {
            self.empty_disks(place);
        }
        self.places[place].trouble.crash = None;
        self.network.process_ended(self.now, Endpoint { place, start }, power_loss);
    }

    /// Counts the end of a process if it came at a rare moment, such as during a write.
    fn note_end(&self, process: &Process<S::App>, power_loss: bool) {
        let leads = process.leads.is_some();
        let writes = process.writing_until.is_some() && process.log.unwritten().any(|write| !write.runs.is_empty());
        for (happens, situation) in [
            (leads && writes, Situation::LeaderEndedInWrite),
            (process.applying_until.is_some(), Situation::EndedWhileApplying),
            (power_loss && self.now - process.began < YOUNG, Situation::PowerLostAfterRecovery),
            (process.is_stopping && !process.stopped, Situation::EndedWhileStopping),
            (process.frozen_until > self.now, Situation::EndedWhileStandingStill),
        ] {
            if happens {
                sometimes(situation);
            }
        }
    }

    pub(crate) fn note_leader(&self, place: usize, situation: Situation) {
        if self.places[place].leads().is_some() {
            sometimes(situation);
        }
    }

    /// Whether the node at `place` leads, although another one leads a later term of its cluster.
    pub(crate) fn is_succeeded(&self, place: usize) -> bool {
        let leads = self.places[place].leads();
        leads.is_some() && self.places_beside(place).any(|(_, other)| other.leads() > leads)
    }

    /// The places whose stores belong to the same cluster as that of `place`.
    pub(super) fn places_beside(&self, place: usize) -> impl Iterator<Item = (usize, &Place<S>)> {
        let uuid = |place: usize| self.checkers.stores[place].cluster();
        self.places.iter().enumerate().filter(move |(other, _)| uuid(*other) == uuid(place))
    }

    fn node_options(&mut self, place: usize) -> NodeOptions {
        let parameters = &self.parameters;
        let Place { name, settings, address, rng, .. } = &mut self.places[place];
        let mut swim = if parameters.quick_swim { swim::Options::local() } else { swim::Options::lan() };
        if parameters.has_keys {
            swim.datagram_bytes_max -= DATAGRAM_OVERHEAD;
        }
        let lan = raft::Options::lan();
        let raft = raft::Options {
            heartbeat_interval: lan.heartbeat_interval * settings.timeout_factor,
            election_timeout_min: lan.election_timeout_min * settings.timeout_factor,
            election_timeout_max: lan.election_timeout_max * settings.timeout_factor,
            append_bytes_max: parameters.message_bytes_max,
            cache_bytes_max: parameters.cache_bytes_max,
            apply_bytes_max: parameters.apply_bytes_max,
            uncommitted_bytes_max: parameters.uncommitted_bytes_max,
            inflight_messages_max: parameters.inflight_messages_max,
            inflight_bytes_max: parameters.inflight_bytes_max,
            entry_bytes_max: parameters.command_bytes_max,
            reads_max: parameters.reads_max,
            lease_drift: parameters.has_leases.then_some(parameters.clock_drift.clamp(1, DRIFT_MAX) as u32),
        };
        let proposals = ProposalOptions {
            command_bytes_max: parameters.command_bytes_max,
            pending_bytes_max: parameters.pending_bytes_max,
            forwarded_bytes_max: parameters.forwarded_bytes_max,
            ..ProposalOptions::default()
        };
        let bootstrap = BootstrapOptions {
            initial_names: settings.initial_names.clone().map(FromIterator::from_iter),
            release: Duration::from_micros(parameters.release),
            is_discovery_complete: settings.discovery == Discovery::Complete,
            listen_first: if settings.discovery == Discovery::Late {
                swim::Options::lan().finds_seed_within()
            } else {
                Duration::ZERO
            },
            ..BootstrapOptions::new(name.clone(), settings.node_count, settings.durability)
        };
        let replace_after = Duration::from_micros(parameters.replace_after);
        NodeOptions {
            name: name.clone(),
            address: *address,
            meta: Meta::default(),
            codec: parameters.codecs.get(place % parameters.nodes).copied().unwrap_or_default(),
            nonce: Nonce(rng.next()),
            membership: if parameters.static_members { Membership::Static } else { Membership::Swim(swim) },
            announce: false,
            consensus: Some(ConsensusOptions { raft, bootstrap, proposals, replace_after }),
            strangers_max: 256,
            returns: settings.returns && settings.durability == Durability::Fsync,
            restart_within: Duration::from_secs(10),
            zone: settings.zone.clone(),
        }
    }
}
