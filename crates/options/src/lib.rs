//! The command line of a node. Every option can also come from the environment.
//!
//! The examples and `slimcluster agent` use it. Your service can, too: [`run`] parses the command line of a program
//! that is one node, and [`Options`] is a part for a larger command line of `clap`.
//!
//! The library reads its settings as `SLIMCLUSTER_*` variables. So this crate turns each option back into the value of
//! its variable, and passes these to `slimcluster_quic::from_variables`. That function builds the node for either
//! transport, TCP or QUIC; the main crate alone knows only TCP.

mod naming;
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
use slimcluster::settings::{self, unless_empty};
use slimcluster::{ClusterBuilder, StartError};
use socket2::{Domain, Socket, Type};
use tracing_subscriber::EnvFilter;

pub use naming::with_options;
pub use timing::Timing;
pub use values::explained;
use values::{Words, data, seconds};

/// The exit code for wrong options and for a node that does not start.
const EXIT_REFUSED: u8 = 2;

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
    /// A name for this version of the program, such as 1.4.2. `slimcluster status` and the dashboard show it.
    #[arg(long, value_name = "NAME", env = unless_empty("SLIMCLUSTER_BUILD"), value_parser = settings::text)]
    build: Option<String>,
    /// The availability zone of this node. The leader spreads the voters over the zones.
    #[arg(long, value_name = "NAME", env = unless_empty("SLIMCLUSTER_ZONE"), value_parser = settings::text)]
    zone: Option<String>,
    #[command(flatten)]
    timing: Timing,
}

/// The options of one node.
#[derive(Args, Clone, Debug)]
pub struct Options {
    /// The name of this node, unique in its cluster; the host name by default.
    #[arg(long, env = unless_empty("SLIMCLUSTER_NAME"), value_parser = settings::text)]
    #[arg(default_value_t = settings::host_name().unwrap_or_default(), hide_default_value = true)]
    pub name: String,
    /// The id of the cluster to form or join: a name that you choose, the same on all nodes.
    #[arg(long, value_name = "ID", env = unless_empty("SLIMCLUSTER_CLUSTER"))]
    pub cluster: String,
    /// The number of nodes that bootstrap a new cluster. The cluster forms once this many nodes have found each other.
    #[arg(long, value_name = "COUNT", env = unless_empty("SLIMCLUSTER_NODES"), value_parser = settings::nodes)]
    pub nodes: usize,
    /// The data directory, in which this node stores its identity, Raft log and state across restarts.
    #[arg(long, value_name = "DIR", env = unless_empty("SLIMCLUSTER_DATA"), required_unless_present = "ephemeral")]
    #[arg(value_parser = data)]
    pub data: Option<String>,
    /// The address to listen on for other nodes.
    #[arg(long, value_name = "ADDRESS", env = unless_empty("SLIMCLUSTER_BIND"), default_value = "127.0.0.1")]
    #[arg(value_parser = settings::text)]
    pub bind: String,
    /// The port to listen on for other nodes.
    #[arg(long, env = unless_empty("SLIMCLUSTER_PORT"), default_value_t = 60_001, value_parser = settings::port)]
    pub port: u16,
    /// The transport between nodes, which must be the same on all nodes: tcp uses --port with both UDP and TCP, quic
    /// only with UDP.
    #[arg(long, env = unless_empty("SLIMCLUSTER_TRANSPORT"), default_value = "tcp")]
    #[arg(value_parser = Words(&["tcp", "quic"]))]
    pub transport: String,
    /// The address on which this node's HTTP server listens.
    #[arg(long, value_name = "ADDRESS:PORT", env = unless_empty("SLIMCLUSTER_HTTP"), default_value = "127.0.0.1:8081")]
    #[arg(value_parser = settings::address)]
    pub http: SocketAddr,
    /// The host at which other nodes reach this node, if it differs from the --bind address.
    #[arg(long, value_name = "HOST", env = unless_empty("SLIMCLUSTER_ADVERTISE"), value_parser = settings::text)]
    pub advertise: Option<String>,
    /// The addresses that this node contacts to find its cluster. Host names are resolved again at every attempt. The
    /// list may include this node's own address.
    #[arg(long, value_name = "HOST:PORT,...", env = unless_empty("SLIMCLUSTER_SEEDS"), value_parser = settings::text)]
    pub seeds: Option<String>,
    /// A multicast group through which nodes on the same network discover each other; the default port is 60000.
    #[arg(long, value_name = "GROUP[:PORT]", env = unless_empty("SLIMCLUSTER_MULTICAST"))]
    #[arg(value_parser = settings::text)]
    pub multicast: Option<String>,
    /// The encoding of messages between the nodes.
    #[arg(long, env = unless_empty("SLIMCLUSTER_SERIALIZATION"), default_value = "protobuf")]
    #[arg(value_parser = Words(&["json", "protobuf"]))]
    pub serialization: String,
    /// Takes a snapshot when the Raft log has grown by this many bytes, or by the size of the last snapshot if that is
    /// larger. The option's maximum is 256MiB. The default is 64MiB to 128MiB, depending on the size of the state.
    #[arg(long, value_name = "N", env = unless_empty("SLIMCLUSTER_SNAPSHOT_BYTES"), value_parser = settings::bytes)]
    pub snapshot_bytes: Option<u64>,
    /// Only joins an existing cluster, and never bootstraps a new one.
    #[arg(long, env = unless_empty("SLIMCLUSTER_JOIN"), value_parser = settings::flag)]
    pub join: bool,
    /// Keeps this node's data in memory only; do not pass --data. Before a graceful shutdown, the node passes its vote
    /// to another node.
    #[arg(long, env = unless_empty("SLIMCLUSTER_EPHEMERAL"), value_parser = settings::flag)]
    pub ephemeral: bool,
    /// Joins an existing cluster as a permanent learner: a node that receives all data but never votes.
    #[arg(long, env = unless_empty("SLIMCLUSTER_NO_VOTE"), value_parser = settings::flag)]
    pub no_vote: bool,
    /// Replaces a voter with another node after the voter has been unreachable for this time; 60s by default. A new
    /// node with the same name replaces the voter after 10s, or after this time if it is shorter.
    #[arg(long, value_name = "SECONDS", env = unless_empty("SLIMCLUSTER_REPLACE_AFTER"), value_parser = seconds)]
    pub replace_after: Option<f64>,
    /// Enables lease reads, which save a round trip by relying on clocks. The value is the maximum clock drift as a
    /// fraction: with 0.1, no node's clock may run more than 10% fast or slow.
    #[arg(long, value_name = "DRIFT", env = unless_empty("SLIMCLUSTER_LEASES"), value_parser = settings::share)]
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

    /// The node that the options describe.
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
        match name {
            "SLIMCLUSTER_NAME" => Some(self.name.clone()),
            "SLIMCLUSTER_CLUSTER" => Some(self.cluster.clone()),
            "SLIMCLUSTER_BUILD" => BUILD.get().cloned(),
            "SLIMCLUSTER_ZONE" => ZONE.get().cloned(),
            "SLIMCLUSTER_NODES" => Some(self.nodes.to_string()),
            "SLIMCLUSTER_DATA" => self.data.clone(),
            "SLIMCLUSTER_BIND" => Some(self.bind.clone()),
            "SLIMCLUSTER_PORT" => Some(self.port.to_string()),
            "SLIMCLUSTER_TRANSPORT" => Some(self.transport.clone()),
            "SLIMCLUSTER_HTTP" => Some(self.http.to_string()),
            "SLIMCLUSTER_ADVERTISE" => self.advertise.clone(),
            "SLIMCLUSTER_SEEDS" => self.seeds.clone(),
            "SLIMCLUSTER_MULTICAST" => self.multicast.clone(),
            "SLIMCLUSTER_SERIALIZATION" => Some(self.serialization.clone()),
            "SLIMCLUSTER_SNAPSHOT_BYTES" => self.snapshot_bytes.map(|bytes| bytes.to_string()),
            "SLIMCLUSTER_LEASES" => self.leases.map(|drift| drift.to_string()),
            "SLIMCLUSTER_JOIN" => Some(self.join.to_string()),
            "SLIMCLUSTER_EPHEMERAL" => Some(self.ephemeral.to_string()),
            "SLIMCLUSTER_NO_VOTE" => Some(self.no_vote.to_string()),
            "SLIMCLUSTER_REPLACE_AFTER" => self.replace_after.map(|seconds| seconds.to_string()),
            // These settings have no option, so they come from the real environment.
            "SLIMCLUSTER_ADVERTISE_HTTP"
            | "SLIMCLUSTER_STOP_DELAY"
            | "SLIMCLUSTER_INITIAL_NAMES"
            | "SLIMCLUSTER_SEEDS_COMPLETE"
            | "SLIMCLUSTER_STABLE_IDENTITY" => settings::variable(name),
            _ => None,
        }
    }
}

/// Binds `address` as a server would, but does not listen. A listener would accept early clients, and reset them.
fn try_bind(address: SocketAddr) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    socket.bind(&address.into())?;
    Ok(socket)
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
