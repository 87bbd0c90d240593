//! `Options`: the options of one node, and the start of that node.

use std::io::{self, IsTerminal as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr};
use std::process::ExitCode;

use clap::error::ErrorKind;
use clap::{Arg, ArgAction, ArgMatches};
use slimcluster::settings::{self, variables::*};
use slimcluster::{ClusterBuilder, StartError};
use tracing_subscriber::EnvFilter;

use crate::arguments::{Texts, argument, filled_argument, id_of, part_of_a_command_line};
use crate::naming::with_options;
use crate::os::try_bind;
use crate::{EXIT_REFUSED, Timing};

/// Without an option, the node reads these at its start, unless the program has given them a value by then.
const READ_AT_START: [&str; 5] = [BUILD.name, MEMORY_LIMIT.name, REQUIRE_TOKEN.name, SQL_CACHE.name, ZONE.name];

/// The options of one node. [`variables`](settings::variables) explains each.
#[derive(Clone, Debug)]
pub struct Options {
    /// The address for the program's HTTP server.
    pub http: SocketAddr,
    texts: Texts,
}

part_of_a_command_line!(Options);

impl Options {
    pub(crate) fn arguments() -> Vec<Arg> {
        vec![
            argument(&NAME),
            argument(&CLUSTER).required(true),
            filled_argument(&NODES).required(true),
            argument(&DATA).required_unless_present(id_of(EPHEMERAL.name)),
            argument(&BIND),
            filled_argument(&PORT),
            argument(&TRANSPORT),
            // The program needs this value, too.
            argument(&HTTP).value_parser(HTTP.parse),
            argument(&ADVERTISE),
            argument(&SEEDS).action(ArgAction::Append),
            argument(&MULTICAST),
            argument(&SERIALIZATION),
            filled_argument(&SNAPSHOT_BYTES),
            argument(&JOIN),
            argument(&EPHEMERAL),
            argument(&NO_VOTE),
            filled_argument(&REPLACE_AFTER),
            filled_argument(&LEASES),
        ]
    }

    fn of(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let (http, mut arguments) = (id_of(HTTP.name), Options::arguments());
        arguments.retain(|argument| *argument.get_id() != http);
        let mut texts = Texts::default();
        texts.add(matches, &arguments);
        let http = *matches.get_one(&http).ok_or_else(|| clap::Error::new(ErrorKind::MissingRequiredArgument))?;
        Ok(Options { http, texts })
    }

    /// Runs a node with these options, and prints its log. `serve` begins with [`Options::builder`].
    pub fn serve(mut self, serve: impl FnOnce(Options) -> slimcluster::Result<()>) -> ExitCode {
        match self.check_and_start_logging() {
            Ok(()) => serve(self).map_or_else(report_failure, |()| ExitCode::SUCCESS),
            Err(code) => code,
        }
    }

    fn check_and_start_logging(&mut self) -> Result<(), ExitCode> {
        // Test the wildcard address with any free port, and fall back from `::` to `0.0.0.0` if that fails.
        if self.http.ip().is_unspecified() && try_bind((self.http.ip(), 0).into()).is_err() {
            // The kernel has no IPv6.
            self.http.set_ip(Ipv4Addr::UNSPECIFIED.into());
        }
        // Validate the options early. The timing is left out, because only `serve` may know all of it.
        let timing = Timing::arguments();
        let is_timing = |name| timing.iter().any(|argument| *argument.get_id() == id_of(name));
        if let Err(error) = slimcluster_quic::from_variables(|name| self.variable(name).filter(|_| !is_timing(name))) {
            return Err(report_failure(error.into()));
        }
        // Check the HTTP address now, because a node that has joined would have to leave again.
        if let Err(error) = try_bind(self.http) {
            eprintln!("the HTTP address {} cannot be bound: {error}; give another one with --http", self.http);
            return Err(ExitCode::from(EXIT_REFUSED));
        }
        let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new("info"));
        // Colours are for terminals, not for log collectors.
        let log = tracing_subscriber::fmt().with_env_filter(filter).with_ansi(io::stdout().is_terminal());
        // The report of a lost log line would panic if stderr is full or closed, too.
        log.log_internal_errors(false).init();
        Ok(())
    }

    /// The node that the options describe. A command line of your own calls [`Options::builder_with`] instead.
    ///
    /// # Errors
    /// The options contradict each other, or one of them is wrong.
    pub fn builder(&self) -> Result<ClusterBuilder, StartError> {
        self.builder_with(&Timing::default())
    }

    /// Like [`Options::builder`], for a command line of your own that also has the options of [`Timing`].
    ///
    /// # Errors
    /// The options contradict each other, or one of them is wrong.
    pub fn builder_with(&self, timing: &Timing) -> Result<ClusterBuilder, StartError> {
        slimcluster_quic::from_variables(|name| timing.texts.get(name).or_else(|| self.variable(name)))
    }

    fn variable(&self, name: &'static str) -> Option<String> {
        if name == HTTP.name {
            return Some(self.http.to_string());
        }
        // A setting without an option comes from the real environment.
        self.texts.get(name).or_else(|| settings::variable(name).filter(|_| !READ_AT_START.contains(&name)))
    }
}

/// The options that a whole program has beside [`Options`]. A part of a command line lacks them, because the program
/// may use their names.
pub fn further_arguments() -> Vec<Arg> {
    [argument(&BUILD), filled_argument(&ZONE)].into_iter().chain(Timing::arguments()).collect()
}

/// Adds the values of further options.
pub fn with_values(mut options: Options, matches: &ArgMatches, arguments: &[Arg]) -> Options {
    options.texts.add(matches, arguments);
    options
}

/// Gives the text of a setting by the name of its variable.
pub fn lookup(options: &Options) -> impl Fn(&'static str) -> Option<String> + Copy {
    |name| options.variable(name)
}

/// Prints why the node did not start, or why it stopped.
fn report_failure(error: slimcluster::Error) -> ExitCode {
    let text = match &error {
        slimcluster::Error::Start(error) => with_options(error),
        error => error.to_string(),
    };
    // Print on another thread, with a timeout. The process must exit even if stderr is a full pipe.
    let (printed, waiting) = std::sync::mpsc::channel();
    let _ = std::thread::Builder::new().spawn(move || printed.send(writeln!(io::stderr(), "{text}")));
    let _ = waiting.recv_timeout(std::time::Duration::from_secs(5));
    match error {
        // An I/O error means that the HTTP server did not start, for example because its address is in use.
        slimcluster::Error::Start(_) | slimcluster::Error::Io(_) | slimcluster::Error::Extension(_) => {
            ExitCode::from(EXIT_REFUSED)
        }
        _ => ExitCode::FAILURE,
    }
}
