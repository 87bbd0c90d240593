//! The command line of a node. Every option can also come from the environment.
//!
//! The examples and `slimcluster agent` use it. Your service can, too: [`run`] parses the command line of a program
//! that is one node, and [`Options`] is a part for a larger command line of `clap`.
//!
//! The library reads its settings as `SLIMCLUSTER_*` variables. So this crate passes the text of each option to
//! `slimcluster_quic::from_variables`, under the name of its variable. That function parses them, and builds the node
//! for either transport, TCP or QUIC.

mod arguments;
mod naming;
mod node;
mod os;
mod timing;
mod values;

use std::convert::Infallible;
use std::ffi::OsString;
use std::process::ExitCode;

use clap::error::ErrorKind;
use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};

pub use node::Options;
use node::{further_arguments, with_values};
pub use timing::Timing;
use values::explained;

/// The parts that only the command `slimcluster` needs. Any release may change them.
#[doc(hidden)]
pub mod internal {
    pub use crate::arguments::{argument, filled_argument};
    pub use crate::naming::with_options;
    pub use crate::node::{further_arguments, lookup, with_values};
    pub use crate::values::explained;
}

/// The exit code for wrong options and for a node that does not start.
const EXIT_REFUSED: u8 = 2;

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

fn clap_command<C: Subcommand>(program: Program) -> clap::Command {
    CommandLine::<C>::command().name(program.name).about(program.about).args(further_arguments())
}

fn parse_arguments<C: Subcommand>(program: Program, arguments: Vec<OsString>) -> Result<Invocation<C>, clap::Error> {
    let matches = clap_command::<C>(program).try_get_matches_from(arguments)?;
    let refused = |kind, reason| clap_command::<C>(program).error(kind, reason);
    match CommandLine::from_arg_matches(&matches)? {
        CommandLine { command: Some(command), .. } => Ok(Invocation::Command(command)),
        CommandLine { options: Some(options), .. } => {
            Ok(Invocation::Serve(Box::new(with_values(options, &matches, &further_arguments()))))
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
    use std::io;

    use super::node::lookup;
    use super::os::try_bind;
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
        let texts = ["SLIMCLUSTER_BIND", "SLIMCLUSTER_PORT", "SLIMCLUSTER_TRANSPORT"].map(lookup(&options));
        assert_eq!(texts.map(Option::unwrap), ["127.0.0.1", "60001", "tcp"]);
        assert_eq!(options.http, "127.0.0.1:8081".parse().unwrap());
    }

    #[test]
    fn seeds_may_be_repeated() {
        let options = options(&format!("{NODE} --seeds a:1,b:2 --seeds c:3")).unwrap();
        assert_eq!(lookup(&options)("SLIMCLUSTER_SEEDS").as_deref(), Some("a:1,b:2,c:3"));
    }

    #[test]
    fn the_build_reaches_the_builder() {
        let options = options(&format!("{NODE} --seeds a:1 --build 1.4.2 --zone b")).unwrap();
        assert_eq!(lookup(&options)("SLIMCLUSTER_ZONE").as_deref(), Some("b"));
        assert_eq!(lookup(&options)("SLIMCLUSTER_BUILD").as_deref(), Some("1.4.2"));
    }

    #[test]
    fn quic_can_be_selected() {
        let options = options(&format!("{NODE} --seeds a:1 --transport quic")).unwrap();
        assert_eq!(lookup(&options)("SLIMCLUSTER_TRANSPORT").as_deref(), Some("quic"));
    }

    #[test]
    fn what_cannot_work_is_refused_in_one_line() {
        for line in [
            NODE,
            &format!("{NODE} --seeds ,"),
            &format!("{NODE} --seeds a:1 --port 70000"),
            &format!("{NODE} --multicast 127.0.0.1"),
            &format!("{NODE} --seeds a:1 --port="),
            &format!("{NODE} --seeds a:1 --zone="),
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
    fn a_program_keeps_its_own_option_with_the_name_of_a_setting() {
        #[derive(Parser)]
        struct Own {
            #[arg(long)]
            zone: u8,
            #[command(flatten)]
            node: Option<Options>,
        }
        let own = Own::parse_from(format!("own {NODE} --zone 7").split(' '));
        assert_eq!((own.zone, lookup(&own.node.unwrap())("SLIMCLUSTER_ZONE")), (7, None));
    }

    #[test]
    fn a_program_may_have_commands() {
        assert!(matches!(parse("demo"), Ok(Invocation::Command(Command::Demo { keep: false }))));
        assert!(matches!(parse("demo --keep"), Ok(Invocation::Command(Command::Demo { keep: true }))));
    }
}
