//! Starts and crashes of processes. `place` is the index of a simulated machine.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use slimcluster_core::bootstrap::BootstrapOptions;
use slimcluster_core::io::{Input, Lane, Meta};
use slimcluster_core::machine::Host;
use slimcluster_core::node::{ConsensusOptions, Membership, NodeOptions, ProposalOptions};
use slimcluster_core::situations::{Situation, sometimes};
use slimcluster_core::storage::Recovered;
use slimcluster_core::types::StoreId;
use slimcluster_core::{Durability, NodeId, Nonce, Term, raft, swim};
use slimcluster_seal::DATAGRAM_OVERHEAD;
use slimcluster_wal::{FreshIds, Options as WalOptions, Wal, WalError};

use super::process::Process;
use crate::checkers::{Verdict, Violation};
use crate::faults::sabotage::{Orders, Sabotaged};
use crate::load::coordination::Callers;
use crate::run::parameters::{CLUSTER_ID, LOG_BYTES_MAX};
use crate::run::plan::{Concern, stream};
use crate::world::clock::{DRIFT_MAX, MILLISECOND, SECOND};
use crate::world::network::Endpoint;
use crate::world::phase::Phase;
use crate::world::{Event, Place, World};

/// The cluster id that an operator configures by mistake.
const OTHER_CLUSTER_ID: &str = "another";
const MILLION: u64 = 1_000_000;
/// A recovery makes about this many disk calls. A crash during recovery comes before one of them, chosen at random.
const CALLS_OF_A_RECOVERY: u64 = 120;
/// Keeping a snapshot takes about this many disk calls, and a batch half as many. A crash during a write comes before
/// one of them, chosen at random.
const CALLS_OF_A_SNAPSHOT: u64 = 16;
/// After more failed starts in a row than this, the next start is delayed.
const FAILED_STARTS_QUICK: u32 = 8;
/// A process that dies within this time has done little more than recover.
const YOUNG: u64 = 150 * MILLISECOND;
/// The longest life of a process in a crash loop. It is long enough to win an election now and then.
const SHORT_LIFE: u64 = SECOND;

impl World {
    pub(crate) fn start(&mut self, place: usize) -> Verdict {
        self.places[place].start_planned = false;
        if self.places[place].process.is_some() || self.places[place].trouble.is_held_down {
            return Ok(());
        }
        if self.budget.is_lost(place) {
            return Ok(());
        }
        self.judge_wounds(place);
        self.watch_clone(Some(place))?;
        self.places[place].starts += 1;
        let number = (place as u64) << 32 | self.places[place].starts;
        self.places[place].rng = stream(self.seed, Concern::Start, number);
        self.maybe_move(place);
        let endpoint = Endpoint { place, start: self.places[place].starts };
        if std::mem::take(&mut self.places[place].trouble.wrong_cluster_id) {
            self.try_wrong_cluster_id(place)?;
        }
        let disk = self.places[place].disk.mount();
        let loops = self.places[place].trouble.crash_loop > 0;
        self.places[place].trouble.crash_loop = self.places[place].trouble.crash_loop.saturating_sub(1);
        let rate = match self.phase {
            _ if loops => MILLION / 2,
            Phase::Faults => self.parameters.recovery_crash,
            _ => 0,
        };
        let crashes = self.places[place].rng.chance(rate, MILLION);
        if crashes {
            let calls = self.places[place].rng.below(CALLS_OF_A_RECOVERY);
            self.places[place].disk.crash_after(calls);
        }
        let fresh = FreshIds {
            node: NodeId(self.places[place].rng.next_u128()),
            store: StoreId(self.places[place].rng.next_u128()),
        };
        let rng_seed = self.places[place].rng.next();
        // Without its identity, a node could join the other cluster of the same name.
        let open = if self.has_namesakes() { Wal::open } else { Wal::open_or_repair };
        match open(disk, self.wal_options(), CLUSTER_ID, fresh) {
            Ok(opened) if !self.places[place].disk.is_dead() => {
                if crashes {
                    // Recovery ended before the planned crash, so cancel the crash.
                    self.places[place].disk.crash_after(u64::MAX);
                }
                self.on_opened(endpoint, opened, rng_seed)?;
                if loops {
                    let rng = &mut self.places[place].rng;
                    let delay = rng.below(SHORT_LIFE);
                    let power_loss = rng.chance(1, 2);
                    self.crash_after(delay, endpoint, power_loss);
                }
                Ok(())
            }
            opened => self.on_open_failed(endpoint, opened.err()),
        }
    }

    pub(crate) fn wal_options(&self) -> WalOptions {
        WalOptions {
            segment_bytes: self.parameters.segment_bytes,
            log_bytes_max: if self.phase == Phase::Faults { self.parameters.log_bytes_max } else { LOG_BYTES_MAX },
            tail_bytes_max: self.parameters.tail_bytes_max,
            #[cfg(feature = "mutants")]
            mutant: self.options.mutant,
        }
    }

    fn on_opened(&mut self, endpoint: Endpoint, opened: (Wal, Recovered), rng_seed: u64) -> Verdict {
        let place = endpoint.place;
        let recovered = &opened.1;
        self.stats.starts += 1;
        self.places[place].failed_starts = 0;
        let identity = recovered.identity.clone();
        let last = recovered.log.last();
        self.trace.event(self.now, [12, place as u64, last.index.0], || {
            format!("n{} starts: generation {}, log to {last}, {:?}", place + 1, identity.generation, identity.phase)
        });
        self.note_repair(place, recovered)?;
        self.checkers.on_opened(endpoint, recovered)?;
        let snapshots = Arc::new(opened.0.snapshots());
        let mut host = Host::new(identity.node, identity.generation, snapshots, self.parameters.snapshot_after);
        host.space_snapshots_up_to(self.parameters.snapshot_after.saturating_mul(2));
        let address = self.places[place].address;
        let options = self.node_options(place);
        let broken = |reason: String| Violation::of("recovery", format!("n{}: {reason}", place + 1));
        let name = self.workload.machine_name().to_owned();
        let orders = Arc::new(Orders::default());
        self.give_orders(endpoint, &orders);
        let effects = self.checkers.effects(endpoint);
        let machine =
            Sabotaged::new(self.workload.start(endpoint, self.places[place].build), Arc::clone(&orders), effects);
        host.register(&name, Box::new(machine)).map_err(|error| broken(error.to_string()))?;
        let node = identity.node;
        let generation = identity.generation;
        let callers =
            self.parameters.has_locks.then(|| Callers::new(&mut host, node, generation)).transpose().map_err(broken)?;
        let on_disk = self.new_copy(endpoint, &mut host).map_err(broken)?;
        let clock = (self.now, &self.places[place].clock);
        let mut process = Process::new(endpoint, address, clock, options, opened, host, rng_seed).map_err(broken)?;
        process.orders = orders;
        process.gate = self.new_gate(place)?;
        process.callers = callers;
        process.on_disk = on_disk;
        if self.parameters.has_tasks {
            process.has_tasks = true;
            process.node.handle(Input::LeaderTasks);
        }
        self.network.queue_bytes_max = process.node.lane_bytes_max(Lane::Log);
        self.places[place].process = Some(process);
        self.network.listen(address, endpoint);
        self.wake(endpoint, self.now);
        if self.parameters.has_locks {
            self.use_coordination(endpoint)?;
        }
        self.use_disk_machine(endpoint);
        if std::mem::take(&mut self.places[place].trouble.power_loss_after_start) {
            let delay = self.places[place].rng.below(YOUNG);
            self.crash_after(delay, endpoint, true);
        }
        Ok(())
    }

    /// A start with the id of another cluster must be refused with an error that names both ids.
    fn try_wrong_cluster_id(&mut self, place: usize) -> Verdict {
        if self.checkers.stores[place].durable_identity().is_none() {
            // An empty store accepts any cluster id.
            return Ok(());
        }
        if self.is_repairing(place) && !self.places[place].disk.has_sound("identity") {
            // No file names the cluster any more, and an open would finish the new store with the wrong id.
            return Ok(());
        }
        let nobody = FreshIds { node: NodeId(0), store: StoreId(0) };
        match Wal::open(self.places[place].disk.mount(), self.wal_options(), OTHER_CLUSTER_ID, nobody) {
            Err(WalError::OtherCluster { found, expected, .. })
                if (found.as_str(), expected.as_str()) == (CLUSTER_ID, OTHER_CLUSTER_ID) =>
            {
                sometimes(Situation::WrongClusterIdRefused);
                Ok(())
            }
            Err(error)
                if error.is_retryable() || self.places[place].disk.has_failed() || self.is_wound(place, &error) =>
            {
                Ok(())
            }
            opened => {
                let detail = format!("n{} started as {OTHER_CLUSTER_ID:?}: {:?}", place + 1, opened.err());
                Err(Violation::of("clusters never mix", detail))
            }
        }
    }

    fn on_open_failed(&mut self, endpoint: Endpoint, error: Option<WalError>) -> Verdict {
        let place = endpoint.place;
        let is_dead = self.places[place].disk.is_dead();
        let is_full = error.as_ref().is_some_and(WalError::is_retryable);
        self.trace.event(self.now, [13, place as u64, 0], || format!("n{} dies while it starts: {error:?}", place + 1));
        let power_loss = self.places[place].rng.chance(1, 2);
        match error {
            Some(error) if !is_dead && self.is_wound(place, &error) => {
                self.end(place, power_loss);
                self.lose_store(place, &error);
                return Ok(());
            }
            Some(error) if !is_dead && !is_full && !self.places[place].disk.has_failed() => {
                return Err(Violation::of("recovery", format!("n{} cannot open its store: {error}", place + 1)));
            }
            _ => {}
        }
        self.stats.recovery_crashes += 1;
        self.places[place].failed_starts += 1;
        sometimes(Situation::DiedInRecovery);
        if self.places[place].failed_starts > 1 {
            sometimes(Situation::DiedInRecoveryAgain);
        }
        self.end(place, power_loss);
        self.plan_start(place);
        Ok(())
    }

    /// Ends the process of a node and plans its next start.
    pub(crate) fn restart(&mut self, place: usize, power_loss: bool) -> Verdict {
        self.crash(place, power_loss)?;
        self.plan_start(place);
        Ok(())
    }

    /// Restarts a process that has stopped or is about to stop, as a supervisor would.
    pub(crate) fn restart_after(&mut self, delay: u64, endpoint: Endpoint) {
        self.try_later(delay, move |world| {
            if world.process(endpoint).is_none() {
                return Ok(());
            }
            world.end_writing(endpoint)?;
            world.restart(endpoint.place, false)
        });
    }

    /// Crashes the process after `delay`, unless its faults have ended in the meantime.
    pub(crate) fn crash_after(&mut self, delay: u64, endpoint: Endpoint, power_loss: bool) {
        self.try_later(delay, move |world| {
            let dies = world.phase == Phase::Faults || world.places[endpoint.place].trouble.crash_loop > 0;
            if dies && world.process(endpoint).is_some() { world.restart(endpoint.place, power_loss) } else { Ok(()) }
        });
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
        self.crash_replica(endpoint);
        self.stats.crashes += 1;
        self.end(place, power_loss);
        Ok(())
    }

    fn end(&mut self, place: usize, power_loss: bool) {
        self.trace.event(self.now, [14, place as u64, u64::from(power_loss)], || {
            format!("n{} {}", place + 1, if power_loss { "loses power" } else { "crashes" })
        });
        let start = self.places[place].starts;
        if let Some(process) = self.places[place].process.take() {
            self.note_end(&process, power_loss);
            if self.phase == Phase::Faults && process.is_in_tenure(&self.places[place].clock, self.now) {
                self.records.tenure_ended = Some((self.now, false));
            }
            self.forget_requests(&process);
            self.workload.end(process.endpoint);
            self.checkers.on_ended(process.endpoint);
        }
        for disk in self.places[place].disks() {
            if power_loss { disk.power_loss() } else { disk.process_crash() }
        }
        self.places[place].trouble.crash = None;
        self.network.process_ended(self.now, Endpoint { place, start }, power_loss);
    }

    /// Counts the end of a process if it came at a rare moment, such as during a write.
    fn note_end(&self, process: &Process, power_loss: bool) {
        let leads = process.leads.is_some();
        let writes = process.writing_until.is_some() && process.log.unwritten().any(|write| !write.runs.is_empty());
        for (happens, situation) in [
            (leads && writes, Situation::LeaderEndedInWrite),
            (leads && !process.requests.is_empty(), Situation::LeaderEndedWithRequests),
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

    /// Whether a process leads a later term than `term`.
    pub(crate) fn is_succeeded(&self, term: Term) -> bool {
        self.places.iter().filter_map(Place::leads).any(|later| later > term)
    }

    fn node_options(&mut self, place: usize) -> NodeOptions {
        let parameters = &self.parameters;
        let name = self.places[place].name.clone();
        let mut swim = if parameters.quick_swim { swim::Options::local() } else { swim::Options::lan() };
        if parameters.has_keys {
            swim.datagram_bytes_max -= DATAGRAM_OVERHEAD;
        }
        let raft = raft::Options {
            append_bytes_max: parameters.message_bytes_max,
            cache_bytes_max: parameters.cache_bytes_max,
            apply_bytes_max: parameters.apply_bytes_max,
            uncommitted_bytes_max: parameters.uncommitted_bytes_max,
            inflight_messages_max: parameters.inflight_messages_max,
            inflight_bytes_max: parameters.inflight_bytes_max,
            entry_bytes_max: parameters.command_bytes_max,
            reads_max: parameters.reads_max,
            lease_drift: parameters.has_leases.then_some(parameters.clock_drift.clamp(1, DRIFT_MAX) as u32),
            ..raft::Options::lan()
        };
        let proposals = ProposalOptions {
            command_bytes_max: parameters.command_bytes_max,
            pending_bytes_max: parameters.pending_bytes_max,
            forwarded_bytes_max: parameters.forwarded_bytes_max,
            ..ProposalOptions::default()
        };
        let founders = parameters.founders();
        let names = parameters.named.then(|| self.places[..founders].iter().map(|place| place.name.clone()).collect());
        let node_count = if place < founders { founders } else { 0 };
        let bootstrap = BootstrapOptions::new(name.clone(), node_count, Durability::Fsync);
        let release = Duration::from_micros(parameters.release);
        let bootstrap = BootstrapOptions { initial_names: names, release, ..bootstrap };
        let replace_after = Duration::from_micros(parameters.replace_after);
        NodeOptions {
            name,
            address: self.places[place].address,
            meta: Meta::default(),
            codec: parameters.codecs.get(place).copied().unwrap_or_default(),
            nonce: Nonce(self.places[place].rng.next()),
            membership: if parameters.static_members { Membership::Static } else { Membership::Swim(swim) },
            announce: false,
            consensus: Some(ConsensusOptions { raft, bootstrap, proposals, replace_after }),
            strangers_max: 256,
            returns: parameters.returns,
            restart_within: Duration::from_secs(10),
        }
    }

    pub(crate) fn plan_start(&mut self, place: usize) {
        let Place { start_planned, process, trouble, .. } = &self.places[place];
        if *start_planned || process.is_some() || trouble.is_held_down || self.budget.is_lost(place) {
            return;
        }
        self.places[place].start_planned = true;
        let delay = match self.phase {
            // Half of the restarts are as quick as with a supervisor. Unsynced data is then still in the page cache.
            Phase::Faults if self.places[place].rng.chance(1, 2) => self.places[place].rng.below(20 * MILLISECOND),
            Phase::Faults if self.places[place].trouble.crash_loop == 0 => {
                self.places[place].rng.below(self.parameters.down)
            }
            _ => self.places[place].rng.below(500 * MILLISECOND),
        };
        // A start takes long to simulate, because it reads the whole log. After this many failures, the next start will
        // probably fail too, so delay it.
        let is_hopeless = self.places[place].failed_starts > FAILED_STARTS_QUICK;
        let delay = if is_hopeless { delay + self.places[place].rng.below(SECOND) } else { delay };
        self.after(delay, Event::Start(place));
    }

    fn maybe_move(&mut self, place: usize) {
        if self.places[place].starts > 1 && self.places[place].rng.chance(self.parameters.new_address, MILLION) {
            let host = Ipv4Addr::new(10, 0, 1 + (self.places[place].starts % 250) as u8, place as u8 + 1);
            // The new address may be that of another node that is down. The other node then gets the fresh address.
            let other = self.places[place].rng.below(2 * self.parameters.nodes as u64) as usize;
            let fresh = SocketAddr::from((host, 7_000));
            self.places[place].address = match self.places.get_mut(other).filter(|other| other.process.is_none()) {
                Some(other) => std::mem::replace(&mut other.address, fresh),
                None => fresh,
            };
        }
    }
}
