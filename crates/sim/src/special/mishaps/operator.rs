//! What an operator does: the commands `recover`, `backup` and `restore`, changes of the voters, and orderly stops.

use slimcluster_core::io::{Change, Input, RequestId, Stage};
use slimcluster_core::log::snapshots::SnapshotStore as _;
use slimcluster_core::log::storage::Phase;
use slimcluster_core::{ClusterUuid, WallTime};
use slimcluster_wal::backup::{self, Backup, Head};
use slimcluster_wal::{Wal, make_only_voter};

use crate::checkers::{Verdict, Violation};
use crate::cluster::clock::{MILLISECOND, SECOND};
use crate::cluster::disk::SimDisk;
use crate::run::parameters::CLUSTER_ID;
use crate::run::trace::TraceEvent;
use crate::special::fleet::{EPOCH, Fleet};

const BACKUP: &str = "backup";
/// The driver cuts the core off after this time.
const STOP_MAX: u64 = 5_500 * MILLISECOND;

impl Fleet {
    /// Ends the process of the pod, and makes it the only voter of its cluster.
    pub(super) fn recover(&mut self, pod: usize) -> Result<ClusterUuid, Violation> {
        self.crash(pod, false)?;
        let (wal, _) = self.open_store(pod)?;
        self.make_only_voter(pod, wal)
    }

    /// Ends the process of the pod, and makes a backup of its newest snapshot.
    pub(super) fn back_up(&mut self, pod: usize) -> Result<Backup, Violation> {
        self.crash(pod, false)?;
        let name = self.places[pod].name.clone();
        let disk = SimDisk::new(self.rng.fork(0)).mount();
        let (wal, mut recovered) = self.open_store(pod)?;
        let (Phase::Formed { uuid, founders }, Some(baseline)) = (recovered.identity.phase, recovered.snapshots.pop())
        else {
            return Err(broken(pod, "it has no snapshot"));
        };
        let write = || -> Result<Backup, Box<dyn std::error::Error>> {
            let snapshot = wal.snapshots().open(baseline.last.index)?;
            let head = Head { cluster_id: CLUSTER_ID.to_owned(), name, uuid, founders, baseline };
            let frames: Vec<_> =
                backup::encode(&head, snapshot, Vec::new())?.1.into_iter().flatten().collect::<Result<_, _>>()?;
            disk.create(BACKUP)?.write_at(&frames.concat(), 0)?;
            Ok(Backup::read(disk, BACKUP, BACKUP.to_owned())?)
        };
        write().map_err(|error| broken(pod, error))
    }

    /// The pod must have no data.
    pub(super) fn restore(&mut self, pod: usize, backup: &Backup) -> Result<ClusterUuid, Violation> {
        let fresh = self.fresh_ids(pod);
        let wal = backup.restore(self.places[pod].disk.mount(), fresh).map_err(|error| broken(pod, error))?;
        self.make_only_voter(pod, wal)
    }

    fn make_only_voter(&mut self, pod: usize, mut wal: Wal) -> Result<ClusterUuid, Violation> {
        self.trace.event(self.now, TraceEvent::Recovery, [pod as u64, 0], || format!("p{pod} becomes the only voter"));
        let id = self.fresh_ids(pod).node;
        let uuid = make_only_voter(&mut wal, id, &self.places[pod].name, WallTime(EPOCH + self.now));
        let uuid = uuid.map_err(|error| broken(pod, error))?;
        drop(wal);
        self.scenario.numbers.on_recovered(uuid);
        let (_, recovered) = self.open_store(pod)?;
        self.checkers.on_recovered(pod, &recovered)?;
        Ok(uuid)
    }

    /// Waits until only the cluster `winner` runs. Each node of another one must stop or join it. The operator then
    /// follows the advice of the stopped nodes, but only if they are among `with_data`.
    pub(super) fn clear_away(&mut self, pods: &[usize], winner: ClusterUuid, with_data: &[usize]) -> Verdict {
        let has_stopped =
            |fleet: &Fleet, pod| fleet.status(pod).is_some_and(|status| matches!(status.stage, Stage::Stopped { .. }));
        self.wait("one cluster never becomes two", 45 * SECOND, |fleet| {
            let mut others = pods.iter().filter(|&&pod| fleet.uuid(pod) != Some(winner) && !has_stopped(fleet, pod));
            others.next().map(|pod| format!("p{pod} goes on beside the cluster {winner}"))
        })?;
        for &pod in with_data {
            if has_stopped(self, pod) {
                self.wipe(pod)?;
                self.start(&[pod], 5 * SECOND);
            }
        }
        Ok(())
    }

    pub(super) fn change(&mut self, pod: usize, change: Change) {
        self.tell(pod, Input::Change { request: RequestId(0), change });
    }

    pub(super) fn tell_all(&mut self, pods: &[usize], input: fn() -> Input) {
        for &pod in pods {
            self.tell(pod, input());
        }
    }

    /// Stops the pods in order, at the same time. An HTTP server first lets its node hand the leadership over.
    pub(crate) fn stop(&mut self, pods: &[usize]) -> Verdict {
        if self.rng.chance(1, 2) {
            self.tell_all(pods, || Input::HandOver { request: RequestId(0) });
            self.pause(SECOND / 100)?;
        }
        self.tell_all(pods, || Input::Shutdown);
        self.wait("a node stops", STOP_MAX, |fleet| {
            pods.iter().find(|&&pod| fleet.node(pod).is_some()).map(|pod| format!("p{pod} still runs"))
        })
    }
}

fn broken(pod: usize, error: impl std::fmt::Display) -> Violation {
    Violation::of("storage works", format!("p{pod}: {error}"))
}
