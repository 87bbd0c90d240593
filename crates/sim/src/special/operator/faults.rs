//! The faults between "well" and "gone": cut links, and one node with a cause of the health table.

use slimcluster_core::health::{Cause, Causes};
use slimcluster_core::io::Input;

use super::actions::Operator;
use crate::checkers::Verdict;
use crate::cluster::Place;
use crate::cluster::clock::{FOREVER, MILLISECOND, SECOND};
use crate::run::parameters::NODES_MAX;
use crate::run::trace::TraceEvent;
use crate::special::fleet::EPOCH;

/// The faults that last at present.
#[derive(Default)]
pub(crate) struct Faults {
    /// Two places, and the time since which they have not reached each other.
    pub(super) cuts: Vec<([usize; 2], u64)>,
    pub(super) patient: Option<Patient>,
}

#[derive(Clone, Copy)]
pub(super) struct Patient {
    pub place: usize,
    pub ailment: Ailment,
    /// `None` while the ailment waits for the next process.
    pub since: Option<u64>,
}

/// A way to give a node a cause. The steps `stop` and `drain` give the remaining ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ailment {
    FullDisk,
    HungDisk,
    /// Each sync takes this much longer.
    SlowDisk(u64),
    DamagedFile,
    HaltedMachine,
    HungApply,
    WrongDate,
    /// The simulator has no driver, so it only tells the core what a driver would.
    OfHost(Cause),
}

impl Ailment {
    pub(super) const ALL: &'static [Ailment] = &[
        Ailment::FullDisk,
        Ailment::HungDisk,
        Ailment::SlowDisk(150 * MILLISECOND),
        Ailment::SlowDisk(SECOND),
        Ailment::DamagedFile,
        Ailment::HaltedMachine,
        Ailment::HungApply,
        Ailment::WrongDate,
        Ailment::OfHost(Cause::Hung),
        Ailment::OfHost(Cause::CannotServe),
        Ailment::OfHost(Cause::LogBlocked),
        Ailment::OfHost(Cause::NearLimit),
        Ailment::OfHost(Cause::MemoryFull),
    ];
}

impl Faults {
    pub(super) fn is_empty(&self) -> bool {
        self.cuts.is_empty() && self.patient.is_none()
    }

    pub(super) fn touch(&self, place: usize) -> bool {
        self.cuts.iter().any(|(ends, _)| ends.contains(&place)) || self.patient.is_some_and(|it| it.place == place)
    }
}

impl Operator<'_> {
    pub(super) fn cut(&mut self, one: usize, other: usize) {
        self.fleet.partition(&[one], &[other]);
        self.fleet.scenario.faults.cuts.push(([one, other], self.fleet.now));
    }

    pub(super) fn afflict(&mut self, place: usize, ailment: Ailment) -> Verdict {
        self.cure_patient()?;
        self.fleet.scenario.faults.patient = Some(Patient { place, ailment, since: None });
        self.renew_trouble();
        Ok(())
    }

    /// Gives the ailment to the patient's process, if that does not have it yet.
    pub(super) fn renew_trouble(&mut self) {
        let fleet = &mut *self.fleet;
        let Some(Patient { place, ailment, since: since @ None }) = &mut fleet.scenario.faults.patient else { return };
        let (place, ailment) = (*place, *ailment);
        let Place { process: Some(process), disk, trouble, clock, .. } = &mut fleet.places[place] else { return };
        *since = Some(fleet.now);
        fleet.trace.event(fleet.now, TraceEvent::Ailment, [place as u64, 0], || {
            format!("operator: n{} has {ailment:?}", place + 1)
        });
        match ailment {
            Ailment::FullDisk => disk.limit_space(Some(0)),
            Ailment::HungDisk => trouble.stuck_disk_until = FOREVER,
            Ailment::SlowDisk(sync) => trouble.sync = sync,
            Ailment::DamagedFile => drop(disk.rot(&mut fleet.rng)),
            Ailment::HaltedMachine => {
                process.app.orders.panic_next();
                fleet.checkers.expect_lone_halt(process.endpoint);
            }
            Ailment::HungApply => process.applying_until = Some(FOREVER),
            Ailment::WrongDate => clock.set_date(EPOCH + 3_600 * SECOND),
            Ailment::OfHost(cause) => drop(fleet.tell(place, Input::HostCauses(Causes::from_iter([cause])))),
        }
    }

    /// Lets the disk and the threads of the patient work until its next start. A full or damaged store may not open.
    pub(super) fn suspend_trouble(&mut self, place: usize) {
        let Some(patient) = self.fleet.scenario.faults.patient.as_mut().filter(|it| it.place == place) else { return };
        patient.since = None;
        let disk = &self.fleet.places[place].disk;
        disk.limit_space(None);
        disk.heal();
        self.fleet.cure(place);
    }

    pub(super) fn heal_all(&mut self) -> Verdict {
        self.heal(&Vec::from_iter(0..NODES_MAX))
    }

    pub(super) fn heal(&mut self, places: &[usize]) -> Verdict {
        let faults = &mut self.fleet.scenario.faults;
        for ([one, other], _) in faults.cuts.extract_if(.., |(ends, _)| ends.iter().any(|end| places.contains(end))) {
            self.fleet.network.cut(one, other, false);
            self.fleet.network.cut(other, one, false);
        }
        if faults.patient.is_some_and(|it| places.contains(&it.place)) { self.cure_patient() } else { Ok(()) }
    }

    fn cure_patient(&mut self) -> Verdict {
        let Some(Patient { place, ailment, .. }) = self.fleet.scenario.faults.patient else { return Ok(()) };
        self.suspend_trouble(place);
        self.fleet.scenario.faults.patient = None;
        match ailment {
            // Damage in the newest file stops the node.
            Ailment::HaltedMachine | Ailment::DamagedFile => self.restart(place)?,
            Ailment::WrongDate => self.fleet.places[place].clock.set_date(EPOCH),
            Ailment::OfHost(_) => drop(self.fleet.tell(place, Input::HostCauses(Causes::default()))),
            Ailment::FullDisk | Ailment::HungDisk | Ailment::SlowDisk(_) | Ailment::HungApply => {}
        }
        Ok(())
    }

    /// Replaces the process of a running node, which keeps its disk.
    pub(super) fn restart(&mut self, place: usize) -> Verdict {
        if self.fleet.node(place).is_none() {
            return Ok(());
        }
        self.fleet.crash(place, false)?;
        self.fleet.start_now(place)
    }
}
