//! `slimcluster agent`: a standalone node for services in other languages. They use it over HTTP, or with an etcd
//! client.

use axum::Router;
use axum::http::StatusCode;
use clap::Args;
use slimcluster::internal::unless_empty;
use slimcluster::settings::{self, variables};
use slimcluster::{ClusterBuilder, Extension, StartError, internal};
use slimcluster_backup::{Backups, variables as backup};
use slimcluster_options::{Options, Timing};
use slimcluster_queue::Queues;
use slimcluster_vfs::Databases;

use crate::etcd::{self, EtcdOptions};

const QUEUE_BYTES_MAX: &str = "SLIMCLUSTER_QUEUE_BYTES_MAX";

// The options that an agent has beside those of every node.
#[derive(Args)]
pub struct AgentOptions {
    #[arg(help = variables::REQUIRE_TOKEN.help())]
    #[arg(long, env = unless_empty(variables::REQUIRE_TOKEN.name), value_parser = variables::REQUIRE_TOKEN.parse)]
    #[arg(value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    require_token: Option<bool>,
    #[arg(help = variables::BUILD.help())]
    #[arg(long, value_name = "NAME", env = unless_empty(variables::BUILD.name), value_parser = variables::BUILD.parse)]
    build: Option<String>,
    #[arg(help = variables::ZONE.help())]
    #[arg(long, value_name = "NAME", env = unless_empty(variables::ZONE.name), value_parser = variables::ZONE.parse)]
    zone: Option<String>,
    #[arg(help = variables::MEMORY_LIMIT.help())]
    #[arg(
        long,
        value_name = "N",
        env = unless_empty(variables::MEMORY_LIMIT.name),
        value_parser = variables::MEMORY_LIMIT.parse
    )]
    memory_limit: Option<u64>,
    /// The maximum size of each queue, enforced for jobs that are pushed through this node; 512MiB by default.
    #[arg(long, value_name = "N", env = unless_empty(QUEUE_BYTES_MAX), value_parser = internal::memory)]
    queue_bytes_max: Option<u64>,
    #[arg(help = backup::TARGET.help())]
    #[arg(long, value_name = "TARGET", env = unless_empty(backup::TARGET.name))]
    backup: Option<String>,
    #[arg(help = backup::KEY_FILE.help())]
    #[arg(long, value_name = "FILE", env = unless_empty(backup::KEY_FILE.name), hide_env_values = true)]
    backup_key_file: Option<String>,
    #[arg(help = backup::SCHEDULE.help())]
    #[arg(long, value_name = "CRON", env = unless_empty(backup::SCHEDULE.name))]
    backup_schedule: Option<String>,
    #[arg(help = backup::KEEP.help())]
    #[arg(long, value_name = "N", env = unless_empty(backup::KEEP.name))]
    backup_keep: Option<String>,
    #[arg(help = backup::LOG.help())]
    #[arg(long, value_name = "TIME", env = unless_empty(backup::LOG.name))]
    backup_log: Option<String>,
    #[arg(help = backup::RESTORE_AFTER.help())]
    #[arg(long, value_name = "TIME", env = unless_empty(backup::RESTORE_AFTER.name))]
    backup_restore_after: Option<String>,
    #[command(flatten)]
    timing: Timing,
}

/// Declares the environment variables that only the agent reads, so that the node does not warn of them as unknown.
struct AgentVariables;

impl Extension for AgentVariables {
    fn variables(&self) -> &[&'static str] {
        &[
            etcd::ADDRESS,
            etcd::ADVERTISE,
            etcd::BYTES_MAX,
            etcd::CERT,
            etcd::CLIENT_CA,
            etcd::KEY,
            etcd::USER,
            QUEUE_BYTES_MAX,
        ]
    }
}

impl AgentOptions {
    /// An agent without a cluster key has no API token, so it serves the clients on its host without one.
    pub fn requires_token(&self) -> bool {
        let has_key =
            [variables::KEY.name, variables::KEY_FILE.name].into_iter().any(|it| settings::variable(it).is_some());
        self.require_token.unwrap_or(has_key)
    }

    pub fn backups(&self) -> Result<Option<Backups>, StartError> {
        let options = [
            (backup::TARGET.name, &self.backup),
            (backup::SCHEDULE.name, &self.backup_schedule),
            (backup::KEY_FILE.name, &self.backup_key_file),
            (backup::LOG.name, &self.backup_log),
            (backup::KEEP.name, &self.backup_keep),
            (backup::RESTORE_AFTER.name, &self.backup_restore_after),
        ];
        Backups::from_variables(|name| match options.iter().find(|(variable, _)| *variable == name) {
            Some((_, value)) => Option::clone(value),
            // The backup key has no command-line option, so it comes from the environment, like any other variable.
            None => settings::variable(name),
        })
    }

    pub fn builder(&self, options: &Options) -> Result<ClusterBuilder, StartError> {
        let builder = options.builder_with(&self.timing)?.with(AgentVariables);
        // Each `fold` calls the builder's method only if the option was given.
        let builder = self.backups()?.into_iter().fold(builder, ClusterBuilder::with);
        let builder = self.build.iter().cloned().fold(builder, ClusterBuilder::build_name);
        let builder = self.zone.iter().cloned().fold(builder, ClusterBuilder::zone);
        let builder = self.memory_limit.into_iter().fold(builder, ClusterBuilder::memory_limit);
        Ok(builder.require_token(self.requires_token()))
    }
}

#[tokio::main]
pub async fn serve(options: Options, own: AgentOptions, etcd: EtcdOptions) -> slimcluster::Result<()> {
    // Bind first, because a node that has joined would have to leave again.
    let etcd = etcd.bind(own.requires_token()).map_err(explain_etcd_error)?;
    let cluster = own.builder(&options)?.start().await.map_err(with_variable_name)?;
    if cluster.is_stopped() {
        // The start waited for an automatic restore from a backup, and a signal has ended that wait.
        return Ok(());
    }
    // An agent without consensus only gossips. It has no Raft log, and so no queues and no databases.
    let api = if cluster.has_consensus() {
        // `with_bytes_max` is applied only if the option was given.
        let queues = own.queue_bytes_max.into_iter().fold(Queues::attach(&cluster).await?, Queues::with_bytes_max);
        queues.api_router().merge(Databases::attach(&cluster).await?.libsql_router())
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
        "build_name" => variables::BUILD.name,
        "zone" => variables::ZONE.name,
        "the URL for etcd" => etcd::ADVERTISE,
        "the certificate" => etcd::CERT,
        "the private key" => etcd::KEY,
        "the client CA" => etcd::CLIENT_CA,
        "the user of etcd" => etcd::USER,
        "the size of etcd's store" => etcd::BYTES_MAX,
        other => other,
    };
    StartError::Option { option, value, problem }
}
