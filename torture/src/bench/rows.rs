//! The fault and the measurement of each row.

use std::fmt;
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use clap::ValueEnum;
use slimcluster_harness::{Signal, try_until};

use super::calls::{has_served, longest_gap_millis, summary};
use super::load::{IMPATIENT_CLIENTS, Load, Pace, run_during};
use super::servers::{COPIES, Servers, System};
use super::tables::report;
use crate::Result;
use crate::hosts::{network, syncs};

const ALL: [usize; COPIES] = [0, 1, 2];
const SLOW_SYNC: Duration = Duration::from_millis(300);
const SLOW_ROUND_TRIP: Duration = Duration::from_millis(150);
/// A container that has used its quota stands still for the rest of a period of 100 ms.
const THROTTLE: [(Signal, Duration); 2] =
    [(Signal::STOP, Duration::from_millis(80)), (Signal::CONT, Duration::from_millis(20))];
const WARM_UP: Duration = Duration::from_secs(2);
/// The cluster has this time to adapt to a slow node.
const GRACE: Duration = Duration::from_secs(10);
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// The writes may go on at first, or stop a second time.
const OUTAGE_WATCH_MIN: Duration = Duration::from_secs(5);
const OUTAGE_PAUSE_MAX: Duration = Duration::from_millis(150);
const SERVICE_WAIT_MAX: Duration = Duration::from_secs(40);
const FULL_LOAD_CLIENTS_PER_COPY: u32 = 32;

#[derive(Clone, Copy, ValueEnum)]
pub enum Row {
    /// Each sync of the leader takes 300 ms.
    LeaderDisk,
    /// The same for a follower.
    FollowerDisk,
    /// A round trip to the leader takes 150 ms.
    LeaderLinks,
    /// The same for a follower.
    FollowerLinks,
    /// SIGSTOP holds the leader for 80 ms of every 100 ms, like a used-up quota.
    LeaderProcessor,
    /// The same for a follower.
    FollowerProcessor,
    /// All present TCP connections between the nodes lose their packets. New ones and UDP work.
    ForgottenConnections,
    /// The leader is killed, and its host sends no more packets.
    VanishedLeader,
    /// The leader is killed, and its host closes the connections.
    KilledLeader,
    /// No fault. Each copy has 32 clients, which pause only after a failure.
    FullLoad,
}

pub struct Times {
    /// Each of the two measurements around a slow node takes this time.
    pub window: Duration,
    pub pause_max: Duration,
    pub full_load: Duration,
}

enum Slow {
    Disk,
    Links,
    Processor,
}

enum Loss {
    Connections,
    Host,
    Process,
}

impl Row {
    pub fn measure(self, system: &System, times: Times) -> Result<()> {
        let servers = &mut Servers::start(system)?;
        match self {
            Row::LeaderDisk => slow_node(servers, Slow::Disk, 0, times),
            Row::FollowerDisk => slow_node(servers, Slow::Disk, 1, times),
            Row::LeaderLinks => slow_node(servers, Slow::Links, 0, times),
            Row::FollowerLinks => slow_node(servers, Slow::Links, 1, times),
            Row::LeaderProcessor => slow_node(servers, Slow::Processor, 0, times),
            Row::FollowerProcessor => slow_node(servers, Slow::Processor, 1, times),
            Row::ForgottenConnections => outage(servers, Loss::Connections),
            Row::VanishedLeader => outage(servers, Loss::Host),
            Row::KilledLeader => outage(servers, Loss::Process),
            Row::FullLoad => full_load(servers, times.full_load),
        }
    }
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.to_possible_value().expect("no row is skipped").get_name())
    }
}

fn slow_node(servers: &mut Servers<'_>, part: Slow, distance_from_leader: usize, times: Times) -> Result<()> {
    let window = times.window;
    let mut idle_percent = 0.0;
    let loads = loads(servers, Pace::Moderate(times.pause_max), 1);
    let (victim, before, after, elections) = run_during(&loads, || -> Result<_> {
        warm_up(&loads)?;
        let began = Instant::now();
        idle_percent = idle_percent_during(window)?;
        let leader = servers.await_leader()?;
        let victim = (leader.node + distance_from_leader) % COPIES;
        // The last calls of the first measurement end before the fault.
        await_service(&loads, &ALL, Instant::now())?;
        let end = Instant::now() + GRACE + window;
        scope(|scope| {
            scope.spawn(|| balance(servers, &loads, victim, end));
            part.strike(servers, victim, end)
        })?;
        Ok((victim, began..began + window, end - window..end, servers.await_leader()?.term - leader.term))
    })?;
    for load in &loads {
        let calls = load.calls();
        let old = summary(&calls, &all_but(Some(victim)), &before);
        let new = summary(&calls, &all_but(Some(victim)), &after);
        let figures = [
            ("p99 ms before", old.p99_millis),
            ("after", new.p99_millis),
            ("ratio", if old.p99_millis.is_finite() { new.p99_millis / old.p99_millis } else { f64::NAN }),
            ("per second before", old.per_second),
            ("after", new.per_second),
            ("on the slow copy", summary(&calls, &[victim], &after).per_second),
            ("failed", new.failed),
            ("elections", elections as f64),
            ("idle % before", idle_percent),
        ];
        report(load.name(), &figures);
    }
    servers.check_running(None)
}

/// Busy processors raise the latency before the fault, and so flatter the ratio.
fn idle_percent_during(time: Duration) -> Result<f64> {
    let ticks = || -> Result<Vec<f64>> {
        let text = std::fs::read_to_string("/proc/stat")?;
        text.split_whitespace().skip(1).take(8).map(|word| Ok(word.parse()?)).collect()
    };
    let old = ticks()?;
    sleep(time);
    let spent: Vec<f64> = ticks()?.iter().zip(old).map(|(new, old)| new - old).collect();
    // These fields are `idle` and `iowait`; see proc_stat(5).
    Ok((100.0 * (spent[3] + spent[4]) / spent.iter().sum::<f64>()).round())
}

impl Slow {
    fn strike(self, servers: &Servers<'_>, victim: usize, end: Instant) -> Result<()> {
        match self {
            Slow::Disk => syncs::set_delay(victim, SLOW_SYNC),
            Slow::Links => network::set_round_trip(victim, SLOW_ROUND_TRIP),
            Slow::Processor => {
                while Instant::now() < end {
                    for (signal, time) in THROTTLE {
                        servers.signal(victim, signal)?;
                        sleep(time);
                    }
                }
            }
        }
        Ok(())
    }
}

/// Until `end`, the victim gets requests only while it says that it is ready.
fn balance(servers: &Servers<'_>, loads: &[Load], victim: usize, end: Instant) {
    while Instant::now() < end {
        let is_ready = servers.is_ready(victim);
        loads.iter().for_each(|load| load.set_skipped(victim, !is_ready));
        sleep(PROBE_INTERVAL.min(end.saturating_duration_since(Instant::now())));
    }
}

fn outage(servers: &mut Servers<'_>, loss: Loss) -> Result<()> {
    let mut loads = loads(servers, Pace::Moderate(OUTAGE_PAUSE_MAX), 1);
    loads.insert(0, Load::new(servers.system.workloads()[0], Pace::Impatient, IMPATIENT_CLIENTS));
    let (lost, struck) = run_during(&loads, || -> Result<_> {
        warm_up(&loads)?;
        let lost = loss.strike(servers)?;
        let struck = Instant::now();
        if let Some(node) = lost {
            loads.iter().for_each(|load| load.set_skipped(node, true));
        }
        // The table shows a lasting outage as infinite.
        let _ = await_service(&loads, &all_but(lost), struck + OUTAGE_WATCH_MIN);
        Ok((lost, struck))
    })?;
    for load in &loads {
        let calls = load.calls();
        let gap = |node| match has_served(&calls, node, struck + OUTAGE_WATCH_MIN) {
            true => longest_gap_millis(&calls, node, struck),
            false => f64::INFINITY,
        };
        report(load.name(), &[("ms without writes", all_but(lost).into_iter().map(gap).fold(0.0, f64::max))]);
    }
    servers.check_running(lost)
}

impl Loss {
    /// Returns the node that is gone.
    fn strike(self, servers: &Servers<'_>) -> Result<Option<usize>> {
        let leader = servers.await_leader()?.node;
        match self {
            Loss::Connections => {
                ALL.into_iter().for_each(network::forget_connections);
                return Ok(None);
            }
            // The peers do not see that the kernel closes or refuses their connections.
            Loss::Host => ALL.into_iter().for_each(|peer| network::cut(leader, peer)),
            Loss::Process => {}
        }
        servers.signal(leader, Signal::KILL)?;
        Ok(Some(leader))
    }
}

fn full_load(servers: &mut Servers<'_>, time: Duration) -> Result<()> {
    let loads = loads(servers, Pace::Full, FULL_LOAD_CLIENTS_PER_COPY / servers.system.workloads().len() as u32);
    let term = servers.await_leader()?.term;
    let began = run_during(&loads, || warm_up(&loads).map(|()| Instant::now()).inspect(|_| sleep(time)))?;
    let elections = servers.await_leader()?.term - term;
    for load in &loads {
        let all = summary(&load.calls(), &ALL, &(began..began + time));
        let figures = [
            ("seconds", time.as_secs_f64()),
            ("per second", all.per_second),
            ("p99 ms", all.p99_millis),
            ("failed", all.failed),
            ("elections", elections as f64),
        ];
        report(load.name(), &figures);
    }
    servers.check_running(None)
}

fn loads(servers: &Servers<'_>, pace: Pace, clients_per_copy: u32) -> Vec<Load> {
    servers.system.workloads().iter().map(|workload| Load::new(*workload, pace, clients_per_copy)).collect()
}

fn warm_up(loads: &[Load]) -> Result<()> {
    await_service(loads, &ALL, Instant::now())?;
    let counts = ALL.map(syncs::count);
    await_service(loads, &ALL, Instant::now() + WARM_UP)?;
    match ALL.into_iter().find(|node| syncs::count(*node) == counts[*node]) {
        Some(node) => Err(format!("n{node} writes without fsync or fdatasync, so its disk has no delay").into()),
        None => Ok(()),
    }
}

fn await_service(loads: &[Load], nodes: &[usize], since: Instant) -> Result<()> {
    sleep(since.saturating_duration_since(Instant::now()));
    let is_stuck = |load: &&Load| nodes.iter().any(|node| !has_served(&load.calls(), *node, since));
    let look = || loads.iter().find(is_stuck).map_or(Ok(()), |load| Err(format!("no writes of {}", load.name())));
    Ok(try_until(SERVICE_WAIT_MAX, look)?)
}

fn all_but(victim: Option<usize>) -> Vec<usize> {
    ALL.into_iter().filter(|node| Some(*node) != victim).collect()
}
