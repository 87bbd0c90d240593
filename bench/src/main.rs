//! The benchmarks. Some compare SlimCluster with openraft, etcd and the limits of the machine. The others measure it
//! alone. All processes share this machine. `bench/README.md` lists the commands.

mod broadcast;
mod burst;
mod ceiling;
mod clients;
mod cluster;
mod compare;
mod coordination;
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
mod rolling;
mod servers;
mod shards;
mod slices;
mod slim;
mod sql;
mod standby;
mod swap;
mod table;
mod transfer;
mod watching;

use std::path::PathBuf;

use clap::{Parser, ValueEnum};

use compare::{Plan, throughput};
use load::Workload;
use node::Layout;

#[derive(Parser)]
enum Args {
    /// The clients run in the leader's process. Clients of etcd use gRPC, because etcd is a program of its own.
    Durable(Plan),
    /// Like `durable`, with 16 callers that submit 256 commands per call, beside 4,096 clients. Ignores `--clients`.
    SubmitAll(Plan),
    /// The clients run outside the cluster and use HTTP. Clients of etcd use gRPC.
    DurableHttp(Plan),
    /// Like `durable`, but the logs are in memory.
    Memory(Plan),
    /// Like `memory`, but all three nodes run in one process, without sockets.
    OneProcess(Plan),
    /// Like `durable`, with linearizable reads instead of commands.
    Reads(Plan),
    /// The time from the start of a killed follower with 1 GiB of state to its first linearizable read.
    Recovery(Plan),
    /// The costs of a cluster without clients.
    Idle(Plan),
    /// The time from SIGKILL of the leader to the next commit, 20 times per round.
    FailOver(Plan),
    /// SlimCluster: how much of the log is useful, with more clients than a node accepts.
    Overload(Plan),
    /// SlimCluster: 3 GiB of commands change 64 MiB of state. Disk and memory must not grow with the commands.
    Growth,
    /// SlimCluster: a fourth node gets 1 GiB of state, and is killed half way. Memory and commands must not suffer.
    Transfer,
    /// SlimCluster: two new nodes take the places of two founders, also of the leader. No command may be lost or wait.
    Swap,
    /// SlimCluster: rolling restarts that change nothing, bring a key into the cluster, and replace it.
    Rolling,
    /// SlimCluster: transfers and orderly stops of the leader under load. No command may fail or wait long.
    Handover {
        /// How often the leadership moves. All runs use the same cluster, whose state grows with each command.
        #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u16).range(2..))]
        runs: u16,
    },
    /// SlimCluster: locks, keys and watchers, beside a write.
    Coordination,
    /// SlimCluster: `wait_for` and events beside a submit, and the memory of an event with 10,000 subscribers.
    Watching,
    /// SlimCluster: `owner_of`, the writes of 1,024 idle shards, and how soon they have owners after a crash.
    Shards,
    /// SlimCluster: 1,000 broadcasts per second to 19 nodes, with and without a quorum.
    Broadcast,
    /// SlimCluster: a cold burst of 500 forwarded requests with a key. No request may fail, and no election may happen.
    Burst,
    /// The work queue: beside commands, RabbitMQ and PostgreSQL, at rest, and with a million waiting jobs.
    Queue(queue::Plan),
    /// SQLite on every copy: beside hiqlite and bare SQLite, and with 5 GiB of rows.
    Sql(sql::Plan),
    /// `slimcluster agent --etcd` beside etcd, with the same gRPC client.
    Etcd(etcd::Plan),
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
    /// An earlier release, with the default of `StateMachine::INLINE`.
    Earlier,
    /// SlimCluster, with leased reads.
    Leased,
    /// SlimCluster, with many commands per call.
    SubmitAll,
    /// SlimCluster, with queues.
    Queue,
    /// SlimCluster, with a database.
    Sql,
    /// The same with one voter. Further nodes are learners.
    SqlAlone,
    /// Three voters with a database, and backups in a folder.
    SqlBackedUp,
    /// The same, and they ship their log.
    SqlShipped,
    /// SlimCluster, with a database that only gets inserts.
    Inserter,
    /// Processes with SQLite that do not know each other.
    Sqlite,
    Hiqlite,
    Ceiling,
    /// The ceiling that applies each command to a state.
    Applying,
    Axum,
    /// openraft, which sends further entries without waiting for any answer.
    Openraft,
    /// openraft, with one request under way to each follower.
    OpenraftWindow1,
    /// openraft, with two.
    OpenraftWindow2,
    /// The program `slimcluster agent`, with the protocol of etcd.
    Agent,
    Etcd,
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    use System::{
        Applying, Axum, Ceiling, Etcd, Leased, NotInline, Openraft, OpenraftWindow1, Queue, Slimcluster, SubmitAll,
    };
    match Args::parse() {
        Args::Durable(plan) => {
            durable::compare(&plan).await?;
            let systems = [Slimcluster, NotInline, Ceiling, Applying, Openraft, OpenraftWindow1, Etcd];
            throughput(&plan, &systems, Layout::Durable, plan.puts(), false).await
        }
        Args::SubmitAll(plan) => compare::submit_all(plan).await,
        Args::DurableHttp(plan) => {
            throughput(&plan, &[Slimcluster, Ceiling, Axum, Openraft, Etcd], Layout::Durable, plan.puts(), true).await
        }
        Args::Memory(plan) => {
            throughput(&plan, &[Slimcluster, Ceiling, Applying, Openraft], Layout::Memory, plan.puts(), false).await
        }
        Args::OneProcess(plan) => {
            throughput(&plan, &[Slimcluster, Openraft], Layout::OneProcess, plan.puts(), false).await
        }
        Args::Reads(plan) => {
            throughput(&plan, &[Slimcluster, Leased, Openraft, Etcd], Layout::Durable, Workload::Get, false).await
        }
        Args::Recovery(plan) => compare::recovery(&plan).await,
        Args::Idle(plan) => compare::idle(&plan).await,
        Args::FailOver(plan) => compare::fail_over(&plan).await,
        Args::Overload(plan) => compare::overload(&plan).await,
        Args::Growth => growth::run().await,
        Args::Transfer => transfer::run().await,
        Args::Swap => swap::run().await,
        Args::Handover { runs } => handover::run(runs.into()).await,
        Args::Rolling => rolling::run().await,
        Args::Broadcast => broadcast::run().await,
        Args::Burst => burst::run().await,
        Args::Coordination => coordination::run().await,
        Args::Watching => watching::run().await,
        Args::Shards => shards::run().await,
        Args::Queue(plan) => queue::run(&plan).await,
        Args::Sql(plan) => sql::run(&plan).await,
        Args::Etcd(plan) => etcd::run(&plan),
        Args::Node { system, layout, number, folder } => match system {
            Slimcluster | NotInline | Leased | SubmitAll | Queue | System::Keyed | System::Earlier => {
                slim::run(system, layout, number, &folder).await
            }
            Ceiling => ceiling::run(layout, number, &folder, false).await,
            Applying => ceiling::run(layout, number, &folder, true).await,
            Axum => node::obey(number, ceiling::Plain::default()).await,
            Openraft => openraft_node::run(layout, number, &folder, usize::MAX).await,
            OpenraftWindow1 => openraft_node::run(layout, number, &folder, 1).await,
            System::OpenraftWindow2 => openraft_node::run(layout, number, &folder, 2).await,
            System::Sql => sql::inside::run(number, &folder, 3, None).await,
            System::SqlShipped => sql::inside::run(number, &folder, 3, Some(sql::shipping::settings(&folder)?)).await,
            System::SqlBackedUp => sql::inside::run(number, &folder, 3, Some(sql::backup::settings(&folder)?)).await,
            System::SqlAlone => sql::inside::run(number, &folder, 1, None).await,
            System::Inserter => sql::inserter::run(number, &folder).await,
            System::Sqlite => sql::bare::run(&folder).await,
            Etcd | System::Agent | System::Hiqlite => Err(format!("{system} is another program").into()),
        },
    }
}

impl System {
    fn speaks_etcd(self) -> bool {
        matches!(self, System::Agent | System::Etcd)
    }
}

impl std::fmt::Display for System {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.to_possible_value().ok_or(std::fmt::Error)?.get_name())
    }
}
