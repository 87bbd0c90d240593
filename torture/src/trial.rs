//! One run: the upgrade from the last release, the rounds of faults, a restore among them, and the verdict.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::Duration;

use fastrand::Rng;
use torture_node::{Entry, Way, is_control, now, record};

use crate::cluster::Cluster;
use crate::faults::Fault;
use crate::history::{History, note};
use crate::hosts::node::{BACKUPS, program, slimcluster};
use crate::plan::{Plan, Round};
use crate::{NODES, Result, checks, clients};

const ALL_WAYS: &[Way] = &[Way::Database, Way::DriverOnDatabase, Way::DriverOnFile];
/// A state machine that appears earlier counts as part of the founders' program, and not as a deployment.
const FOUNDING: Duration = Duration::from_secs(12);

struct Trial {
    cluster: Cluster,
    history: History,
    rng: Rng,
    /// The ways to SQL that the clients use at present.
    ways: &'static [Way],
}

pub fn run(seed: u64, release: PathBuf, founder: Option<&Path>) -> Result<()> {
    note(format!("seed {seed}"));
    let plan = if is_control() { Plan::control() } else { Plan::of(seed) };
    let mut trial =
        Trial { cluster: Cluster::new()?, history: History::open()?, rng: Rng::with_seed(!seed), ways: &[] };
    let completed = trial.follow(&plan, &release, founder);
    let killed = trial.cluster.kill_all();
    let judged = checks::judge(trial.history.read()?, completed.is_ok());
    completed.and(killed).and(judged).and(trial.cluster.nodes.iter().try_for_each(|node| node.check_log()))
}

impl Trial {
    fn follow(&mut self, plan: &Plan, release: &Path, founder: Option<&Path>) -> Result<()> {
        for node in &mut self.cluster.nodes {
            if plan.begins_with_release {
                node.program = founder.unwrap_or(release).to_owned();
            }
            node.start()?;
        }
        if plan.begins_with_release {
            if founder.is_some() {
                self.under_load(&[Way::Database], |trial| {
                    sleep(FOUNDING);
                    (0..NODES).try_for_each(|number| trial.deploy(number, release))
                })?;
            }
            let ways = if founder.is_some() { &[Way::Database] } else { ALL_WAYS };
            self.under_load(ways, |trial| trial.upgrade(release))?;
        }
        let backup_began = self.under_load(ALL_WAYS, |trial| {
            plan.before_restore.iter().try_for_each(|round| trial.strike(round))?;
            let began = trial.back_up()?;
            trial.cluster.kill_all()?;
            Ok(began)
        })?;
        self.restore(backup_began)?;
        self.under_load(ALL_WAYS, |trial| plan.after_restore.iter().try_for_each(|round| trial.strike(round)))?;
        note("the last reads".to_owned());
        self.cluster.wait_until(|_| clients::read_everything())?;
        self.cluster.await_health().map(drop)
    }

    fn under_load<T>(&mut self, ways: &'static [Way], work: impl FnOnce(&mut Trial) -> Result<T>) -> Result<T> {
        self.cluster.await_health()?;
        self.ways = ways;
        clients::run_during(ways, self.rng.fork(), || {
            // The clients of a node that stands still would wait for their answers.
            self.await_service(&[]).and_then(|()| work(self)).inspect_err(|_| drop(self.cluster.kill_all()))
        })
    }

    /// Goes to this build, back to the release, and forward again. A fault strikes each mixed cluster.
    fn upgrade(&mut self, release: &Path) -> Result<()> {
        sleep(FOUNDING);
        let current = program("torture-drivers")?;
        for (build, fault) in [(&*current, Fault::Kill), (release, Fault::Pause), (&*current, Fault::Deaf)] {
            note(format!("all nodes change to {}", if build == release { "the release" } else { "this build" }));
            let struck_at = self.rng.usize(..NODES - 1);
            for number in 0..NODES {
                self.deploy(number, build)?;
                if number == struck_at {
                    let round = Round::of(&[fault], &mut self.rng);
                    self.strike(&round)?;
                }
            }
        }
        Ok(())
    }

    fn deploy(&mut self, number: usize, build: &Path) -> Result<()> {
        let node = &mut self.cluster.nodes[number];
        node.stop()?;
        node.program = build.to_owned();
        node.start()?;
        self.cluster.await_health().map(drop)
    }

    fn strike(&mut self, round: &Round) -> Result<()> {
        let leader = self.cluster.await_health()?;
        let faults: Vec<_> =
            round.faults.iter().map(|&(fault, distance)| (fault, (leader + distance) % NODES)).collect();
        let victims: Vec<usize> = faults.iter().map(|&(_, victim)| victim).collect();
        let bystander = (0..NODES).find(|node| !victims.contains(node)).unwrap_or(leader);
        note(format!("{faults:?} for {:.1?}, with the leader {leader}", round.time));
        let mut refused = Vec::new();
        for &(fault, victim) in &faults {
            match fault.begin(&mut self.cluster, victim, bystander, &mut self.rng)? {
                true => {}
                false if faults.len() == 1 => return Err(format!("a healthy cluster has refused {fault:?}").into()),
                false => refused.push(Round::of(&[fault], &mut Rng::with_seed(victim as u64))),
            }
        }
        sleep(round.time);
        if round.awaits_service {
            self.await_service(&victims)?;
        }
        note("the faults end".to_owned());
        faults.iter().try_for_each(|&(fault, victim)| fault.end(&mut self.cluster, victim))?;
        if faults.iter().any(|(fault, _)| matches!(fault, Fault::ThreeVoters | Fault::Remove)) {
            self.cluster.wait_until(|cluster| cluster.change(bystander, &format!("voters?target={NODES}")))?;
        }
        self.await_service(&[])?;
        self.cluster.await_health()?;
        refused.iter().try_for_each(|alone| self.strike(alone))
    }

    /// Returns a time before the beginning of the newest backup.
    fn back_up(&mut self) -> Result<Duration> {
        note("a backup under load".to_owned());
        let began = now();
        let names =
            || Path::new(BACKUPS).join("backups").read_dir().into_iter().flatten().flatten().map(|it| it.path());
        let older: BTreeSet<PathBuf> = names().collect();
        self.cluster.wait_until(|cluster| {
            cluster.change(0, "run?name=slimcluster/backup")?;
            // The first one may have begun earlier, and the last one may be half written.
            let count = names().filter(|name| !older.contains(name)).count();
            if count >= 3 { Ok(began) } else { Err("no backup is made".into()) }
        })
    }

    fn restore(&mut self, backup_began: Duration) -> Result<()> {
        note("all disks are wiped, and the backup is restored".to_owned());
        record(&Entry::Restored { backup_began, at: now() });
        self.cluster.nodes.iter().try_for_each(|node| node.disk.wipe())?;
        slimcluster(&["restore", "--force", BACKUPS, &self.cluster.nodes[self.rng.usize(..NODES)].disk.data()])?;
        self.cluster.nodes.iter_mut().try_for_each(|node| node.start())
    }

    /// A history without work has no anomaly either. So every service must succeed anew, on each node but the victims.
    fn await_service(&mut self, victims: &[usize]) -> Result<()> {
        let position = self.history.read()?.len();
        self.cluster.wait_until(|cluster| {
            let excused = [victims, &cluster.cut_from_leader()].concat();
            checks::progress(&self.history.read()?[position..], self.ways, &excused)
        })
    }
}
