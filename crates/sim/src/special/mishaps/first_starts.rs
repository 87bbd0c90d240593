//! The scripts in which empty nodes cannot tell yet whether their cluster exists (rule 62).

use slimcluster_core::Durability;

use crate::checkers::{Verdict, Violation};
use crate::cluster::clock::SECOND;
use crate::special::fleet::{Fleet, Pod};

impl Fleet {
    /// An autoscaler replaces hosts that are only cut off.
    pub(super) fn silent_seeds(&mut self, nodes: usize) -> Verdict {
        let durability = if self.rng.chance(1, 2) { Durability::Ephemeral } else { Durability::Fsync };
        let pods = self.add(2 * nodes, nodes, durability, &Pod { seeds: (0..2 * nodes).collect(), ..Pod::default() });
        let (old, new) = pods.split_at(nodes);
        self.start(old, 2 * SECOND);
        self.serve(old, &[])?;
        let kept = self.appends(old[0]);
        self.partition(old, &pods);
        self.start(new, 5 * SECOND);
        self.pause(60 * SECOND)?;
        self.had_one_cluster()?;
        // The seeds now answer, and a dial may reach them before gossip does.
        self.network.heal(self.now);
        self.serve(&pods, &kept)?;
        self.had_one_cluster()
    }

    pub(super) fn lost_learner(&mut self, nodes: usize) -> Verdict {
        let pods = self.found(nodes, 1, Durability::Ephemeral)?;
        self.places.iter_mut().for_each(|place| place.notes.follows_pods = false);
        let voters = self.voters(&pods);
        self.partition(&voters, &pods);
        for pod in pods {
            self.crash(pod, false)?;
        }
        let lost = self.scenario.numbers.highest("token");
        self.start(&voters, 5 * SECOND);
        self.serve(&voters, &[])?;
        match self.app(voters[0]).map(|app| app.recovery_base) {
            Some(base) if base >= lost => Ok(()),
            base => Err(Violation::of("no number repeats", format!("the tokens begin at {base:?}, after {lost}"))),
        }
    }

    /// As with `slimcluster-backup`, a node only joins until it has listed its target, and then restarts as a founder.
    pub(super) fn late_target(&mut self, nodes: usize) -> Verdict {
        let surplus = self.rng.below(nodes as u64 + 1) as usize;
        let pods = self.add_seeds(nodes, surplus, Durability::Fsync);
        self.places.iter_mut().for_each(|place| place.settings.node_count = 0);
        self.start(&pods, SECOND);
        self.run_for(2 * SECOND)?;
        for (listed, pod) in self.shuffled(&pods).into_iter().enumerate() {
            self.pause(10 * SECOND)?;
            if listed < nodes && !self.scenario.acknowledged.is_empty() {
                return Err(Violation::of(
                    "empty nodes wait for their target",
                    format!("only {listed} have listed it"),
                ));
            }
            if !self.has_entries(pod) {
                self.crash(pod, false)?;
                self.places[pod].settings.node_count = nodes;
                self.start(&[pod], SECOND / 10);
            }
        }
        self.serve(&pods, &[])?;
        self.had_one_cluster()
    }
}
