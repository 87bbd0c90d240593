//! One fault at one moment, and the classes of faults. Each fault has its own random generator, which decides what it
//! hits and how hard. So a fault can be removed from a plan without changing the others.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Declares the classes of faults.
macro_rules! fault_classes {
    ($($(#[doc = $doc:literal])* $class:ident = $name:literal, $low:literal..$high:literal;)*) => {
        /// A kind of fault that begins at a moment. The constant faults of network and disks have no class.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum FaultClass {
            $($(#[doc = $doc])* $class,)*
        }

        impl FaultClass {
            /// Every class with its name and the range of the mean time between two faults, in milliseconds.
            pub const ALL: &'static [(FaultClass, &'static str, u64, u64)] =
                &[$((FaultClass::$class, $name, $low, $high),)*];
        }
    };
}

fault_classes! {
    /// Two groups of nodes cannot talk to each other.
    Partition = "partition", 2_000..20_000;
    /// One direction is cut, the other works.
    OneWay = "one-way", 2_000..20_000;
    /// Some pairs of nodes cannot talk to each other.
    Partial = "partial", 2_000..20_000;
    /// The leader is cut off from all other nodes or all but one. It keeps running, perhaps with a slow disk.
    LeaderAlone = "leader-alone", 4_000..20_000;
    /// Two nodes lose and regain contact several times a second.
    Flapping = "flapping", 4_000..30_000;
    /// A connection ends, for one side or both.
    LinkBreak = "link-break", 200..5_000;
    /// Every packet takes long.
    Clog = "clog", 2_000..20_000;
    /// A process ends. Everything that it wrote stays, synced or not.
    ProcessCrash = "process-crash", 1_500..15_000;
    /// A machine loses power. Data that was not synced may be lost.
    PowerLoss = "power-loss", 1_500..15_000;
    /// A process ends with unsynced data and starts again. Soon after, the machine loses power.
    ChainedCrash = "chained-crash", 2_000..15_000;
    /// All machines lose power at the same time.
    Blackout = "blackout", 6_000..30_000;
    /// A process stands still while its disk continues.
    Pause = "pause", 2_000..20_000;
    SlowNode = "slow-node", 2_000..20_000;
    /// A disk is slow for a while, or completes no write.
    SlowDisk = "slow-disk", 2_000..20_000;
    SyncFailure = "sync-failure", 3_000..20_000;
    /// A process stops cleanly, on request, and starts again.
    Stop = "stop", 3_000..20_000;
    /// A process dies several times in a row, during recovery or soon after.
    CrashLoop = "crash-loop", 5_000..30_000;
    SlowApply = "slow-apply", 2_000..20_000;
    /// A monotonic clock jumps forward, either after a suspend or while the machine works.
    ClockJump = "clock-jump", 2_000..20_000;
    /// A monotonic clock freezes for a while, and sometimes the whole machine with it.
    ClockFreeze = "clock-freeze", 2_000..20_000;
    /// A wall clock is set forward or back, by up to years.
    WallJump = "wall-jump", 1_000..20_000;
    /// The state machine panics on one command, on every replica, until the operator installs a better build.
    PoisonCommand = "poison-command", 10_000..40_000;
    /// The state machine of one replica panics. The process is restarted later.
    LonePanic = "lone-panic", 4_000..30_000;
    /// The operator deploys the new build of the state machine on one node, or goes back to the old one.
    Deploy = "deploy", 1_000..10_000;
    /// By mistake, the operator starts a process with the id of another cluster.
    WrongClusterId = "wrong-cluster-id", 4_000..30_000;
    /// A disk has little or no free space for a while.
    DiskFull = "disk-full", 4_000..20_000;
    /// A process cannot open files, for a while or a few times.
    NoDescriptor = "no-descriptor", 2_000..20_000;
    BitRot = "bit-rot", 2_000..30_000;
    BadSector = "bad-sector", 4_000..30_000;
    /// A disk reports a write as done, but has kept the old data.
    PhantomWrite = "phantom-write", 4_000..30_000;
    /// A disk writes to the wrong place.
    MisdirectedWrite = "misdirected-write", 4_000..30_000;
    /// The operator replaces the disk of a voter by an empty one.
    WipedDisk = "wiped-disk", 6_000..40_000;
    /// The operator changes the number of voters.
    Resize = "resize", 3_000..20_000;
    /// The operator removes a node, which may run or not.
    Remove = "remove", 3_000..20_000;
    /// Between some nodes, packets above a certain size are lost.
    MtuHole = "mtu-hole", 2_000..20_000;
    /// A connection ends in the middle of a long message.
    CutMessage = "cut-message", 500..5_000;
    /// A process reads slowly from its connections.
    SlowReader = "slow-reader", 2_000..20_000;
    /// An attacker without keys sends invalid datagrams.
    Garbage = "garbage", 2_000..20_000;
    /// The attacker sends old datagrams again, from their sender's address or from others.
    ReplayedGossip = "replayed-gossip", 2_000..20_000;
    /// The attacker connects to nodes without proving that it belongs to the cluster.
    HostileLinks = "hostile-links", 2_000..20_000;
    /// The attacker sends endless questions under an address that is not its own.
    Flood = "flood", 8_000..40_000;
    /// The attacker lies in the name of members, about everything that a member could say.
    Lies = "lies", 2_000..20_000;
    /// The operator takes the next step of a key change on one node.
    NewKey = "new-key", 1_000..10_000;
    /// A second cluster joins the network, or one of its nodes restarts, perhaps at the address of one of our nodes.
    Strangers = "strangers", 2_000..12_000;
    /// The operator asks a node to give up the leadership.
    HandOver = "hand-over", 2_000..20_000;
    /// The operator asks any node to make any node the leader.
    Transfer = "transfer", 1_000..10_000;
    /// The operator copies a disk. Later, the same node or another one starts from the copy.
    OldCopy = "old-copy", 3_000..20_000;
    /// Each step of a machine on disk takes seconds.
    SlowReplica = "slow-replica", 4_000..30_000;
    /// The operator deletes the files of a machine on disk, but not the log.
    LostState = "lost-state", 3_000..20_000;
    /// A file of a machine on disk gets a wrong bit or an unreadable sector.
    DamagedState = "damaged-state", 3_000..20_000;
}

impl FaultClass {
    pub fn name(self) -> &'static str {
        FaultClass::ALL[self as usize].1
    }

    /// Whether the fault may permanently destroy data on a disk.
    pub fn destroys(self) -> bool {
        use FaultClass::{BadSector, BitRot, MisdirectedWrite, OldCopy, PhantomWrite, WipedDisk};
        matches!(self, BitRot | BadSector | PhantomWrite | MisdirectedWrite | WipedDisk | OldCopy)
    }

    pub fn needs_disk_machine(self) -> bool {
        matches!(self, FaultClass::SlowReplica | FaultClass::LostState | FaultClass::DamagedState)
    }

    pub fn is_hostile(self) -> bool {
        use FaultClass::{Flood, Garbage, HostileLinks, Lies, ReplayedGossip};
        matches!(self, Garbage | ReplayedGossip | HostileLinks | Flood | Lies)
    }
}

impl fmt::Display for FaultClass {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for FaultClass {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let named = FaultClass::ALL.iter().find(|(_, name, ..)| *name == text);
        named.map(|(class, ..)| *class).ok_or_else(|| format!("there is no fault class named {text:?}"))
    }
}

/// One fault at one moment. The text form is `12.345678 power-loss 1f2e`: seconds, class, and seed of the generator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OneFault {
    /// In virtual microseconds.
    pub at: u64,
    pub class: FaultClass,
    /// Seeds the generator that decides what the fault hits and how hard.
    pub rng_seed: u64,
}

impl fmt::Display for OneFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let OneFault { at, class, rng_seed } = self;
        write!(f, "{}.{:06} {class} {rng_seed:x}", at / 1_000_000, at % 1_000_000)
    }
}

impl FromStr for OneFault {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let wrong = || format!("a fault is `SECONDS.MICROSECONDS CLASS HEX`, not {text:?}");
        let words: Vec<&str> = text.split_whitespace().collect();
        let [at, class, rng_seed] = words[..] else { return Err(wrong()) };
        let (seconds, micros) = at.split_once('.').filter(|(_, micros)| micros.len() == 6).ok_or_else(wrong)?;
        let (seconds, micros): (u64, u64) =
            (seconds.parse().map_err(|_| wrong())?, micros.parse().map_err(|_| wrong())?);
        let at = seconds.checked_mul(1_000_000).and_then(|at| at.checked_add(micros)).ok_or_else(wrong)?;
        let rng_seed = u64::from_str_radix(rng_seed, 16).map_err(|_| wrong())?;
        Ok(OneFault { at, class: class.parse()?, rng_seed })
    }
}

impl Serialize for OneFault {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for OneFault {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_class_has_one_name_and_a_fault_reads_back() {
        for (class, name, ..) in FaultClass::ALL {
            assert_eq!(class.to_string().parse(), Ok(*class), "{name}");
            let fault = OneFault { at: 12_000_345, class: *class, rng_seed: 0xabc };
            assert_eq!(fault.to_string(), format!("12.000345 {name} abc"));
            assert_eq!(fault.to_string().parse(), Ok(fault));
        }
    }

    #[test]
    fn invalid_faults_are_rejected() {
        for text in ["", "12 power-loss 1", "12.5 power-loss 1", "12.000000 thunder 1", "1.000000 stop xyz"] {
            assert!(text.parse::<OneFault>().is_err(), "{text}");
        }
    }
}
