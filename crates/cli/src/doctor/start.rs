//! Runs the checks of `slimcluster doctor`. Their core is a dry run (a *rehearsal*) of an agent's start: it reads the
//! settings, binds the ports and resolves the seeds, but joins no cluster.

use std::ffi::OsString;
use std::net::SocketAddr;
use std::process::ExitCode;

use clap::ArgMatches;
use slimcluster::settings::{self, variables};
use slimcluster::{ClusterBuilder, StartError};
use slimcluster_backup::{BackupError, Backups};
use slimcluster_options::Options;
use slimcluster_options::internal::{lookup, with_options};
use slimcluster_wal::file_system::{Caveat, caveat};

use super::args::{DoctorArgs, parse_as_agent, placeholders};
use super::report::Report;
use super::{data, host};
use crate::agent::{self, explain_etcd_error, with_variable_name};

pub fn examine(args: &DoctorArgs, given: &ArgMatches) -> ExitCode {
    let mut report = Report::default();
    report.add("open files", host::open_files());
    let cluster_ids = start(given, &mut report).unwrap_or_else(|problem| {
        report.add("settings", Err(problem));
        Vec::new()
    });
    // The dry run has used placeholders for the required options that were not given.
    let missing: Vec<String> = placeholders(given).iter().map(|(option, _)| format!("--{option}")).collect();
    if !missing.is_empty() {
        report.note("settings", format!("an agent also needs {}, which were not checked", missing.join(", ")));
    }
    // An ephemeral node keeps its state in memory, so its disk does not matter.
    let mut ephemeral = given.get_raw("ephemeral").into_iter().flatten();
    let has_disk = !ephemeral.any(|text| settings::flag(&text.to_string_lossy()) == Ok(true));
    let typed = if has_disk { given.get_one::<OsString>("data") } else { None };
    // Read the path as a node does, which expands `~` and drops quotes. A refused one is a finding already.
    let directory = typed.and_then(|typed| settings::path(typed).ok());
    if let Some(directory) = &directory {
        // Without `--cluster`, the ids come from a placeholder, so accept the data of any cluster.
        report.add("data", data::examine(directory, if given.contains_id("cluster") { &cluster_ids } else { &[] }));
    }
    if has_disk {
        let directory = directory.unwrap_or_else(std::env::temp_dir);
        report.add("disk", host::disk(&directory));
        // Check the type of the file system. On NFS and SMB, the directory's lock does not keep other hosts out, which
        // is a failure. Other caveats are only notes.
        match caveat(host::nearest_existing(&directory)) {
            Some(caveat @ Caveat::LocalLock(_)) => {
                report.add("disk", Err(format!("{}: {caveat}", directory.display())))
            }
            Some(caveat) => report.note("disk", format!("{}: {caveat}", directory.display())),
            None => {}
        }
    }
    report.add("clock", host::clock(&args.node));
    report.print(args.json)
}

/// Returns the cluster ids whose data the node opens, or why it refuses its settings.
#[tokio::main(flavor = "current_thread")]
async fn start(given: &ArgMatches, report: &mut Report) -> Result<Vec<String>, String> {
    let options = parse_as_agent(given)?;
    // These ports stay bound to the end, because two options may name the same one.
    let http = std::net::TcpListener::bind(slimcluster::internal::bindable(options.http));
    let refused = |error| format!("{} cannot be bound: {error}; give another address with --http", options.http);
    report.add("http", http.as_ref().map(|_| format!("{} is free", options.http)).map_err(refused));
    let requires_token = agent::requires_token(&options).map_err(error_text)?;
    let etcd = crate::etcd::bind(&options, requires_token).map_err(explain_etcd_error).transpose();
    if let Some(etcd) = &etcd {
        report.add("etcd", etcd.as_ref().map(|_| "clients of etcd can be served".to_owned()).map_err(with_options));
    }
    if let Some(backups) = agent::backups(&options).map_err(error_text)? {
        report.add("backups", last_backup(&backups).await.map_err(|error| error.to_string()));
        report.note(
            "service",
            "an agent makes backups by itself, but your own program must call slimcluster_backup::start".to_owned(),
        );
    }
    let (builder, _) = agent::builder(&options).map_err(error_text)?;
    rehearse(builder, &options, report).await.map_err(error_text)
}

async fn last_backup(backups: &Backups) -> Result<String, BackupError> {
    Ok(match backups.list().await?.pop() {
        Some(newest) => format!("the newest backup is {}, and the backup key decrypts it", newest.contents?.name),
        None => "the backup target can be read, and has no backup yet".to_owned(),
    })
}

async fn rehearse(builder: ClusterBuilder, options: &Options, report: &mut Report) -> Result<Vec<String>, StartError> {
    // This runs the node's own startup code up to the point at which it would contact other nodes.
    let (rehearsal, warnings) = slimcluster::internal::rehearse(builder).await;
    warnings.into_iter().for_each(|warning| report.note("warning", warning));
    let rehearsal = rehearsal?;
    report.add("settings", Ok("a node accepts these settings".to_owned()));
    // This fails if even an empty node would be near its memory limit.
    report.add("memory", rehearsal.memory);
    let protocols =
        if variables::TRANSPORT.read(lookup(options))?.as_deref() == Some("quic") { "UDP" } else { "TCP and UDP" };
    match rehearsal.bound {
        Ok(address) => report.add("ports", Ok(format!("{address} is free for {protocols}"))),
        // A node joins its multicast group after it has bound its port. So the port itself is fine.
        Err(StartError::Address { address, problem }) if is_multicast(&address) => {
            let port = lookup(options)(variables::PORT.name).unwrap_or_default();
            report.add("ports", Ok(format!("port {port} is free for {protocols}")));
            report.add("multicast", Err(format!("{address} does not work here: {problem}")));
        }
        Err(StartError::Address { address, problem }) => {
            report.add("ports", Err(format!("{address} cannot be bound: {problem}. Change the host, or give --port")));
        }
        Err(error) => report.add("ports", Err(error_text(error))),
    }
    if let Some(advertised) = rehearsal.advertised {
        let text = |address| format!("other nodes must reach this one at {address}");
        report.add("advertise", advertised.map(text).map_err(error_text));
    }
    let mut finds_others = rehearsal.seeds.iter().any(|(_, found)| found.is_ok());
    if let Some((group, own_datagram_received)) = rehearsal.multicast {
        finds_others |= own_datagram_received.is_ok();
        let wrong = |error| format!("{group} does not work: {error}; give --seeds instead, as in most containers");
        report.add(
            "multicast",
            own_datagram_received
                .map(|()| format!("this host receives the multicast that it sends to {group}"))
                .map_err(wrong),
        );
    }
    for (seed, found) in rehearsal.seeds {
        match found {
            // One seed that does not resolve is harmless while there is another way to find the cluster.
            Err(problem) if finds_others => report.note("seed", problem),
            found => report.add("seed", found.and_then(|addresses| host::route_to(&seed, &addresses))),
        }
    }
    Ok(rehearsal.cluster_ids)
}

/// The words that the agent would print.
fn error_text(error: StartError) -> String {
    with_options(&with_variable_name(error))
}

fn is_multicast(address: &str) -> bool {
    address.parse().is_ok_and(|address: SocketAddr| address.ip().is_multicast())
}
