//! Starts the processes of a world, also with faults during the start, and restarts those that have ended.

use std::net::{Ipv4Addr, SocketAddr};

use slimcluster_core::NodeId;
use slimcluster_core::base::situations::{Situation, sometimes};
use slimcluster_core::base::types::StoreId;
use slimcluster_core::io::Input;
use slimcluster_core::log::storage::Recovered;
use slimcluster_wal::{FreshIds, Wal, WalError};

use super::phase::Phase;
use super::{Place, World};
use crate::checkers::{Verdict, Violation};
use crate::cluster::clock::{MILLISECOND, SECOND};
use crate::cluster::network::Endpoint;
use crate::cluster::node::lifecycle::YOUNG;
use crate::run::parameters::CLUSTER_ID;
use crate::run::trace::TraceEvent;

/// The cluster id that an operator configures by mistake.
const OTHER_CLUSTER_ID: &str = "another";
const MILLION: u64 = 1_000_000;
/// A recovery makes about this many disk calls. A crash during recovery comes before one of them, chosen at random.
const CALLS_OF_A_RECOVERY: u64 = 120;
/// After more failed starts in a row than this, the next start is delayed.
const FAILED_STARTS_QUICK: u32 = 8;
/// The longest life of a process in a crash loop. It is long enough to win an election now and then.
const SHORT_LIFE: u64 = SECOND;

impl World {
    pub(super) fn start_after(&mut self, delay: u64, place: usize) {
        self.places[place].notes.start_planned = true;
        self.try_later(delay, move |world| world.start(place));
    }

    fn start(&mut self, place: usize) -> Verdict {
        self.places[place].notes.start_planned = false;
        if self.places[place].process.is_some() || self.places[place].trouble.is_held_down {
            return Ok(());
        }
        if self.scenario.budget.is_lost(place) {
            return Ok(());
        }
        self.judge_wounds(place);
        self.watch_clone(Some(place))?;
        let endpoint = self.next_endpoint(place);
        self.maybe_move(place);
        if std::mem::take(&mut self.places[place].trouble.wrong_cluster_id) {
            self.try_wrong_cluster_id(place)?;
        }
        let disk = self.places[place].disk.mount();
        let loops = self.places[place].trouble.crash_loop > 0;
        self.places[place].trouble.crash_loop = self.places[place].trouble.crash_loop.saturating_sub(1);
        let rate = match self.scenario.phase {
            _ if loops => MILLION / 2,
            Phase::Faults => self.parameters.recovery_crash,
            _ => 0,
        };
        let crashes = self.places[place].rng.chance(rate, MILLION);
        if crashes {
            let calls = self.places[place].rng.below(CALLS_OF_A_RECOVERY);
            self.places[place].disk.crash_after(calls);
        }
        let fresh = self.fresh_ids(place);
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

    fn on_opened(&mut self, endpoint: Endpoint, opened: (Wal, Recovered), rng_seed: u64) -> Verdict {
        let place = endpoint.place;
        self.places[place].notes.failed_starts = 0;
        self.note_repair(place, &opened.1)?;
        self.launch(endpoint, opened, rng_seed)?;
        if let Some(process) = self.process(endpoint).filter(|process| process.app.has_tasks) {
            process.node.handle(Input::LeaderTasks);
        }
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
        self.trace.event(self.now, TraceEvent::StartFailed, [place as u64, 0], || {
            format!("n{} dies while it starts: {error:?}", place + 1)
        });
        let power_loss = self.places[place].rng.chance(1, 2);
        match error {
            Some(error) if !is_dead && self.is_wound(place, &error) => {
                self.end_process(place, power_loss);
                self.lose_store(place, &error);
                return Ok(());
            }
            Some(error) if !is_dead && !is_full && !self.places[place].disk.has_failed() => {
                return Err(Violation::of("recovery", format!("n{} cannot open its store: {error}", place + 1)));
            }
            _ => {}
        }
        self.stats.recovery_crashes += 1;
        self.places[place].notes.failed_starts += 1;
        sometimes(Situation::DiedInRecovery);
        if self.places[place].notes.failed_starts > 1 {
            sometimes(Situation::DiedInRecoveryAgain);
        }
        self.end_process(place, power_loss);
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
            if world.end_writing(endpoint)? {
                world.close_store(endpoint)?;
            }
            world.restart(endpoint.place, false)
        });
    }

    /// Crashes the process after `delay`, unless its faults have ended in the meantime.
    pub(crate) fn crash_after(&mut self, delay: u64, endpoint: Endpoint, power_loss: bool) {
        self.try_later(delay, move |world| {
            let dies = world.scenario.phase == Phase::Faults || world.places[endpoint.place].trouble.crash_loop > 0;
            if dies && world.process(endpoint).is_some() { world.restart(endpoint.place, power_loss) } else { Ok(()) }
        });
    }

    pub(crate) fn plan_start(&mut self, place: usize) {
        let Place { notes, process, trouble, .. } = &self.places[place];
        if notes.start_planned || process.is_some() || trouble.is_held_down || self.scenario.budget.is_lost(place) {
            return;
        }
        let delay = match self.scenario.phase {
            // Half of the restarts are as quick as with a supervisor. Unsynced data is then still in the page cache.
            Phase::Faults if self.places[place].rng.chance(1, 2) => self.places[place].rng.below(20 * MILLISECOND),
            Phase::Faults if self.places[place].trouble.crash_loop == 0 => {
                self.places[place].rng.below(self.parameters.down)
            }
            _ => self.places[place].rng.below(500 * MILLISECOND),
        };
        // A start takes long to simulate, because it reads the whole log. After this many failures, the next start will
        // probably fail too, so delay it.
        let is_hopeless = self.places[place].notes.failed_starts > FAILED_STARTS_QUICK;
        let delay = if is_hopeless { delay + self.places[place].rng.below(SECOND) } else { delay };
        self.start_after(delay, place);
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
