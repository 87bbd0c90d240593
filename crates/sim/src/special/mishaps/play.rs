//! The scripts: one function for each mishap.

use std::net::{Ipv4Addr, SocketAddr};

use slimcluster_core::io::{Change, MemberState, ProblemKind, Role};
use slimcluster_core::{ClusterUuid, Durability};

use super::mishap::Mishap;
use crate::checkers::{Verdict, Violation};
use crate::cluster::clock::{FOREVER, SECOND};
use crate::run::simulation::Simulation;
use crate::run::stats::Stats;
use crate::run::trace::Trace;
use crate::special::fleet::{Fleet, Pod};
use crate::special::operator::operate;

impl Simulation for Fleet {
    /// A script is short, so it always runs to its end.
    fn run(&mut self, _: u64) -> Verdict {
        let nodes = self.parameters.nodes;
        let Some(mishap) = self.parameters.mishap else { return Ok(()) };
        match mishap {
            Mishap::Recovery => self.recovery(nodes),
            Mishap::Restore => self.restore_backup(nodes),
            Mishap::WrongSeeds if self.rng.chance(1, 4) => self.stray_program(nodes),
            Mishap::WrongSeeds => self.wrong_seeds(nodes),
            Mishap::CrashesInMemory => self.crashes_in_memory(nodes),
            Mishap::PartitionInMemory => self.partition_in_memory(nodes),
            Mishap::ScaleDown => self.scale_down(nodes),
            Mishap::UnsoundVoter => self.unsound_voter(nodes.max(3)),
            Mishap::Growth => self.growth(nodes.max(3)),
            Mishap::LatentDamage => self.latent_damage(nodes.max(3)),
            Mishap::WrongDate => self.wrong_date(nodes.max(3)),
            Mishap::SlowNode => self.slow_node(nodes.max(3)),
            Mishap::SlowCluster => self.slow_cluster(nodes.max(3)),
            Mishap::SlowLeaders => self.slow_leaders(nodes.max(3)),
            Mishap::SilentLinks => self.silent_links(nodes.max(3)),
            Mishap::Deployments => self.deployments(nodes),
            Mishap::PartialDns => self.partial_dns(),
            Mishap::RebuiltSeeds => self.rebuilt_seeds(),
            Mishap::SilentSeeds if self.rng.chance(1, 3) => self.lost_learner(nodes.max(3)),
            Mishap::SilentSeeds => self.silent_seeds(nodes),
            Mishap::LateTarget => self.late_target(nodes),
            Mishap::SlowEpisodes => self.slow_episodes(),
            Mishap::Operator => operate(self),
        }
    }

    fn trace(&self) -> &Trace {
        &self.trace
    }

    fn stats(&self) -> Stats {
        self.stats_so_far()
    }

    fn describe(&self) -> (String, Vec<String>) {
        (format!("{:?}; {:?}", self.parameters.mishap, self.stats), self.describe_places())
    }
}

impl Fleet {
    /// Starts a cluster of `node_count` voters and `surplus` learners. No node may warn.
    pub(super) fn found(
        &mut self,
        node_count: usize,
        surplus: usize,
        durability: Durability,
    ) -> Result<Vec<usize>, Violation> {
        let pods = self.add_seeds(node_count, surplus, durability);
        if durability != Durability::Ephemeral {
            self.start(&pods[..node_count], 2 * SECOND);
            self.serve(&pods[..node_count], &[])?;
        }
        self.start(&pods, 2 * SECOND);
        self.serve(&pods, &[])?;
        self.pause(5 * SECOND)?;
        self.scenario
            .warnings
            .first()
            .map_or(Ok(pods), |text| Err(Violation::of("a healthy start is silent", text.clone())))
    }

    /// Adds pods that are each other's seeds.
    pub(super) fn add_seeds(&mut self, node_count: usize, surplus: usize, durability: Durability) -> Vec<usize> {
        let seeds = (self.places.len()..).take(node_count + surplus).collect();
        let pod = Pod { seeds, follows_pods: self.rng.chance(1, 2), ..Pod::default() };
        self.add(node_count + surplus, node_count, durability, &pod)
    }

    pub(super) fn shuffled(&mut self, pods: &[usize]) -> Vec<usize> {
        let mut pods = pods.to_vec();
        self.rng.shuffle(&mut pods);
        pods
    }

    pub(crate) fn leader_first(&mut self, pods: &[usize]) -> Vec<usize> {
        let mut pods = self.shuffled(pods);
        pods.sort_by_key(|&pod| self.status(pod).is_none_or(|status| status.role != Role::Leader));
        pods
    }

    fn recovery(&mut self, nodes: usize) -> Verdict {
        let pods = self.found(nodes, 0, Durability::Fsync)?;
        let order = if self.rng.chance(2, 3) { self.leader_first(&pods) } else { self.shuffled(&pods) };
        let survivor = order[0];
        let lost = &order[1..][..(nodes / 2 + 1).min(nodes - 1)];
        let (empty, old): (Vec<usize>, Vec<usize>) = lost.iter().partition(|_| self.rng.chance(2, 3));
        old.iter().try_for_each(|&pod| self.crash(pod, true))?;
        empty.iter().try_for_each(|&pod| self.wipe(pod))?;
        // A survivor that still knows a leader invites the empty nodes.
        let within = if self.rng.chance(2, 3) { SECOND / 10 } else { 10 * SECOND };
        self.start(&empty, within);
        self.pause(20 * SECOND)?;
        let with_data: Vec<usize> =
            pods.iter().copied().filter(|&pod| old.contains(&pod) || self.has_entries(pod)).collect();
        let kept = self.appends(survivor);
        let recovered = self.recover(survivor)?;
        self.start(&[survivor], 5 * SECOND);
        // The old nodes may be a majority, but come later than the recovered one.
        self.run_for(5 * SECOND)?;
        self.start(&old, 10 * SECOND);
        self.clear_away(&pods, recovered, &with_data)?;
        self.serve(&pods, &kept).map(drop)
    }

    fn restore_backup(&mut self, nodes: usize) -> Verdict {
        let pods = self.found(nodes, 0, Durability::Fsync)?;
        let kept = self.appends(0);
        // By then, a snapshot has these appends.
        self.run_for(10 * SECOND)?;
        let backup = self.back_up(0)?;
        pods.iter().try_for_each(|&pod| self.wipe(pod))?;
        if self.rng.chance(1, 3) {
            // The same backup has been restored before.
            self.restore(0, &backup)?;
            self.start(&[0], SECOND);
            self.serve(&[0], &kept)?;
            self.wipe(0)?;
        }
        let order = self.shuffled(&pods);
        let count = 1 + self.rng.below(nodes as u64) as usize;
        let mut winner: Option<ClusterUuid> = None;
        for &pod in &order[..count] {
            self.pause(SECOND)?;
            let restored = self.restore(pod, &backup)?;
            winner = winner.filter(|earlier| earlier.succeeds(restored)).or(Some(restored));
        }
        self.start(&pods, 5 * SECOND);
        if self.rng.chance(1, 2) {
            // A node that leads has no reason to dial the others.
            self.partition(&order[..1], &pods);
            self.run_for(8 * SECOND)?;
            self.network.heal(self.now);
        }
        // An empty node may get the data of a cluster that gives way later.
        let with_data = if count > 1 { &pods[..] } else { &[] };
        winner.into_iter().try_for_each(|winner| self.clear_away(&pods, winner, with_data))?;
        self.serve(&pods, &kept).map(drop)
    }

    fn wrong_seeds(&mut self, nodes: usize) -> Verdict {
        let mut clusters = [self.found(nodes, 0, Durability::Fsync)?, self.found(3, 1, Durability::Fsync)?];
        let kept = clusters.each_ref().map(|pods| self.appends(pods[0]));
        let [ours, theirs] = clusters.each_ref().map(|pods| pods[0]);
        let options = [theirs, ours].map(|pod| (self.places[pod].settings.clone(), self.places[pod].notes.clone()));
        let mistaken = self.shuffled(&clusters[0])[0];
        for options in options {
            self.crash(mistaken, false)?;
            let place = &mut self.places[mistaken];
            (place.settings, place.notes) = options;
            self.start(&[mistaken], SECOND);
            self.run_for(SECOND)?;
            self.pause(5 * SECOND)?;
        }
        // The learner of the namesake crashes. Its cluster goes on calling its address, which a new node of ours gets.
        let crashed = clusters[1].pop().unwrap_or_default();
        self.crash(crashed, false)?;
        clusters[0].extend(self.add_like(2, ours));
        clusters[1].extend(self.add_like(1, theirs));
        let heir = clusters[0][nodes];
        let address = SocketAddr::from((Ipv4Addr::new(10, 3, 0, 1), 7_000));
        self.places[heir].address = std::mem::replace(&mut self.places[crashed].address, address);
        self.start(&clusters.concat(), 3 * SECOND);
        clusters.iter().zip(&kept).try_for_each(|(pods, kept)| self.serve(pods, kept).map(drop))
    }

    fn stray_program(&mut self, nodes: usize) -> Verdict {
        let pods = self.add_seeds(nodes, 0, Durability::Fsync);
        let stray = self.add_like(1, pods[0])[0];
        self.places[stray].notes.runs_another_program = true;
        self.scenario.is_quiet = true;
        self.start(&pods, 2 * SECOND);
        self.wait("a cluster forms", 60 * SECOND, |fleet| {
            pods.iter().find(|&&pod| !fleet.has_entries(pod)).map(|pod| format!("p{pod} has no entries"))
        })?;
        let is_vote_missing = self.rng.chance(1, 2);
        if is_vote_missing {
            self.run_for(3 * SECOND)?;
            self.change(pods[0], Change::KeepVoters(nodes as u32 + 1));
        }
        self.start(&[stray], 15 * SECOND);
        self.run_for(45 * SECOND)?;
        let Some(id) = self.node(stray).map(|node| node.id()) else { return Ok(()) };
        if self.rng.chance(1, 2) {
            self.crash(stray, false)?;
        }
        self.scenario.is_quiet = false;
        self.wait("an odd node stops no other", 20 * SECOND, |fleet| {
            let reports = |pod: usize| {
                fleet.status(pod).is_some_and(|it| it.problems.iter().any(|it| it.kind == ProblemKind::BuildsDiffer))
            };
            let works = |pod: usize| fleet.served(pod) > 0 && reports(pod);
            pods.iter().find(|&&pod| !works(pod)).map(|pod| format!("p{pod} serves or reports nothing"))
        })?;
        self.change(pods[0], Change::KeepVoters(nodes as u32 + 1));
        self.run_for(3 * SECOND)?;
        self.wait("an odd node gets no vote", 0, |fleet| {
            fleet.voters(&[pods[0], stray]).contains(&stray).then(|| format!("p{stray} votes"))
        })?;
        self.crash(stray, false)?;
        self.change(pods[0], Change::Remove(id));
        self.serve(&pods, &[]).map(drop)
    }

    fn crashes_in_memory(&mut self, nodes: usize) -> Verdict {
        let node_count = 1 + self.rng.below(nodes as u64) as usize;
        let surplus = self.rng.below(5) as usize;
        let pods = self.found(node_count, surplus, Durability::Ephemeral)?;
        for round in 1..4 {
            let voters = self.voters(&pods);
            let appends = self.appends(pods[0]);
            let crashed: Vec<usize> = pods.iter().copied().filter(|_| self.rng.chance(1, 2)).collect();
            for &pod in &crashed {
                // The pods of a StatefulSet keep their names. Those of a Deployment do not.
                let moves = self.rng.chance(1, 2);
                let is_renamed = self.rng.chance(1, 2);
                self.crash(pod, moves)?;
                if moves {
                    self.places[pod].address = (Ipv4Addr::new(10, 2, round, pod as u8 + 1), 7_000).into();
                }
                if is_renamed && self.places[pod].notes.follows_pods {
                    self.places[pod].name = format!("p{pod}-{round}");
                }
            }
            self.start(&crashed, 15 * SECOND);
            let has_majority = 2 * voters.iter().filter(|voter| crashed.contains(voter)).count() < voters.len();
            let survivor = self.shuffled(&pods).into_iter().find(|pod| !crashed.contains(pod));
            // A node that expects no other one would form a cluster behind the cut.
            if let Some(survivor) = survivor.filter(|_| node_count > 1 && !has_majority && self.rng.chance(1, 2)) {
                // This node may miss that the others form a new cluster.
                self.partition(&[survivor], &pods);
                self.pause(55 * SECOND)?;
                self.network.heal(self.now);
            }
            self.serve(&pods, if has_majority { &appends } else { &[] })?;
        }
        Ok(())
    }

    fn partition_in_memory(&mut self, nodes: usize) -> Verdict {
        let mut pods = self.found(nodes, 0, Durability::Ephemeral)?;
        let mut seeds = self.shuffled(&pods);
        let kept = self.appends(0);
        let majority = seeds.split_off(nodes / 2);
        // The discovery of the learners never lists the majority. It drops the address of a node that never starts.
        seeds.extend(nodes..=2 * nodes);
        pods.extend(&self.add(nodes + 1, nodes, Durability::Ephemeral, &Pod { seeds, ..Pod::default() })[..nodes]);
        self.start(&pods, SECOND);
        self.serve(&pods, &kept)?;
        self.places[nodes..].iter_mut().for_each(|pod| pod.notes.seeds.retain(|seed| *seed != 2 * nodes));
        self.network.rejects = self.rng.chance(1, 2);
        self.partition(&majority, &pods);
        self.pause(55 * SECOND)?;
        self.network.heal(self.now);
        self.serve(&pods, &kept)?;
        self.had_one_cluster()
    }

    pub(crate) fn had_one_cluster(&self) -> Verdict {
        match self.scenario.acknowledged.len() {
            1 => Ok(()),
            count => {
                Err(Violation::of("one cluster never becomes two", format!("{count} clusters have served writes")))
            }
        }
    }

    fn scale_down(&mut self, nodes: usize) -> Verdict {
        let durability = if self.rng.chance(1, 3) { Durability::Ephemeral } else { Durability::Fsync };
        let pods = self.found(nodes, 0, durability)?;
        let kept = self.appends(0);
        let asked = self.shuffled(&pods)[0];
        if durability == Durability::Fsync {
            let named = self.node(asked).map(|node| Change::Voters(vec![node.id()])).filter(|_| self.rng.chance(1, 2));
            self.change(0, named.unwrap_or(Change::KeepVoters(1)));
            self.wait("the voters change", 10 * SECOND, |fleet| {
                Some(fleet.voters(&pods)).filter(|voters| voters.len() > 1).map(|voters| format!("{voters:?} vote"))
            })?;
            self.pause(SECOND)?;
        }
        if durability == Durability::Fsync && self.rng.chance(1, 3) {
            // The only voter restarts just when all learners have failed.
            let (voter, learners): (Vec<usize>, Vec<usize>) =
                pods.iter().partition(|pod| self.voters(&pods).contains(pod));
            learners.iter().try_for_each(|&pod| self.crash(pod, true))?;
            self.run_for(SECOND / 20)?;
            self.stop(&voter)?;
            self.start(&voter, SECOND);
            return self.serve(&voter, &kept).map(drop);
        }
        let at_once = if self.rng.chance(1, 2) { nodes } else { 1 };
        pods[1..].rchunks(at_once).try_for_each(|stopped| self.stop(stopped))?;
        self.serve(&pods[..1], &kept).map(drop)
    }

    fn growth(&mut self, nodes: usize) -> Verdict {
        let mut pods = self.found(1, 0, Durability::Fsync)?;
        pods.extend(self.add(nodes - 1, nodes, Durability::Fsync, &self.places[0].notes.clone()));
        self.start(&pods, SECOND);
        self.serve(&pods, &[])?;
        let reports = |is_due: bool| {
            move |fleet: &Fleet| {
                let problem = fleet.problem(nodes - 1, ProblemKind::FewVoters);
                (problem.is_some() != is_due).then(|| format!("a new copy reports {problem:?}"))
            }
        };
        self.wait("health is true", SECOND, reports(true))?;
        // The operator may choose fewer voters than the nodes ask for.
        self.change(0, Change::KeepVoters(3));
        self.wait("health is true", 10 * SECOND, reports(false))
    }

    fn unsound_voter(&mut self, nodes: usize) -> Verdict {
        let pods = self.found(nodes, 0, Durability::Fsync)?;
        let mut sound = self.leader_first(&pods);
        let unsound = sound.pop().unwrap_or_default();
        let tolerates = |count: usize, kinds: &'static [ProblemKind]| {
            let sound = sound.clone();
            move |fleet: &Fleet| {
                let mut views = sound.iter().filter_map(|&pod| Some((pod, fleet.status(pod)?)));
                let wrong = views.find(|(_, status)| {
                    let is_named = status.problems.iter().any(|problem| kinds.contains(&problem.kind));
                    status.tolerates != Some(count) || is_named == kinds.is_empty()
                });
                wrong.map(|(pod, status)| format!("p{pod} tolerates {:?}: {:?}", status.tolerates, status.problems))
            }
        };
        let spare = (nodes - 1) / 2;
        self.wait("health is true", SECOND, tolerates(spare, &[]))?;
        if self.rng.chance(1, 2) {
            self.places[unsound].trouble.stuck_disk_until = FOREVER;
        } else {
            sound.iter().for_each(|&pod| self.network.hole(pod, unsound, 1_000, true));
        }
        self.run_for(4 * SECOND)?;
        for _ in 0..200 {
            let kinds = &[ProblemKind::VoterBehind, ProblemKind::VoterSilent];
            self.wait("health is true", 0, tolerates(spare - 1, kinds))?;
            self.run_for(SECOND / 10)?;
        }
        self.cure(unsound);
        self.network.heal(self.now);
        self.serve(&pods, &[])?;
        self.wait("health is true", SECOND, tolerates(spare, &[]))?;

        let Some(id) = self.node(unsound).map(|node| node.id()) else { return Ok(()) };
        self.stop(&[unsound])?;
        self.wait("health is true", 2 * SECOND, tolerates(spare - 1, &[ProblemKind::VoterStopped]))?;
        self.change(sound[0], Change::Remove(id));
        self.wait("a removed node is no member", 30 * SECOND, |fleet| {
            let lists = |pod: &&usize| fleet.members(**pod).iter().any(|m| m.id == id && m.state != MemberState::Left);
            sound.iter().find(lists).map(|pod| format!("p{pod} lists p{unsound}"))
        })
    }
}
