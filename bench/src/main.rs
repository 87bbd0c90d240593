//! The benchmarks. Some compare SlimCluster with openraft, etcd and PostgreSQL. The others measure it alone.
//! All processes share this machine. `bench/README.md` lists the commands.

mod ceiling;
mod clients;
mod cluster;
mod compare;
mod counts;
mod durable;
mod etcd;
mod growth;
mod handover;
mod hosts;
mod journal;
mod load;
mod node;
mod openraft_node;
mod queue;
mod servers;
mod slices;
mod slim;
mod standby;
mod swap;
mod table;
mod transfer;

use std::path::{Path, PathBuf};

use clap::{Parser, ValueEnum};

use node::Layout;
use openraft_node::Variant::{Bare, Restartable};

#[derive(Parser)]
enum Args {
    /// Durable commands beside openraft. The clients run in the leader's process.
    Durable(durable::Plan),
    /// Commands beside openraft, with all three nodes in one process, without disks and sockets.
    OneProcess(compare::Plan),
    /// The costs of a cluster without clients, beside openraft.
    Idle(compare::Rounds),
    /// SlimCluster: 3 GiB of commands change 64 MiB of state. Disk and memory must not grow with the commands.
    Growth,
    /// SlimCluster: a fourth node gets 1 GiB of state, and is killed half way. Memory and commands must not suffer.
    Transfer,
    /// SlimCluster: two new nodes take the places of two founders, also of the leader. No command may be lost or wait.
    Swap,
    /// SlimCluster: transfers and orderly stops of the leader under load. No command may fail or wait long.
    Handover {
        /// How often the leadership moves. All runs use the same cluster, whose state grows with each command.
        #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u16).range(2..))]
        runs: u16,
    },
    /// Jobs per second from push to finish, over HTTP, beside a job table in PostgreSQL.
    Queue(queue::Plan),
    /// Puts of `slimcluster agent --etcd` beside etcd, with the same gRPC client.
    Etcd(etcd::Plan),
    /// Keys, watches and locks of `slimcluster agent`, over HTTP and gRPC, beside etcd.
    Keys(etcd::keys::Plan),
    /// One process of a cluster. The benchmark starts it.
    #[command(hide = true)]
    Node { system: System, layout: Layout, number: u16, folder: PathBuf },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
enum System {
    Slimcluster,
    /// SlimCluster, with the default of `StateMachine::INLINE`.
    NotInline,
    /// The same with a cluster key, so that it encrypts its messages.
    Keyed,
    /// The same from a build with the feature `slimcluster/ring`.
    KeyedRing,
    /// An earlier release, with the default of `StateMachine::INLINE`.
    Earlier,
    /// SlimCluster, with queues.
    Queue,
    /// Three processes without Raft, which only send, write and fsync.
    Ceiling,
    /// Bare openraft, which sends further entries without waiting for any answer.
    Openraft,
    /// The same with one request under way to each follower.
    OpenraftWindow1,
    /// The same with two.
    OpenraftWindow2,
    /// openraft with checksums and snapshots, which sends further entries without waiting for any answer.
    Restartable,
    /// The same with one request under way to each follower.
    RestartableWindow1,
    /// The same with two.
    RestartableWindow2,
    /// The program `slimcluster agent`, with the protocol of etcd.
    Agent,
    Etcd,
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    match Args::parse() {
        Args::Durable(plan) => durable::compare(&plan).await,
        Args::OneProcess(plan) => compare::one_process(&plan).await,
        Args::Idle(rounds) => compare::idle(&rounds).await,
        Args::Growth => growth::run().await,
        Args::Transfer => transfer::run().await,
        Args::Swap => swap::run().await,
        Args::Handover { runs } => handover::run(runs.into()).await,
        Args::Queue(plan) => queue::run(&plan).await,
        Args::Etcd(plan) => etcd::run(&plan),
        Args::Keys(plan) => etcd::keys::run(&plan),
        Args::Node { system, layout, number, folder } => run_node(system, layout, number, &folder).await,
    }
}

async fn run_node(system: System, layout: Layout, number: u16, folder: &Path) -> cluster::Result<()> {
    let openraft = |variant, window| openraft_node::run(layout, number, folder, variant, window);
    match system {
        System::Slimcluster
        | System::NotInline
        | System::Keyed
        | System::KeyedRing
        | System::Earlier
        | System::Queue => slim::run(system, layout, number, folder).await,
        System::Ceiling => ceiling::run(number, folder).await,
        System::Openraft => openraft(Bare, usize::MAX).await,
        System::OpenraftWindow1 => openraft(Bare, 1).await,
        System::OpenraftWindow2 => openraft(Bare, 2).await,
        System::Restartable => openraft(Restartable, usize::MAX).await,
        System::RestartableWindow1 => openraft(Restartable, 1).await,
        System::RestartableWindow2 => openraft(Restartable, 2).await,
        System::Agent | System::Etcd => Err(format!("{system} is another program").into()),
    }
}

impl std::fmt::Display for System {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.to_possible_value().ok_or(std::fmt::Error)?.get_name())
    }
}
