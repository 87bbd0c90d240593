//! The scripts of troubles that stop no work by themselves, and so stay hidden until a routine step meets them.

use slimcluster_core::Durability;
use slimcluster_core::io::{Change, ProblemKind, Role};

use crate::checkers::{Verdict, Violation};
use crate::cluster::clock::{MILLISECOND, SECOND};
use crate::run::parameters::log_uniform;
use crate::run::trace::TraceEvent;
use crate::special::fleet::{EPOCH, Fleet};

const YEAR: u64 = 365 * 86_400 * SECOND;

impl Fleet {
    pub(super) fn latent_damage(&mut self, nodes: usize) -> Verdict {
        if self.rng.chance(2, 3) {
            // The log stays whole, so a new node needs all of it.
            self.parameters.snapshot_after = 1 << 20;
        }
        self.parameters.cache_bytes_max = 4 << 10;
        let pods = self.found(nodes, 0, Durability::Fsync)?;
        let order = self.leader_first(&pods);
        let (damaged, replaced) = (order[0], order[1]);
        // Without commands, no usual snapshot deletes the damaged file.
        self.scenario.is_quiet = true;
        self.run_for(SECOND)?;
        let id = self.node(damaged).map(|node| node.id());
        if self.rng.chance(2, 3) {
            // The other voters need the damaged one to let the new node in.
            order[1..=nodes / 2].iter().try_for_each(|&pod| self.crash(pod, false))?;
            self.wipe(replaced)?;
            self.start(&[replaced], 0);
            // The verification of so small a store would otherwise always come before the read for the new node.
            if self.rng.chance(1, 2) {
                self.run_until_admitted(damaged, replaced)?;
            }
        }
        let disk = &self.places[damaged].disk;
        let file = if self.rng.chance(2, 3) { disk.rot(&mut self.rng) } else { disk.break_sector(&mut self.rng) };
        self.trace.event(self.now, TraceEvent::HiddenDamage, [damaged as u64, 0], || {
            format!("p{damaged}: damage hits {file:?}")
        });
        self.run_for(60 * SECOND)?;
        self.wait("old damage costs no vote", 0, |fleet| {
            [damaged, replaced].into_iter().find(|pod| !fleet.is_ready(*pod)).map(|pod| format!("p{pod} is not ready"))
        })?;
        // This start fails if the store is still damaged.
        self.crash(damaged, true)?;
        self.start(&pods, SECOND);
        self.scenario.is_quiet = false;
        self.serve(&pods, &[])?;
        if self.node(damaged).map(|node| node.id()) != id {
            return Err(Violation::of("old damage costs no vote", format!("p{damaged} has a new id")));
        }
        Ok(())
    }

    fn run_until_admitted(&mut self, leader: usize, new: usize) -> Verdict {
        let is_admitted = |fleet: &Self| {
            let id = fleet.node(new)?.id();
            Some(fleet.node(leader)?.raft()?.configuration().nodes().iter().any(|node| node.id == id))
        };
        self.run_until(30 * SECOND, MILLISECOND, |fleet| is_admitted(fleet) == Some(true)).map(drop)
    }

    pub(super) fn wrong_date(&mut self, nodes: usize) -> Verdict {
        let pods = self.found(nodes, 0, Durability::Fsync)?;
        let mut right = self.leader_first(&pods);
        let wrong = right.remove(self.rng.below(2) as usize);
        let error = log_uniform(&mut self.rng, 60 * SECOND, 10 * YEAR);
        let date = if self.rng.chance(1, 2) { EPOCH + error } else { EPOCH - error };
        self.places[wrong].clock.set_date(date);
        if self.rng.chance(1, 2) {
            self.crash(wrong, true)?;
            self.start(&[wrong], 0);
        }
        self.run_for(5 * SECOND)?;
        self.want_tasks(&pods);
        self.expect_reports(&pods, ProblemKind::WrongDate, &[wrong])?;
        self.stays_without_tasks(wrong)?;

        if let Some(id) = self.node(wrong).map(|node| node.id()) {
            self.change(right[0], Change::Lead(id));
            self.stays_without_tasks(wrong)?;
        }
        // Only the wrong node has the last entries of the leader, so Raft must elect it.
        let leader = self.leader_first(&right)[0];
        self.partition(&[leader], &right);
        self.append(leader);
        self.run_for(100 * MILLISECOND)?;
        self.crash(leader, true)?;
        self.network.heal(self.now);
        self.stays_without_tasks(wrong)?;
        if let Some(pod) = pods.iter().find(|&&pod| self.places[pod].notes.worst_date > 10 * SECOND) {
            return Err(Violation::of(
                "the log has the date of the majority",
                format!("p{pod} has written another one"),
            ));
        }

        self.start(&[leader], 0);
        pods.iter().for_each(|&pod| self.places[pod].clock.set_date(EPOCH + pod as u64 * error / 8));
        self.run_for(10 * SECOND)?;
        self.expect_reports(&pods, ProblemKind::DatesDiffer, &pods)?;
        self.time_write("a cluster without a common date works", wrong)?;
        pods.iter().for_each(|&pod| self.places[pod].clock.set_date(EPOCH));
        self.serve(&pods, &[]).map(drop)
    }

    fn expect_reports(&self, pods: &[usize], kind: ProblemKind, expected: &[usize]) -> Verdict {
        let found: Vec<usize> = pods.iter().copied().filter(|&pod| self.problem(pod, kind).is_some()).collect();
        if found != expected {
            return Err(Violation::of(
                "health names a wrong date",
                format!("{found:?} report {kind:?}, not {expected:?}"),
            ));
        }
        Ok(())
    }

    /// For some seconds, the pod runs no leader task. It may win an election, but must have handed over in the end.
    fn stays_without_tasks(&mut self, pod: usize) -> Verdict {
        const GOAL: &str = "a wrong date does not lead";
        for _ in 0..500 {
            self.run_for(10 * MILLISECOND)?;
            if self.places[pod].process.as_ref().is_some_and(|process| process.tenure.is_some()) {
                return Err(Violation::of(GOAL, format!("p{pod} runs the leader tasks")));
            }
        }
        match self.status(pod) {
            Some(status) if status.role == Role::Leader => Err(Violation::of(GOAL, format!("p{pod} still leads"))),
            _ => Ok(()),
        }
    }
}
