//! The doctor takes every option of the agent, and lets the agent's parser judge them.

use std::ffi::OsString;

use clap::builder::{FalseyValueParser, OsStringValueParser, Resettable::Reset};
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Args, CommandFactory as _, Parser as _};
use slimcluster_options::explained;

use crate::node::Node;
use crate::{Arguments, Command};

/// Pass the options that the node will have. They are also read from the node's environment variables.
#[derive(Args)]
pub struct Patient {
    /// Prints JSON, for scripts.
    #[arg(long)]
    pub(super) json: bool,
    /// A node that is already running. Its clock is compared with this host's clock.
    #[command(flatten)]
    pub(super) node: Node,
}

pub fn with_options_of_the_agent(doctor: clap::Command) -> clap::Command {
    doctor.args(options_of_the_agent().into_iter().map(lenient))
}

fn options_of_the_agent() -> Vec<Arg> {
    Arguments::command().find_subcommand("agent").into_iter().flat_map(clap::Command::get_arguments).cloned().collect()
}

/// A wrong or missing value must become a finding.
fn lenient(option: Arg) -> Arg {
    let option = option.required(false).required_unless_present(Reset).requires(Reset).conflicts_with(Reset);
    match option.get_id().as_str() {
        // Releases have promised exit code 2 for these.
        "port" | "data" => option,
        "seeds" => option.value_parser(OsStringValueParser::new()).action(ArgAction::Append),
        _ if option.get_action().takes_values() => option.value_parser(OsStringValueParser::new()),
        _ => option.value_parser(FalseyValueParser::new()),
    }
}

/// The required options that were not given, each with a value that stands in.
pub(super) fn stand_ins(given: &ArgMatches) -> Vec<(&'static str, &'static str)> {
    let is_given = |id| given.value_source(id).is_some_and(|source| source != ValueSource::DefaultValue);
    let mut all = vec![("name", "doctor"), ("cluster", "doctor"), ("nodes", "1"), ("data", "doctor")];
    all.retain(|(id, _)| !(is_given(id) || *id == "data" && is_given("ephemeral")));
    all
}

/// Parses the doctor's command line as that of an agent.
pub(super) fn as_agent(given: &ArgMatches) -> Result<Command, String> {
    let mut line: Vec<OsString> = vec!["slimcluster".into(), "agent".into()];
    line.extend(stand_ins(given).iter().map(|(option, value)| format!("--{option}={value}").into()));
    for option in options_of_the_agent() {
        let id = option.get_id().as_str();
        if given.value_source(id) != Some(ValueSource::CommandLine) {
            continue;
        }
        let mut word = OsString::from(format!("--{}", option.get_long().unwrap_or(id)));
        let values = given.get_raw(id).filter(|_| option.get_action().takes_values());
        for (at, value) in values.into_iter().flatten().enumerate() {
            word.push(if at == 0 { "=" } else { "," });
            word.push(value);
        }
        line.push(word);
    }
    Arguments::try_parse_from(line).map(|arguments| arguments.command).map_err(|error| {
        let text = explained(error, &Arguments::command()).to_string();
        let problem = text.trim_start_matches("error: ").lines().take_while(|line| !line.is_empty());
        problem.map(str::trim).collect::<Vec<_>>().join(" ")
    })
}
