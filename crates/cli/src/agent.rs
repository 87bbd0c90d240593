//! `slimcluster agent`: a standalone node for services in other languages. They use it over HTTP, or with an etcd
//! client.

use axum::Router;
use axum::http::StatusCode;
use clap::Args;
use slimcluster::settings::{self, unless_empty};
use slimcluster::{ClusterBuilder, Extension, StartError, for_cli};
use slimcluster_backup::Backups;
use slimcluster_options::{Options, Timing};
use slimcluster_queue::Queues;

use crate::etcd::EtcdOptions;

// The options that an agent has beside those of every node.
#[derive(Args)]
pub struct AgentOptions {
    /// Requires the API token from HTTP clients on this host, too. Set it if a proxy or a sidecar runs on this host,
    /// because remote clients can then look local.
    #[arg(long, env = unless_empty("SLIMCLUSTER_REQUIRE_TOKEN"), value_parser = settings::flag)]
    pub require_token: bool,
    /// A name for this version of the program, such as 1.4.2. `slimcluster status` and the dashboard show it.
    #[arg(long, value_name = "NAME", env = unless_empty("SLIMCLUSTER_BUILD"), value_parser = settings::text)]
    build: Option<String>,
    /// The availability zone of this node. The leader spreads the voters over the zones.
    #[arg(long, value_name = "NAME", env = unless_empty("SLIMCLUSTER_ZONE"), value_parser = settings::text)]
    zone: Option<String>,
    /// The memory limit of this process, such as 2GiB; the container's limit by default.
    #[arg(long, value_name = "N", env = unless_empty("SLIMCLUSTER_MEMORY_LIMIT"), value_parser = for_cli::memory)]
    memory_limit: Option<u64>,
    /// The maximum size of each queue, enforced for jobs that are pushed through this node; 512MiB by default.
    #[arg(long, value_name = "N", env = unless_empty("SLIMCLUSTER_QUEUE_BYTES_MAX"), value_parser = for_cli::memory)]
    queue_bytes_max: Option<u64>,
    /// Writes scheduled backups to this backup target: a directory that all nodes share, or s3://BUCKET/PREFIX. Needs
    /// the backup key in SLIMCLUSTER_BACKUP_KEY or --backup-key-file.
    #[arg(long, value_name = "TARGET", env = unless_empty("SLIMCLUSTER_BACKUP"))]
    backup: Option<String>,
    /// A file that contains the backup key, which encrypts the backups.
    #[arg(long, value_name = "FILE", env = unless_empty("SLIMCLUSTER_BACKUP_KEY_FILE"), hide_env_values = true)]
    backup_key_file: Option<String>,
    /// The backup schedule, as a cron expression; "0 3 * * *" (daily at 03:00 UTC) by default.
    #[arg(long, value_name = "CRON", env = unless_empty("SLIMCLUSTER_BACKUP_SCHEDULE"))]
    backup_schedule: Option<String>,
    /// The backup retention: the number of scheduled backups to keep, or how long to keep hourly, daily and weekly
    /// backups; 24h,7d,4w by default.
    #[arg(long, value_name = "N", env = unless_empty("SLIMCLUSTER_BACKUP_KEEP"))]
    backup_keep: Option<String>,
    /// Enables point-in-time recovery for this period, such as 7d, by also shipping the Raft log to the backup target
    /// about every second.
    #[arg(long, value_name = "TIME", env = unless_empty("SLIMCLUSTER_BACKUP_LOG"))]
    backup_log: Option<String>,
    /// Enables automatic restore. If all nodes start without data, they restore the latest state from the backup target
    /// once no leader has written a heartbeat there for this time, such as 60s.
    #[arg(long, value_name = "TIME", env = unless_empty("SLIMCLUSTER_BACKUP_RESTORE_AFTER"))]
    backup_restore_after: Option<String>,
    #[command(flatten)]
    timing: Timing,
}

/// Declares the environment variables that only the agent reads, so that the node does not warn of them as unknown.
struct AgentVariables;

impl Extension for AgentVariables {
    fn variables(&self) -> &[&'static str] {
        &[
            "SLIMCLUSTER_ETCD",
            "SLIMCLUSTER_ETCD_ADVERTISE",
            "SLIMCLUSTER_ETCD_BYTES_MAX",
            "SLIMCLUSTER_ETCD_CERT",
            "SLIMCLUSTER_ETCD_CLIENT_CA",
            "SLIMCLUSTER_ETCD_KEY",
            "SLIMCLUSTER_ETCD_USER",
            "SLIMCLUSTER_QUEUE_BYTES_MAX",
        ]
    }
}

impl AgentOptions {
    pub fn backups(&self) -> Result<Option<Backups>, StartError> {
        Backups::from_variables(|name| match name {
            "SLIMCLUSTER_BACKUP" => self.backup.clone(),
            "SLIMCLUSTER_BACKUP_SCHEDULE" => self.backup_schedule.clone(),
            "SLIMCLUSTER_BACKUP_KEY_FILE" => self.backup_key_file.clone(),
            "SLIMCLUSTER_BACKUP_LOG" => self.backup_log.clone(),
            "SLIMCLUSTER_BACKUP_KEEP" => self.backup_keep.clone(),
            "SLIMCLUSTER_BACKUP_RESTORE_AFTER" => self.backup_restore_after.clone(),
            // The backup key has no command-line option, so it comes from the environment, like any other variable.
            _ => settings::variable(name),
        })
    }

    pub fn builder(&self, options: &Options) -> Result<ClusterBuilder, StartError> {
        let builder = options.builder_with(&self.timing)?.with(AgentVariables);
        // Each `fold` calls the builder's method only if the option was given.
        let builder = self.backups()?.into_iter().fold(builder, ClusterBuilder::with);
        let builder = self.build.iter().cloned().fold(builder, ClusterBuilder::build_name);
        let builder = self.zone.iter().cloned().fold(builder, ClusterBuilder::zone);
        let builder = self.memory_limit.into_iter().fold(builder, ClusterBuilder::memory_limit);
        // Do not pass `false` on: the node warns about proxies unless the variable itself says `false`.
        Ok(if self.require_token { builder.require_token(true) } else { builder })
    }
}

#[tokio::main]
pub async fn serve(options: Options, own: AgentOptions, etcd: EtcdOptions) -> slimcluster::Result<()> {
    // Bind first, because a node that has joined would have to leave again.
    let etcd = etcd.bind(own.require_token).map_err(explain_etcd_error)?;
    let cluster = own.builder(&options)?.start().await.map_err(with_variable_name)?;
    if cluster.is_stopped() {
        // The start waited for an automatic restore from a backup, and a signal has ended that wait.
        return Ok(());
    }
    // An agent without consensus only gossips. It has no Raft log, and so no queues.
    let api = if cluster.has_consensus() {
        // Serve the routes of the queues too. `with_bytes_max` is applied only if the option was given.
        own.queue_bytes_max.into_iter().fold(Queues::attach(&cluster).await?, Queues::with_bytes_max).api_router()
    } else {
        cluster.api_router()
    };
    let unknown =
        || async { (StatusCode::NOT_FOUND, "this path does not exist: GET /v1/openapi.json lists the routes\n") };
    let app = Router::new().merge(api).merge(cluster.ops_router()).merge(cluster.admin_router());
    let etcd = async {
        match etcd {
            Some(server) => server.serve(&cluster).await,
            // Other nodes may serve etcd clients. This node must then apply their commands too.
            None => slimcluster_etcd::attach_when_used(&cluster).await,
        }
    };
    let (http, etcd) = tokio::join!(cluster.serve(options.http, app.fallback(unknown)), etcd);
    http.and(etcd)
}

/// Explains a start error of the etcd port, by naming the variable from which its address comes.
pub fn explain_etcd_error(error: StartError) -> StartError {
    let StartError::Address { address, problem } = error else { return with_variable_name(error) };
    StartError::Address { address, problem: format!("{problem}. The address comes from SLIMCLUSTER_ETCD") }
}

/// Replaces the library's name of a setting by its environment variable. [`Options::serve`] then prints the
/// command-line option instead, if the user has typed that.
pub fn with_variable_name(error: StartError) -> StartError {
    let StartError::Option { option, value, problem } = error else { return error };
    let option = match option {
        "build_name" => "SLIMCLUSTER_BUILD",
        "zone" => "SLIMCLUSTER_ZONE",
        "the URL for etcd" => "SLIMCLUSTER_ETCD_ADVERTISE",
        "the certificate" => "SLIMCLUSTER_ETCD_CERT",
        "the private key" => "SLIMCLUSTER_ETCD_KEY",
        "the client CA" => "SLIMCLUSTER_ETCD_CLIENT_CA",
        "the user of etcd" => "SLIMCLUSTER_ETCD_USER",
        "the size of etcd's store" => "SLIMCLUSTER_ETCD_BYTES_MAX",
        other => other,
    };
    StartError::Option { option, value, problem }
}
