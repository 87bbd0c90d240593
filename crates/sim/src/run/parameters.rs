//! The parameters of a world, drawn from its seed. Every fault class is on or off. Rates are drawn log-uniformly.
//!
//! If all faults occurred in every world, the strong ones would hide the weak ones. So each seed gets a different
//! subset. The literature calls this swarm testing.

use std::str::FromStr;

use serde::{Deserialize, Serialize};
use slimcluster_core::base::random::Random;
use slimcluster_core::io::RequestId;
use slimcluster_core::node::ProposalOptions;
use slimcluster_core::wire::Codec;

use super::knobs::knobs;
use crate::cluster::clock::SECOND;
use crate::cluster::disk::DiskFaults;
use crate::cluster::network::NetworkFaults;
use crate::faults::breakage::Breakage;
use crate::faults::budget::Budget;
use crate::faults::one_fault::FaultClass;
use crate::load::pages::PageParameters;
use crate::special::gossip::act::Act;
use crate::special::mishaps::mishap::Mishap;
use crate::special::operator::draw::draw_steps;
use crate::special::operator::step::Step;

const MILLION: u64 = 1_000_000;
const YEAR: u64 = 365 * 24 * 3_600 * SECOND;

/// More voters show nothing new, and the bound keeps addresses and bit sets simple.
pub const NODES_MAX: usize = 9;

/// More members show nothing new, and the cost grows with the square of their number.
const MEMBERS_MAX: usize = 40;
const ACTS_MAX: usize = 100;

/// The id of the cluster under test.
pub const CLUSTER_ID: &str = "sim";
/// This is no limit in practice, because no simulated log grows to 1 GiB.
pub(crate) const LOG_BYTES_MAX: u64 = 1 << 30;

/// A family of worlds. Most seeds are general. The others find bugs that a mixture of all faults would hide.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Profile {
    /// Any faults, under load.
    General,
    /// Faults occur while the cluster forms, and nodes soon give up an attempt to form it.
    Formation,
    /// The disks of a minority of the nodes lose data.
    Damage,
    /// The disks of a quorum lose data. The cluster may stop but must be safe.
    Ruin,
    /// Processes often crash and restart quickly, on a slow network. So messages to a dead process reach its successor.
    Churn,
    /// SWIM alone, with one disturbance after the other or many at the same time.
    Gossip,
    /// One mishap of operation, such as lost disks, and the way back from it.
    Mishaps,
    /// A world with faults under load, whose machine on disk is the page store.
    Pages,
    /// Disks, links or processors stay slow, or links fall silent.
    Slow,
    /// A platform replaces and scales nodes under new names, and its DNS is late, stale or partial.
    Platform,
    /// A random operator stops, starts, drains, scales, replaces and chooses nodes.
    Operator,
}

impl Profile {
    /// Every profile with its name and its weight in percent.
    pub const ALL: &'static [(Profile, &'static str, u64)] = &[
        (Profile::General, "general", 62),
        (Profile::Platform, "platform", 2),
        (Profile::Slow, "slow", 2),
        (Profile::Formation, "formation", 8),
        (Profile::Damage, "damage", 10),
        (Profile::Ruin, "ruin", 4),
        (Profile::Churn, "churn", 4),
        // These two, `Platform` and `Slow` have no phase of faults under load. With a larger share, a run would miss
        // the medians of rule 43.
        (Profile::Gossip, "gossip", 4),
        (Profile::Mishaps, "mishaps", 4),
        // `Plan::draw` gives the page store to worlds that were drawn with other profiles.
        (Profile::Pages, "pages", 0),
        // These worlds have no phase of faults under load either. The gate selects them with `--profile`.
        (Profile::Operator, "operator", 0),
    ];

    pub fn draw(rng: &mut Random) -> Self {
        let mut drawn = rng.below(Profile::ALL.iter().map(|(.., weight)| weight).sum());
        for (profile, _, weight) in Profile::ALL {
            if drawn < *weight {
                return *profile;
            }
            drawn -= weight;
        }
        Profile::General
    }

    pub fn name(self) -> &'static str {
        let named = Profile::ALL.iter().find(|(profile, ..)| *profile == self);
        named.map_or("unnamed", |(_, name, _)| name)
    }
}

impl FromStr for Profile {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let named = Profile::ALL.iter().find(|(_, name, _)| *name == text);
        named.map(|(profile, ..)| *profile).ok_or_else(|| {
            let names: Vec<_> = Profile::ALL.iter().map(|(_, name, _)| *name).collect();
            format!("there is no profile named {text:?}, only {}", names.join(", "))
        })
    }
}

knobs! {
    /// The parameters of a world. Times are virtual microseconds, probabilities are parts per million. The calm world
    /// has three nodes, no faults and low latencies.
    Parameters, CALM = {
        nodes: usize = 3,
        /// The last of the nodes. They do not found the cluster, but join it.
        joiners: usize = 0,
        /// Another node takes the place of a voter that is silent for this time.
        replace_after: u64 = 20 * SECOND,
        /// A node that stops comes back with its data, and says so.
        returns: bool = true,
        /// The length of the phase of faults.
        faults_for: u64 = 45 * SECOND,
        /// The codec of each node's frames. Nodes without an entry use protobuf.
        #[serde(with = "codec_names")]
        codecs: Vec<Codec> = Vec::new(),
        /// When each node starts for the first time. Nodes without an entry start immediately.
        starts: Vec<u64> = Vec::new(),
        /// Faults wait until all nodes know that the cluster is formed.
        forms_first: bool = false,
        /// The constant faults of the network during the phase of faults.
        network: NetworkFaults = NetworkFaults::HEALTHY,
        /// The constant faults of the disks during the phase of faults.
        disk: DiskFaults = DiskFaults { short: 0, interrupted: 0, sync_failure: 0, write_back: 0 },
        segment_bytes: u64 = 64 * 1024,
        /// The part of the log that recovery keeps in memory.
        tail_bytes_max: usize = 64 * 1024,
        /// Recent runs (blocks of entries) that a node keeps in memory.
        cache_bytes_max: usize = 256 * 1024,
        message_bytes_max: usize = 64 * 1024,
        /// Runs that were handed to apply, until they are applied and durable.
        apply_bytes_max: usize = 64 * 1024,
        /// Proposals of a leader, until they are committed and durable.
        uncommitted_bytes_max: usize = 64 << 20,
        /// Unanswered messages with entries, per peer of a leader.
        inflight_messages_max: usize = 64,
        /// Reads that wait for a confirmation round of the leader.
        reads_max: usize = 1 << 16,
        command_bytes_max: usize = 1_310_720,
        /// Commands of a node that have no outcome yet.
        pending_bytes_max: usize = 64 << 20,
        /// Commands of a node that were sent to the leader and are not answered yet.
        forwarded_bytes_max: usize = 4 << 20,
        /// Entries in unanswered messages, per peer of a leader.
        inflight_bytes_max: usize = 8 << 20,
        /// Input that waits for an event loop. Beyond this limit the process stops reading its sockets.
        inbox_bytes_max: usize = 16 << 20,
        /// The size limit of a log during the faults. Afterwards the operator raises it.
        log_bytes_max: u64 = LOG_BYTES_MAX,
        /// The minimum duration of a disk write, and the range above it.
        write_latency: (u64, u64) = (200, 200),
        /// The minimum duration of a step of the event loop.
        step: u64 = 10,
        /// The minimum duration of an apply slice, and the range above it.
        apply_latency: (u64, u64) = (10, 10),
        clients: usize = 4,
        keys: u64 = 1,
        /// The mean pause of a client between two operations.
        think: u64 = 50_000,
        padding: u64 = 0,
        /// The probability that a client's command is longer than a frame.
        long_command: u64 = 0,
        /// The probability that a restarted node has a new address.
        new_address: u64 = 0,
        /// The probability that a start crashes during recovery.
        recovery_crash: u64 = 0,
        /// The nodes know the names of all nodes in advance.
        named: bool = false,
        /// After everything works again, a minute without load shows whether the faults have left anything behind.
        quiet_minute: bool = false,
        /// When the faults end, the operator deploys the new build on all nodes.
        ends_upgraded: bool = false,
        /// A node writes a snapshot after this many bytes of log.
        snapshot_after: u64 = LOG_BYTES_MAX,
        /// The failure detector uses its short intervals.
        quick_swim: bool = false,
        /// The nodes have a key, which the operator may change.
        has_keys: bool = false,
        /// The nodes have no key at first, and get one with the first change.
        begins_plain: bool = false,
        /// The application has tasks that the leader must run.
        has_tasks: bool = false,
        /// The application uses locks.
        has_locks: bool = false,
        /// An application with locks also uses schedules, rate limits and watches.
        has_helpers: bool = false,
        /// Half of the reads use leases. The clocks keep the bound of their drift, but machines still sleep.
        has_leases: bool = false,
        /// The application also has a state machine on disk.
        has_disk_machine: bool = false,
        /// Commands that this machine has not applied yet.
        backlog_bytes_max: usize = 64 << 20,
        /// The size of a piece of its image.
        piece_bytes: usize = 4_096,
        /// The page store, if it is this machine.
        pages: PageParameters = PageParameters::CALM,
        /// There is no failure detector: the members are a fixed list of addresses.
        static_members: bool = false,
        /// The maximum time for which a node stays down.
        down: u64 = SECOND,
        /// The number of nodes whose disks may lose data.
        destroyed_max: usize = 0,
        /// The maximum deviation of the monotonic clocks from the world's speed, in parts per million.
        clock_drift: u64 = 0,
        /// The maximum size of a tick of the monotonic clocks.
        clock_grain: u64 = 1,
        /// The maximum error of the wall clocks.
        wall_apart: u64 = 0,
        /// How nodes break permanently while a majority must go on. At most a minority breaks.
        broken: Vec<Breakage> = Vec::new(),
        /// If a node is missing while the cluster forms, the others give up after this time.
        release: u64 = 30 * SECOND,
        /// The number of members in a world of SWIM alone. 0 means a world with consensus.
        members: usize = 0,
        /// The disturbances in a world of SWIM alone, one after the other.
        acts: Vec<Act> = Vec::new(),
        /// Suspicions last twice as long. This affects only worlds of SWIM alone.
        patient_swim: bool = false,
        /// The members of a world of SWIM alone send messages to each other.
        has_messages: bool = false,
        /// The world consists of this mishap and the way back from it.
        mishap: Option<Mishap> = None,
        /// The nodes whose disks the operator's platform does not keep, by their numbers: 1 is `n1`.
        passing: Vec<usize> = Vec::new(),
        /// The operator's machines are in this many zones, in turn: with three, `n4` is beside `n1`.
        zones: usize = 0,
        /// The machines that do not run at the beginning are all in one further zone.
        has_new_zone: bool = false,
        /// The steps of the random operator.
        steps: Vec<Step> = Vec::new(),
    }
}

impl Parameters {
    pub fn draw(rng: &mut Random, profile: Profile) -> Self {
        match profile {
            Profile::Formation => Parameters::draw_formation(rng),
            Profile::General | Profile::Pages => {
                let parameters = Parameters::draw_general(rng);
                // The operator may change the number of voters only where no disk is destroyed at the same time.
                let destroyed_max = if rng.chance(1, 2) { parameters.destroyed_max } else { 0 };
                Parameters { destroyed_max, ..parameters }
            }
            Profile::Damage => Parameters::draw_general(rng),
            Profile::Ruin => {
                let parameters = Parameters::draw_general(rng);
                // If the founders lost all their disks, they would form a new cluster.
                Parameters { destroyed_max: parameters.founders().saturating_sub(1), ..parameters }
            }
            Profile::Churn => Parameters::draw_churn(rng),
            Profile::Gossip => Parameters::draw_gossip(rng),
            Profile::Mishaps => Parameters::draw_mishap(rng),
            Profile::Operator => Parameters::draw_operator(rng),
            Profile::Platform => Parameters {
                mishap: rng.pick(Mishap::PLATFORM).copied(),
                snapshot_after: 64 << 10,
                ..Parameters::draw_mishap(rng)
            },
            Profile::Slow => Parameters {
                mishap: rng.pick(Mishap::SLOW).copied(),
                // Three zones of one region.
                network: NetworkFaults { latency: 800, jitter: 400, ..NetworkFaults::HEALTHY },
                quick_swim: false,
                snapshot_after: 1 << 20,
                ..Parameters::draw_mishap(rng)
            },
        }
    }

    /// Adds a machine on disk to a third of the worlds with consensus, and to those of a recovery. `rng` is a generator
    /// of its own, so that the rest of a world does not depend on this machine.
    pub fn with_disk_machine(self, rng: &mut Random) -> Self {
        let has_disk_machine = match self.mishap {
            Some(mishap) => mishap == Mishap::Recovery,
            None => self.members == 0 && rng.chance(1, 3),
        };
        if !has_disk_machine {
            return self;
        }
        let backlog_bytes_max = small(rng, 1_024, 16 * 1024, 64 << 20);
        let piece_bytes = log_uniform(rng, 256, 8_192);
        Parameters { has_disk_machine, backlog_bytes_max, piece_bytes: piece_bytes as usize, ..self }
    }

    /// Makes the page store the machine on disk.
    pub fn with_pages(self, rng: &mut Random) -> Self {
        let backlog_bytes_max = small(rng, 16 * 1024, 256 * 1024, 64 << 20);
        let piece_bytes = log_uniform(rng, 2_048, 32_768) as usize;
        let pages = PageParameters::draw(rng);
        Parameters { has_disk_machine: true, backlog_bytes_max, piece_bytes, pages, ..self }
    }

    pub fn has_pages(&self) -> bool {
        self.has_disk_machine && self.pages.connections > 0
    }

    pub fn founders(&self) -> usize {
        self.nodes - self.joiners
    }

    pub fn is_by_lease(&self, request: RequestId) -> bool {
        self.has_leases && request.0.is_multiple_of(2)
    }

    /// Whether a random world may have faults of this class.
    pub fn allows(&self, class: FaultClass) -> bool {
        match class {
            // Without a key, every lie works.
            FaultClass::Lies => self.has_keys && !self.begins_plain,
            FaultClass::NewKey => self.has_keys,
            FaultClass::ClockFreeze => !self.has_leases,
            // The second cluster has no key.
            FaultClass::Strangers => !self.has_keys,
            _ => self.has_disk_machine || !class.needs_disk_machine(),
        }
    }

    /// Returns the reason if the world is impossible.
    pub fn check(&self) -> Result<(), String> {
        let checks = [
            (self.nodes == 0 || self.nodes > NODES_MAX, format!("{} nodes, 1 to {NODES_MAX} can be", self.nodes)),
            (self.joiners >= self.nodes, format!("{} joiners, and nobody founds the cluster", self.joiners)),
            (self.segment_bytes < 4096, format!("segments of {} bytes, 4096 is the least", self.segment_bytes)),
            (self.clients > 1_000, format!("{} clients, 1000 is the most", self.clients)),
            (self.members > MEMBERS_MAX, format!("{} members, {MEMBERS_MAX} is the most", self.members)),
            (self.acts.len() > ACTS_MAX, format!("{} acts, {ACTS_MAX} is the most", self.acts.len())),
            (self.steps.len() > ACTS_MAX, format!("{} steps, {ACTS_MAX} is the most", self.steps.len())),
            (self.piece_bytes == 0 || self.backlog_bytes_max < 4, "no room for a machine on disk".to_owned()),
            (!self.pages.is_possible(), format!("no page store can have {:?}", self.pages)),
            (self.keys == 0, "no registers".to_owned()),
            (self.faults_for > 3_600 * SECOND, format!("faults for {} us, an hour is the most", self.faults_for)),
        ];
        checks.into_iter().find(|(wrong, _)| *wrong).map_or(Ok(()), |(_, text)| Err(text))
    }

    fn draw_formation(rng: &mut Random) -> Self {
        let general = Parameters::draw_general(rng);
        let starts = (0..general.nodes).map(|_| rng.below(3 * SECOND)).collect();
        Parameters { starts, forms_first: false, release: log_uniform(rng, SECOND / 4, 4 * SECOND), ..general }
    }

    fn draw_general(rng: &mut Random) -> Self {
        let founders = match rng.below(20) {
            0 => 1,
            1 => 2,
            2..=12 => 3,
            13 => 4,
            14..=16 => 5,
            17 => 6,
            _ => 7,
        };
        let joiners = if rng.chance(1, 3) { 1 + rng.below(2) as usize } else { 0 };
        let nodes = founders + joiners;
        let codecs = draw_codecs(rng, nodes);
        let forms_first = rng.chance(7, 8);
        let late = rng.chance(1, 4);
        let apart = match (forms_first, late) {
            (_, false) => SECOND,
            // Faults wait for the last start, so starts that are further apart would only take time.
            (true, true) => 4 * SECOND,
            (false, true) => 15 * SECOND,
        };
        let starts = (0..nodes).map(|_| rng.below(apart)).collect();
        let network = draw_network(rng);
        let mut parameters = Parameters {
            nodes,
            joiners,
            replace_after: log_uniform(rng, 2 * SECOND, 20 * SECOND),
            returns: rng.chance(3, 4),
            faults_for: 45 * SECOND,
            codecs,
            starts,
            forms_first,
            network,
            disk: DiskFaults {
                short: on(rng, 1_000, 200_000),
                interrupted: on(rng, 1_000, 100_000),
                sync_failure: 0,
                write_back: on(rng, 10_000, 500_000),
            },
            segment_bytes: (8 * 1024) << rng.below(5),
            tail_bytes_max: log_uniform(rng, 256, 64 * 1024) as usize,
            cache_bytes_max: log_uniform(rng, 1024, 256 * 1024) as usize,
            message_bytes_max: log_uniform(rng, 256, 64 * 1024) as usize,
            // With a smaller bound, a replay would apply one entry at a time. That takes long and shows little.
            apply_bytes_max: log_uniform(rng, 1024, 64 * 1024) as usize,
            uncommitted_bytes_max: small(rng, 4 * 1024, 64 * 1024, 64 << 20),
            inflight_messages_max: small(rng, 1, 8, 64),
            reads_max: small(rng, 2, 16, 1 << 16),
            pending_bytes_max: small(rng, 4 * 1024, 64 * 1024, 64 << 20),
            write_latency: (log_uniform(rng, 50, 3_000), log_uniform(rng, 50, 10_000)),
            step: log_uniform(rng, 1, 200),
            apply_latency: (log_uniform(rng, 1, 500), log_uniform(rng, 1, 3_000)),
            clients: 4 + rng.below(9) as usize,
            keys: 1 + rng.below(4),
            think: log_uniform(rng, 32_000, 110_000),
            padding: on(rng, 16, 2_048),
            // An unreliable stream would mix the frames of two long messages, which no real transport does.
            long_command: if rng.chance(1, 4) && !network.unreliable_streams {
                log_uniform(rng, 2_000, 50_000)
            } else {
                0
            },
            new_address: on(rng, 100_000, MILLION),
            quick_swim: rng.chance(1, 2),
            named: rng.chance(1, 8),
            static_members: rng.chance(1, 8),
            recovery_crash: on(rng, 50_000, 700_000),
            down: log_uniform(rng, 100_000, 5_000_000),
            destroyed_max: Budget::minority(founders),
            clock_drift: on(rng, 10_000, 200_000),
            clock_grain: if rng.chance(1, 4) { log_uniform(rng, 10, 10_000) } else { 1 },
            wall_apart: on(rng, SECOND, 10 * YEAR),
            broken: draw_broken(rng, founders),
            release: if rng.chance(1, 4) { log_uniform(rng, SECOND, 10 * SECOND) } else { 30 * SECOND },
            members: 0,
            acts: Vec::new(),
            patient_swim: false,
            has_messages: false,
            mishap: None,
            command_bytes_max: 64 * 1024,
            forwarded_bytes_max: small(rng, 256, 64 * 1024, 4 << 20),
            inflight_bytes_max: small(rng, 1024, 64 * 1024, 8 << 20),
            inbox_bytes_max: small(rng, 1024, 64 * 1024, 16 << 20),
            quiet_minute: rng.chance(1, 8),
            log_bytes_max: if rng.chance(1, 16) { log_uniform(rng, 64 * 1024, 1 << 20) } else { LOG_BYTES_MAX },
            ends_upgraded: rng.chance(1, 8),
            snapshot_after: if rng.chance(3, 4) { log_uniform(rng, 256, 256 * 1024) } else { LOG_BYTES_MAX },
            // A sealed stream ends with the first frame that is missing.
            has_keys: !network.unreliable_streams && rng.chance(1, 3),
            begins_plain: rng.chance(1, 4),
            has_tasks: rng.chance(1, 2),
            has_locks: rng.chance(1, 2),
            has_helpers: rng.chance(1, 2),
            has_leases: rng.chance(1, 3),
            ..Parameters::CALM
        };
        if parameters.long_command > 0 {
            parameters.command_bytes_max = ProposalOptions::default().command_bytes_max;
        }
        parameters
    }

    fn draw_churn(rng: &mut Random) -> Self {
        let general = Parameters::draw_general(rng);
        let network = NetworkFaults {
            latency: log_uniform(rng, 2_000, 40_000),
            jitter: log_uniform(rng, 1_000, 20_000),
            ..general.network
        };
        Parameters {
            network,
            clients: 8 + rng.below(5) as usize,
            think: log_uniform(rng, 10_000, 30_000),
            down: log_uniform(rng, 1_000, 100_000),
            new_address: 0,
            recovery_crash: 0,
            // With small messages, each entry would take one round trip. That takes too long on this slow network.
            message_bytes_max: 64 * 1024,
            cache_bytes_max: 256 * 1024,
            ..general
        }
    }

    fn draw_gossip(rng: &mut Random) -> Self {
        let members = 1 + log_uniform(rng, 2, MEMBERS_MAX as u64 - 1) as usize;
        let quick_swim = rng.chance(1, 4);
        let loses = !quick_swim && rng.chance(1, 2);
        let acts = 2 + rng.below(4);
        Parameters {
            codecs: draw_codecs(rng, members + 1 + acts as usize),
            network: NetworkFaults {
                latency: log_uniform(rng, 50, 2_000),
                jitter: log_uniform(rng, 50, 5_000),
                loss: if loses { log_uniform(rng, 1_000, 90_000) } else { 0 },
                corrupt: if loses { on(rng, 100, 10_000) } else { 0 },
                duplicate: on(rng, 1_000, 300_000),
                duplicate_latency: log_uniform(rng, 1_000, 60_000_000),
                ..NetworkFaults::HEALTHY
            },
            quick_swim,
            members,
            acts: (0..acts).map(|_| Act::draw(rng)).collect(),
            patient_swim: rng.chance(1, 3),
            // Each pair of members has two links, so large worlds would be slow.
            has_messages: members <= 8,
            ..Parameters::CALM
        }
    }

    fn draw_operator(rng: &mut Random) -> Self {
        let founders = [1, 3, 3, 3, 3, 5][rng.below(6) as usize];
        let joiners = rng.below(4) as usize;
        let nodes = founders + joiners;
        // No disk passes, or those of some later nodes, or any.
        let first_passing = [NODES_MAX, NODES_MAX, founders, founders, 0][rng.below(5) as usize];
        let zones = [0, 0, 2, 2, 2, 3, 3, 4][rng.below(8) as usize];
        let has_new_zone = zones == 2 && rng.chance(3, 4);
        Parameters {
            nodes,
            joiners,
            mishap: Some(Mishap::Operator),
            passing: (first_passing + 1..=NODES_MAX).filter(|_| rng.chance(2, 3)).collect(),
            steps: draw_steps(rng, nodes, has_new_zone),
            zones,
            has_new_zone,
            snapshot_after: 64 << 10,
            ..Parameters::draw_mishap(rng)
        }
    }

    fn draw_mishap(rng: &mut Random) -> Self {
        let nodes = if rng.chance(3, 4) { 3 } else { 5 };
        let latency = log_uniform(rng, 50, 5_000);
        let jitter = log_uniform(rng, 50, 10_000);
        Parameters {
            nodes,
            mishap: rng.pick(Mishap::ALL).copied(),
            codecs: draw_codecs(rng, nodes),
            network: NetworkFaults { latency, jitter, ..NetworkFaults::HEALTHY },
            quick_swim: rng.chance(1, 4),
            snapshot_after: log_uniform(rng, 1024, 16 * 1024),
            ..Parameters::CALM
        }
    }
}

/// Draws the share of fault classes that a world has: a half, a quarter or an eighth. With most classes on, little work
/// would be done between faults, and bugs that need work in progress would not show.
pub fn draw_odds(rng: &mut Random) -> u64 {
    2 << rng.below(3)
}

/// Draws whether a fault class is on. The usual chance is 1 in `odds`. Destructive faults are rarer in general worlds,
/// because a node that they hit takes no further part.
pub fn draw_class(rng: &mut Random, class: FaultClass, profile: Profile, odds: u64) -> bool {
    match profile {
        Profile::Gossip | Profile::Mishaps | Profile::Platform | Profile::Slow | Profile::Operator => false,
        Profile::Churn => class == FaultClass::ProcessCrash || !class.destroys() && rng.chance(1, 8),
        Profile::General if class.destroys() => rng.chance(1, 16),
        // Each of the four kinds of attack is on in a quarter of these worlds.
        _ if class.is_hostile() => rng.chance(1, 4),
        // Only some worlds have such a machine.
        _ if class.needs_disk_machine() => rng.chance(1, 2),
        // A second cluster costs time to simulate.
        _ if class == FaultClass::Strangers => rng.chance(1, 6),
        // This fault stops all replicas for a while. Other faults show little meanwhile.
        _ if class == FaultClass::PoisonCommand => rng.chance(1, 6),
        // These profiles are about destructive faults, so each of these classes is on in half of the worlds.
        Profile::Damage | Profile::Ruin if class.destroys() => rng.chance(1, 2),
        Profile::General | Profile::Formation | Profile::Damage | Profile::Ruin | Profile::Pages => rng.chance(1, odds),
    }
}

mod codec_names {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};
    use slimcluster_core::wire::Codec;

    pub(super) fn serialize<S: Serializer>(codecs: &[Codec], serializer: S) -> Result<S::Ok, S::Error> {
        let name = |codec: &Codec| if *codec == Codec::Json { "json" } else { "protobuf" };
        codecs.iter().map(name).collect::<Vec<_>>().serialize(serializer)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Codec>, D::Error> {
        let codec = |name: String| match name.as_str() {
            "json" => Ok(Codec::Json),
            "protobuf" => Ok(Codec::Protobuf),
            other => Err(serde::de::Error::custom(format!("there is no codec named {other:?}"))),
        };
        Vec::<String>::deserialize(deserializer)?.into_iter().map(codec).collect()
    }
}

/// In some worlds, nodes with different codecs form one cluster.
fn draw_codecs(rng: &mut Random, nodes: usize) -> Vec<Codec> {
    let kind = rng.below(8);
    let codec = |rng: &mut Random| match kind {
        0 => Codec::Json,
        1 if rng.chance(1, 2) => Codec::Json,
        _ => Codec::Protobuf,
    };
    (0..nodes).map(|_| codec(rng)).collect()
}

/// In most worlds, as many nodes break permanently as the cluster can tolerate.
fn draw_broken(rng: &mut Random, nodes: usize) -> Vec<Breakage> {
    let minority = (nodes - 1) / 2;
    let count = if rng.chance(3, 4) { minority } else { rng.below(minority as u64 + 1) as usize };
    let breakage = |rng: &mut Random| {
        // Draw this breakage often: only it shows that a follower in contact with its leader votes for no other node.
        let contact = rng.chance(1, 6).then_some(Breakage::CutFromLeader);
        contact.or_else(|| rng.pick(Breakage::ALL).copied())
    };
    (0..count).filter_map(|_| breakage(rng)).collect()
}

fn draw_network(rng: &mut Random) -> NetworkFaults {
    NetworkFaults {
        latency: log_uniform(rng, 50, 5_000),
        jitter: log_uniform(rng, 50, 10_000),
        tail: on(rng, 1_000, 50_000),
        tail_latency: log_uniform(rng, 10_000, 1_000_000),
        loss: on(rng, 1_000, 500_000),
        duplicate: on(rng, 1_000, 500_000),
        duplicate_latency: log_uniform(rng, 1_000, 8_000_000),
        corrupt: on(rng, 100, 10_000),
        black_hole: on(rng, 10_000, 300_000),
        unreliable_streams: rng.chance(1, 4),
        stall_max: log_uniform(rng, 500_000, 8_000_000),
        silent_accept: on(rng, 10_000, 300_000),
        holes: if rng.chance(1, 4) { log_uniform(rng, 20_000, 400_000) } else { 0 },
        hole_bytes: log_uniform(rng, 256, 4_096),
    }
}

/// A rate that is 0 in half of the worlds.
fn on(rng: &mut Random, low: u64, high: u64) -> u64 {
    let rate = log_uniform(rng, low, high);
    if rng.chance(1, 2) { rate } else { 0 }
}

/// Returns `default`, but in a quarter of the worlds a bound that is small enough to be reached.
fn small(rng: &mut Random, low: u64, high: u64, default: usize) -> usize {
    let small = log_uniform(rng, low, high) as usize;
    if rng.chance(1, 4) { small } else { default }
}

/// Draws every order of magnitude equally often. Uses integers only, because logarithms differ between platforms.
pub fn log_uniform(rng: &mut Random, low: u64, high: u64) -> u64 {
    let doublings = (high / low.max(1)).max(1).ilog2() + 1;
    let floor = low << rng.below(u64::from(doublings));
    (floor + rng.below(floor)).clamp(low, high)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_uniform_stays_in_its_range_and_covers_it() {
        let mut rng = Random::new(1);
        let drawn: Vec<u64> = (0..1000).map(|_| log_uniform(&mut rng, 100, 10_000)).collect();
        assert!(drawn.iter().all(|value| (100..=10_000).contains(value)));
        assert!(drawn.iter().any(|value| *value < 200) && drawn.iter().any(|value| *value > 8_000));
    }

    #[test]
    fn worlds_differ_and_the_same_seed_is_the_same_world() {
        let draw = |rng_seed| format!("{:?}", Parameters::draw(&mut Random::new(rng_seed), Profile::General));
        assert_eq!(draw(7), draw(7));
        assert_ne!(draw(7), draw(8));
    }
}
