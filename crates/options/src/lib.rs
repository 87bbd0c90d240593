//! The command line of a node. Every option can also come from the environment.
//!
//! The examples and `slimcluster agent` use it. Your service can, too: [`run`] parses the command line of a program
//! that is one node, and [`Options`] is a part for a larger command line of `clap`.
//!
//! The library reads its settings as `SLIMCLUSTER_*` variables. So this crate turns each option back into the value of
//! its variable, and passes these to `slimcluster_quic::from_variables`. That function builds the node for either
//! transport, TCP or QUIC; the main crate alone knows only TCP.

mod naming;
mod os;
mod timing;
mod values;

use std::convert::Infallible;
use std::ffi::OsString;
use std::io::{self, IsTerminal as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr};
use std::process::ExitCode;
use std::sync::OnceLock;

use clap::error::ErrorKind;
use clap::{ArgAction, Args, CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use slimcluster::internal::unless_empty;
use slimcluster::settings::{self, variables};
use slimcluster::{ClusterBuilder, StartError};
use tracing_subscriber::EnvFilter;

use naming::with_options;
use os::try_bind;
pub use timing::Timing;
use values::explained;

/// The parts that only the command `slimcluster` needs. Any release may change them.
#[doc(hidden)]
pub mod internal {
    pub use crate::naming::with_options;
    pub use crate::values::explained;
}
use values::{Words, data, seconds};

/// The exit code for wrong options and for a node that does not start.
const EXIT_REFUSED: u8 = 2;

/// The node reads these at its start, unless the program has given them a value by then.
const READ_AT_START: [&str; 3] =
    [variables::MEMORY_LIMIT.name, variables::REQUIRE_TOKEN.name, variables::SQL_CACHE.name];

/// The value of `--build`. Programs may construct [`Options`] with a struct literal, so a new field would break them.
static BUILD: OnceLock<String> = OnceLock::new();
/// The value of `--zone`, which is no field of [`Options`] for the same reason.
static ZONE: OnceLock<String> = OnceLock::new();
/// The timing options, which are no fields of [`Options`] for the same reason.
static TIMING: OnceLock<Timing> = OnceLock::new();

/// The texts of a program in its help.
#[derive(Clone, Copy)]
pub struct Program {
    pub name: &'static str,
    pub about: &'static str,
    /// The program prints this before its usage if it gets no arguments.
    pub first_steps: &'static str,
}

// The command line either runs a node, or one of the program's own subcommands.
enum Invocation<C> {
    Serve(Box<Options>),
    Command(C),
}

#[derive(Parser)]
#[command(version, args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
struct CommandLine<C: Subcommand> {
    #[command(subcommand)]
    command: Option<C>,
    #[command(flatten)]
    options: Option<Options>,
    #[arg(help = variables::BUILD.help())]
    #[arg(long, value_name = "NAME", env = unless_empty(variables::BUILD.name), value_parser = variables::BUILD.parse)]
    build: Option<String>,
    #[arg(help = variables::ZONE.help())]
    #[arg(long, value_name = "NAME", env = unless_empty(variables::ZONE.name), value_parser = variables::ZONE.parse)]
    zone: Option<String>,
    #[command(flatten)]
    timing: Timing,
}

/// The options of one node.
#[derive(Args, Clone, Debug)]
pub struct Options {
    /// See [`variables::NAME`].
    #[arg(help = variables::NAME.help())]
    #[arg(long, env = unless_empty(variables::NAME.name), value_parser = variables::NAME.parse)]
    #[arg(default_value_t = slimcluster::internal::host_name().unwrap_or_default(), hide_default_value = true)]
    pub name: String,
    /// See [`variables::CLUSTER`].
    #[arg(help = variables::CLUSTER.help())]
    #[arg(long, value_name = "ID", env = unless_empty(variables::CLUSTER.name))]
    pub cluster: String,
    /// See [`variables::NODES`].
    #[arg(help = variables::NODES.help())]
    #[arg(long, value_name = "COUNT", env = unless_empty(variables::NODES.name), value_parser = variables::NODES.parse)]
    pub nodes: usize,
    /// See [`variables::DATA`].
    #[arg(help = variables::DATA.help())]
    #[arg(long, value_name = "DIR", env = unless_empty(variables::DATA.name), required_unless_present = "ephemeral")]
    #[arg(value_parser = data)]
    pub data: Option<String>,
    /// See [`variables::BIND`].
    #[arg(help = variables::BIND.help())]
    #[arg(long, value_name = "ADDRESS", env = unless_empty(variables::BIND.name), default_value = "127.0.0.1")]
    #[arg(value_parser = settings::text)]
    pub bind: String,
    /// See [`variables::PORT`].
    #[arg(help = variables::PORT.help())]
    #[arg(
        long,
        env = unless_empty(variables::PORT.name),
        default_value_t = 60_001,
        value_parser = variables::PORT.parse
    )]
    pub port: u16,
    /// See [`variables::TRANSPORT`].
    #[arg(help = variables::TRANSPORT.help())]
    #[arg(long, env = unless_empty(variables::TRANSPORT.name), default_value = "tcp")]
    #[arg(value_parser = Words(&["tcp", "quic"]))]
    pub transport: String,
    /// See [`variables::HTTP`].
    #[arg(help = variables::HTTP.help())]
    #[arg(
        long,
        value_name = "ADDRESS:PORT",
        env = unless_empty(variables::HTTP.name),
        default_value = "127.0.0.1:8081"
    )]
    #[arg(value_parser = variables::HTTP.parse)]
    pub http: SocketAddr,
    /// See [`variables::ADVERTISE`].
    #[arg(help = variables::ADVERTISE.help())]
    #[arg(
        long,
        value_name = "HOST",
        env = unless_empty(variables::ADVERTISE.name),
        value_parser = variables::ADVERTISE.parse
    )]
    pub advertise: Option<String>,
    /// See [`variables::SEEDS`].
    #[arg(help = variables::SEEDS.help())]
    #[arg(
        long,
        value_name = "HOST:PORT,...",
        env = unless_empty(variables::SEEDS.name),
        value_parser = variables::SEEDS.parse
    )]
    pub seeds: Option<String>,
    /// See [`variables::MULTICAST`].
    #[arg(help = variables::MULTICAST.help())]
    #[arg(long, value_name = "GROUP[:PORT]", env = unless_empty(variables::MULTICAST.name))]
    #[arg(value_parser = variables::MULTICAST.parse)]
    pub multicast: Option<String>,
    /// See [`variables::SERIALIZATION`].
    #[arg(help = variables::SERIALIZATION.help())]
    #[arg(long, env = unless_empty(variables::SERIALIZATION.name), default_value = "protobuf")]
    #[arg(value_parser = Words(&["json", "protobuf"]))]
    pub serialization: String,
    /// See [`variables::SNAPSHOT_BYTES`].
    #[arg(help = variables::SNAPSHOT_BYTES.help())]
    #[arg(
        long,
        value_name = "N",
        env = unless_empty(variables::SNAPSHOT_BYTES.name),
        value_parser = variables::SNAPSHOT_BYTES.parse
    )]
    pub snapshot_bytes: Option<u64>,
    /// See [`variables::JOIN`].
    #[arg(help = variables::JOIN.help())]
    #[arg(long, env = unless_empty(variables::JOIN.name), value_parser = variables::JOIN.parse)]
    pub join: bool,
    /// See [`variables::EPHEMERAL`].
    #[arg(help = variables::EPHEMERAL.help())]
    #[arg(long, env = unless_empty(variables::EPHEMERAL.name), value_parser = variables::EPHEMERAL.parse)]
    pub ephemeral: bool,
    /// See [`variables::NO_VOTE`].
    #[arg(help = variables::NO_VOTE.help())]
    #[arg(long, env = unless_empty(variables::NO_VOTE.name), value_parser = variables::NO_VOTE.parse)]
    pub no_vote: bool,
    /// See [`variables::REPLACE_AFTER`].
    #[arg(help = variables::REPLACE_AFTER.help())]
    #[arg(long, value_name = "SECONDS", env = unless_empty(variables::REPLACE_AFTER.name), value_parser = seconds)]
    pub replace_after: Option<f64>,
    /// See [`variables::LEASES`].
    #[arg(help = variables::LEASES.help())]
    #[arg(
        long,
        value_name = "DRIFT",
        env = unless_empty(variables::LEASES.name),
        value_parser = variables::LEASES.parse
    )]
    pub leases: Option<f64>,
}

impl Options {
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
        if let Err(error) = slimcluster_quic::from_variables(|name| self.variable(name)) {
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
        self.builder_with(&TIMING.get().cloned().unwrap_or_default())
    }

    /// Like [`Options::builder`], for a command line of your own that also has the options of [`Timing`].
    ///
    /// # Errors
    /// The options contradict each other, or one of them is wrong.
    pub fn builder_with(&self, timing: &Timing) -> Result<ClusterBuilder, StartError> {
        slimcluster_quic::from_variables(|name| self.variable(name).or_else(|| timing.variable(name)))
    }

    /// The value of an option, by the name of its environment variable.
    fn variable(&self, name: &'static str) -> Option<String> {
        let options = [
            (variables::NAME.name, Some(self.name.clone())),
            (variables::CLUSTER.name, Some(self.cluster.clone())),
            (variables::BUILD.name, BUILD.get().cloned()),
            (variables::ZONE.name, ZONE.get().cloned()),
            (variables::NODES.name, Some(self.nodes.to_string())),
            (variables::DATA.name, self.data.clone()),
            (variables::BIND.name, Some(self.bind.clone())),
            (variables::PORT.name, Some(self.port.to_string())),
            (variables::TRANSPORT.name, Some(self.transport.clone())),
            (variables::HTTP.name, Some(self.http.to_string())),
            (variables::ADVERTISE.name, self.advertise.clone()),
            (variables::SEEDS.name, self.seeds.clone()),
            (variables::MULTICAST.name, self.multicast.clone()),
            (variables::SERIALIZATION.name, Some(self.serialization.clone())),
            (variables::SNAPSHOT_BYTES.name, self.snapshot_bytes.map(|bytes| bytes.to_string())),
            (variables::LEASES.name, self.leases.map(|drift| drift.to_string())),
            (variables::JOIN.name, Some(self.join.to_string())),
            (variables::EPHEMERAL.name, Some(self.ephemeral.to_string())),
            (variables::NO_VOTE.name, Some(self.no_vote.to_string())),
            (variables::REPLACE_AFTER.name, self.replace_after.map(|seconds| seconds.to_string())),
        ];
        match options.into_iter().find(|(variable, _)| *variable == name) {
            Some((_, value)) => value,
            None if timing::NAMES.contains(&name) || READ_AT_START.contains(&name) => None,
            // A setting without an option comes from the real environment.
            None => settings::variable(name),
        }
    }
}

/// Runs a node with `serve` if the command line and the environment have its options. Otherwise prints help.
pub fn run(program: Program, serve: impl FnOnce(Options) -> slimcluster::Result<()>) -> ExitCode {
    // `Infallible` stands for a program without subcommands, so the closure is never called.
    run_or(program, serve, |none: Infallible| match none {})
}

/// Like [`run`], for a program that also has commands of its own.
pub fn run_or<C: Subcommand>(
    program: Program,
    serve: impl FnOnce(Options) -> slimcluster::Result<()>,
    command: impl FnOnce(C) -> ExitCode,
) -> ExitCode {
    let arguments: Vec<OsString> = std::env::args_os().collect();
    let configured = std::env::vars_os().any(|(name, _)| name.to_string_lossy().starts_with("SLIMCLUSTER_"));
    // The first argument is the name of the program, so the user has given nothing at all.
    if arguments.len() < 2 && !configured {
        eprintln!("{}\n{}", program.first_steps, clap_command::<C>(program).render_usage());
        return ExitCode::from(EXIT_REFUSED);
    }
    match parse_arguments(program, arguments) {
        Ok(Invocation::Command(own)) => command(own),
        Ok(Invocation::Serve(options)) => options.serve(serve),
        Err(error) => print_help_or_refusal(error, &clap_command::<C>(program)),
    }
}

/// Clap returns `--help` and `--version` as errors, too. Prints either of them, or the mistake in one line.
fn print_help_or_refusal(error: clap::Error, command: &clap::Command) -> ExitCode {
    if matches!(error.kind(), ErrorKind::DisplayHelp | ErrorKind::DisplayVersion) {
        println!("{error}");
        return ExitCode::SUCCESS;
    }
    eprintln!("{}", in_one_line(&explained(error, command)));
    ExitCode::from(EXIT_REFUSED)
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

fn clap_command<C: Subcommand>(program: Program) -> clap::Command {
    let command = CommandLine::<C>::command().name(program.name).about(program.about);
    // Allow `--seeds` several times, although its field is a single string.
    command.mut_arg("seeds", |seeds| seeds.action(ArgAction::Append))
}

fn parse_arguments<C: Subcommand>(program: Program, arguments: Vec<OsString>) -> Result<Invocation<C>, clap::Error> {
    let matches = clap_command::<C>(program).try_get_matches_from(arguments)?;
    let refused = |kind, reason| clap_command::<C>(program).error(kind, reason);
    match CommandLine::from_arg_matches(&matches)? {
        CommandLine { command: Some(command), .. } => Ok(Invocation::Command(command)),
        CommandLine { options: Some(options), build, zone, timing, .. } => {
            // These three are no fields of `Options`, so `Options::builder` finds them in statics.
            TIMING.get_or_init(|| timing);
            if let Some(build) = build {
                BUILD.get_or_init(|| build);
            }
            if let Some(zone) = zone {
                ZONE.get_or_init(|| zone);
            }
            // `--seeds` may be repeated, and the field has one list.
            let seeds = matches.get_many::<String>("seeds").map(|all| all.cloned().collect::<Vec<_>>().join(","));
            Ok(Invocation::Serve(Box::new(Options { seeds, ..options })))
        }
        _ => Err(refused(ErrorKind::MissingRequiredArgument, "--cluster, --nodes and --data are needed")),
    }
}

/// Clap prints several paragraphs. The first one names the problem.
fn in_one_line(error: &clap::Error) -> String {
    let text = error.to_string();
    let first = text.split("\n\n").next().unwrap_or_default();
    first.lines().map(str::trim).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    const PROGRAM: Program = Program { name: "test", about: "", first_steps: "" };

    #[test]
    fn the_check_of_an_address_finds_a_server_and_accepts_no_client() {
        let server = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        assert_eq!(try_bind(server.local_addr().unwrap()).unwrap_err().kind(), io::ErrorKind::AddrInUse);
        let checked = try_bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let client = std::net::TcpStream::connect(checked.local_addr().unwrap().as_socket().unwrap());
        assert!(client.is_err());
    }

    #[derive(Debug, PartialEq, Subcommand)]
    enum Command {
        Demo {
            #[arg(long)]
            keep: bool,
        },
    }

    fn parse(line: &str) -> Result<Invocation<Command>, clap::Error> {
        parse_arguments(PROGRAM, std::iter::once("test").chain(line.split_whitespace()).map(OsString::from).collect())
    }

    fn options(line: &str) -> Result<Options, String> {
        match parse(line) {
            Ok(Invocation::Serve(options)) => options.builder().map(|_| *options).map_err(|error| error.to_string()),
            Ok(Invocation::Command(command)) => Err(format!("{command:?}")),
            Err(error) => Err(in_one_line(&error)),
        }
    }

    const NODE: &str = "--name n1 --cluster c --nodes 3 --data d";

    #[test]
    fn defaults() {
        let options = options(&format!("{NODE} --seeds [::1]:60001,n2:60001")).unwrap();
        assert_eq!((options.bind.as_str(), options.port), ("127.0.0.1", 60_001));
        assert_eq!(options.http, "127.0.0.1:8081".parse().unwrap());
        assert_eq!(options.transport, "tcp");
    }

    #[test]
    fn seeds_may_be_repeated() {
        let options = options(&format!("{NODE} --seeds a:1,b:2 --seeds c:3")).unwrap();
        assert_eq!(options.seeds.as_deref(), Some("a:1,b:2,c:3"));
    }

    #[test]
    fn the_build_reaches_the_builder() {
        let options = options(&format!("{NODE} --seeds a:1 --build 1.4.2 --zone b")).unwrap();
        assert_eq!(options.variable("SLIMCLUSTER_ZONE").as_deref(), Some("b"));
        assert_eq!(options.variable("SLIMCLUSTER_BUILD").as_deref(), Some("1.4.2"));
    }

    #[test]
    fn quic_can_be_selected() {
        let options = options(&format!("{NODE} --seeds a:1 --transport quic")).unwrap();
        assert_eq!(options.variable("SLIMCLUSTER_TRANSPORT").as_deref(), Some("quic"));
    }

    #[test]
    fn what_cannot_work_is_refused_in_one_line() {
        for line in [
            NODE,
            &format!("{NODE} --seeds ,"),
            &format!("{NODE} --seeds a:1 --port 70000"),
            &format!("{NODE} --multicast 127.0.0.1"),
            &format!("{NODE} --seeds a:1 --transport udp"),
            "--name n1 --seeds a:1",
            "demo --name n1",
            "--unknown",
        ] {
            let reason = options(line).map(|_| ()).unwrap_err();
            assert!(!reason.is_empty() && reason.lines().count() == 1, "{line}: {reason}");
        }
    }

    #[test]
    fn a_refused_http_address_says_what_is_expected() {
        for wrong in ["localhost:8081", "8081", "127.0.0.1", ":8081"] {
            let reason = options(&format!("{NODE} --seeds a:1 --http {wrong}")).map(|_| ()).unwrap_err();
            assert!(reason.contains(wrong) && reason.contains("such as 127.0.0.1:8081"), "{reason}");
        }
    }

    #[test]
    fn a_program_may_have_commands() {
        assert!(matches!(parse("demo"), Ok(Invocation::Command(Command::Demo { keep: false }))));
        assert!(matches!(parse("demo --keep"), Ok(Invocation::Command(Command::Demo { keep: true }))));
    }
}
