//! `slimcluster agent`: a standalone node for services in other languages. They use it over HTTP, or with an etcd
//! client.

use axum::Router;
use axum::http::StatusCode;
use clap::{Arg, ArgMatches};
use slimcluster::settings::{self, Variable, variables};
use slimcluster::{ClusterBuilder, Extension, StartError, internal};
use slimcluster_backup::{Backups, variables as backup};
use slimcluster_options::Options;
use slimcluster_options::internal::{argument, filled_argument, further_arguments, lookup, with_values};
use slimcluster_queue::Queues;
use slimcluster_vfs::Databases;

use crate::etcd;

const QUEUE_BYTES_MAX: Variable<u64> = Variable::new(
    "SLIMCLUSTER_QUEUE_BYTES_MAX",
    "The maximum size of each queue, enforced for jobs that are pushed through this node; 512MiB by default.",
    internal::memory,
)
.shown_as("N");

/// The options that an agent has beside those of every node.
pub fn arguments() -> Vec<Arg> {
    let own = [
        filled_argument(&variables::REQUIRE_TOKEN).num_args(0..=1).default_missing_value("true"),
        filled_argument(&variables::MEMORY_LIMIT),
        filled_argument(&QUEUE_BYTES_MAX),
        argument(&backup::TARGET).hide_env_values(true),
        argument(&backup::KEY_FILE).hide_env_values(true),
        argument(&backup::SCHEDULE),
        argument(&backup::KEEP),
        argument(&backup::LOG),
        argument(&backup::RESTORE_AFTER),
    ];
    further_arguments().into_iter().chain(own).chain(etcd::arguments()).collect()
}

/// Adds the values of [`arguments`] to those of every node.
pub fn all_options(options: Options, given: &ArgMatches) -> Options {
    with_values(options, given, &arguments())
}

/// Declares the environment variables that only the agent reads, so that the node does not warn of them as unknown.
struct AgentVariables;

impl Extension for AgentVariables {
    fn variables(&self) -> &[&'static str] {
        &[
            etcd::ADDRESS.name,
            etcd::ADVERTISE.name,
            etcd::BYTES_MAX.name,
            etcd::CERT.name,
            etcd::CLIENT_CA.name,
            etcd::KEY.name,
            etcd::USER.name,
            QUEUE_BYTES_MAX.name,
        ]
    }
}

/// An agent without a cluster key has no API token, so it serves the clients on its host without one.
pub fn requires_token(options: &Options) -> Result<bool, StartError> {
    let has_key =
        [variables::KEY.name, variables::KEY_FILE.name].into_iter().any(|it| settings::variable(it).is_some());
    Ok(variables::REQUIRE_TOKEN.read(lookup(options))?.unwrap_or(has_key))
}

pub fn backups(options: &Options) -> Result<Option<Backups>, StartError> {
    Backups::from_variables(lookup(options))
}

/// Also returns the size limit of the queues, so that a wrong one is refused before the node starts.
pub fn builder(options: &Options) -> Result<(ClusterBuilder, Option<u64>), StartError> {
    let builder = options.builder()?.with(AgentVariables).require_token(requires_token(options)?);
    let builder = backups(options)?.into_iter().fold(builder, ClusterBuilder::with);
    Ok((builder, QUEUE_BYTES_MAX.read(lookup(options))?))
}

#[tokio::main]
pub async fn serve(options: Options) -> slimcluster::Result<()> {
    // Bind first, because a node that has joined would have to leave again.
    let etcd = etcd::bind(&options, requires_token(&options)?).map_err(explain_etcd_error)?;
    let (builder, queue_bytes_max) = builder(&options)?;
    let cluster = builder.start().await.map_err(with_variable_name)?;
    if cluster.is_stopped() {
        // The start waited for an automatic restore from a backup, and a signal has ended that wait.
        return Ok(());
    }
    // An agent without consensus only gossips. It has no Raft log, and so no queues and no databases.
    let api = if cluster.has_consensus() {
        // `with_bytes_max` is applied only if the option was given.
        let queues = queue_bytes_max.into_iter().fold(Queues::attach(&cluster).await?, Queues::with_bytes_max);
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
        "the URL for etcd" => etcd::ADVERTISE.name,
        "the certificate" => etcd::CERT.name,
        "the private key" => etcd::KEY.name,
        "the client CA" => etcd::CLIENT_CA.name,
        "the user of etcd" => etcd::USER.name,
        "the size of etcd's store" => etcd::BYTES_MAX.name,
        other => other,
    };
    StartError::Option { option, value, problem }
}
