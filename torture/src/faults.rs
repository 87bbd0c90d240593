//! The beginning and the end of each fault.

use std::thread::sleep;
use std::time::Duration;

use fastrand::Rng;
use rustix::process::Signal;

use crate::cluster::Cluster;
use crate::history::note;
use crate::hosts::{network, syncs};
use crate::{NODES, Result};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    Kill,
    /// The node is killed several times while it starts.
    CrashLoop,
    Stop,
    Pause,
    /// No packet reaches the node, but its own ones arrive.
    Deaf,
    /// The opposite.
    Mute,
    /// Some directions between the node and its peers lose all packets.
    Partial,
    SlowLinks,
    /// A firewall drops the packets of the node's present TCP connections, also after the round.
    ForgottenConnections,
    SlowSyncs,
    FullDisk,
    WrongBits,
    /// The disk loses all writes that were not synced.
    PowerLoss,
    Wipe,
    /// Three nodes vote, of which the victim is none.
    ThreeVoters,
    Remove,
    Transfer,
}

use Fault::*;

impl Fault {
    pub const ALL: &[Fault] = &[
        Kill,
        CrashLoop,
        Stop,
        Pause,
        Deaf,
        Mute,
        Partial,
        SlowLinks,
        ForgottenConnections,
        SlowSyncs,
        FullDisk,
        WrongBits,
        PowerLoss,
        Wipe,
        ThreeVoters,
        Remove,
        Transfer,
    ];
    /// These may strike a majority.
    pub const PASSING: &[Fault] =
        &[Kill, Stop, Pause, Deaf, Mute, Partial, SlowLinks, ForgottenConnections, SlowSyncs, FullDisk, PowerLoss];

    /// `bystander` is a node that takes the requests of the operator. Returns false if it has refused one.
    pub fn begin(self, cluster: &mut Cluster, victim: usize, bystander: usize, rng: &mut Rng) -> Result<bool> {
        let node = &mut cluster.nodes[victim];
        let peers = (1..NODES).map(|distance| (victim + distance) % NODES);
        match self {
            Kill => node.kill()?,
            CrashLoop => {
                node.kill()?;
                for _ in 0..4 {
                    node.start()?;
                    sleep(Duration::from_millis(rng.u64(..1_500)));
                    node.kill()?;
                }
            }
            Stop => node.stop()?,
            Pause => node.signal(Signal::STOP)?,
            Deaf => peers.for_each(|peer| network::cut(peer, victim)),
            Mute => peers.for_each(|peer| network::cut(victim, peer)),
            Partial => {
                for (from, to) in peers.flat_map(|peer| [(victim, peer), (peer, victim)]).filter(|_| rng.u8(..3) == 0) {
                    note(format!("n{from} does not reach n{to}"));
                    network::cut(from, to);
                    cluster.cut_links.push((victim, if from == victim { to } else { from }));
                }
            }
            SlowLinks => network::set_round_trip(victim, delay("a round trip", victim, [40, 150, 500], rng)),
            ForgottenConnections => network::forget_connections(victim),
            SlowSyncs => syncs::set_delay(victim, delay("a sync", victim, [40, 300, 2_000], rng)),
            FullDisk => node.disk.fill()?,
            WrongBits => {
                node.may_end = true;
                (0..3).try_for_each(|_| node.disk.flip_bit(rng))?;
            }
            PowerLoss => {
                node.signal(Signal::STOP)?;
                node.disk.cut_power()?;
                node.kill()?;
            }
            Wipe => {
                node.kill()?;
                node.disk.wipe()?;
            }
            ThreeVoters => {
                let names: Vec<String> = peers.take(3).map(|peer| format!("name=n{peer}")).collect();
                return Ok(cluster.try_change(bystander, &format!("voters?{}", names.join("&"))));
            }
            Remove => {
                node.may_end = true;
                return Ok(cluster.try_remove(bystander, victim));
            }
            Transfer => return Ok(cluster.try_change(bystander, &format!("transfer?to=n{victim}"))),
        }
        Ok(true)
    }

    pub fn end(self, cluster: &mut Cluster, victim: usize) -> Result<()> {
        let node = &mut cluster.nodes[victim];
        match self {
            Kill | CrashLoop | Stop | Wipe => node.start()?,
            Pause => node.signal(Signal::CONT)?,
            Deaf | Mute | Partial => {
                cluster.cut_links.clear();
                network::heal();
            }
            SlowLinks => network::set_round_trip(victim, Duration::ZERO),
            SlowSyncs => syncs::set_delay(victim, Duration::ZERO),
            FullDisk => node.disk.make_room()?,
            // A start verifies the files. Unnoticed damage would add up over the rounds, to a majority.
            WrongBits | Remove => node.kill().and_then(|()| node.start())?,
            PowerLoss => node.disk.restore_power().and_then(|()| node.start())?,
            ForgottenConnections | ThreeVoters | Transfer => {}
        }
        Ok(())
    }
}

/// The three choices lie below, near and above an election timeout.
fn delay(subject: &str, victim: usize, millis: [u64; 3], rng: &mut Rng) -> Duration {
    let time = Duration::from_millis(millis[rng.usize(..millis.len())]);
    note(format!("{subject} of n{victim} takes {time:?}"));
    time
}
