//! The command line of `slimcluster doctor`, which accepts every option of `slimcluster agent`.
//!
//! A wrong value must become a finding in the report, and not a usage error. So the options are parsed twice: first
//! without validation, and then by the agent's own parser, whose error becomes the finding.

use std::ffi::OsString;

use clap::builder::{OsStringValueParser, Resettable::Reset};
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Args, CommandFactory as _, FromArgMatches as _};
use slimcluster_options::Options;
use slimcluster_options::internal::explained;

use crate::node::Node;
use crate::{Arguments, agent};

/// Pass the options that the node will have. They are also read from the node's environment variables.
#[derive(Args)]
pub struct DoctorArgs {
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

/// Removes the validation from an option, so that a wrong or missing value does not end the command.
fn lenient(option: Arg) -> Arg {
    let option = option.required(false).required_unless_present(Reset).requires(Reset).conflicts_with(Reset);
    option.value_parser(OsStringValueParser::new())
}

/// The required options that were not given, each with a placeholder value.
pub(super) fn placeholders(given: &ArgMatches) -> Vec<(&'static str, &'static str)> {
    let is_given = |id| given.value_source(id).is_some_and(|source| source != ValueSource::DefaultValue);
    let mut all = vec![("name", "doctor"), ("cluster", "doctor"), ("nodes", "1"), ("data", "doctor")];
    // An ephemeral node keeps its state in memory, so it needs no data directory.
    let is_satisfied = |id| is_given(id) || (id == "data" && is_given("ephemeral"));
    all.retain(|(id, _)| !is_satisfied(*id));
    all
}

/// Parses the doctor's command line as that of an agent.
pub(super) fn parse_as_agent(given: &ArgMatches) -> Result<Options, String> {
    let mut line: Vec<OsString> = vec!["slimcluster".into(), "agent".into()];
    line.extend(placeholders(given).iter().map(|(option, value)| format!("--{option}={value}").into()));
    for option in options_of_the_agent() {
        let id = option.get_id().as_str();
        // Copy only the typed options. The agent's parser reads the environment variables by itself.
        if given.value_source(id) != Some(ValueSource::CommandLine) {
            continue;
        }
        let mut word = OsString::from(format!("--{}", option.get_long().unwrap_or(id)));
        let values = if option.get_action().takes_values() { given.get_raw(id) } else { None };
        for (at, value) in values.into_iter().flatten().enumerate() {
            word.push(if at == 0 { "=" } else { "," });
            word.push(value);
        }
        line.push(word);
    }
    let parsed = Arguments::command().try_get_matches_from(line).and_then(|matches| {
        let given = matches.subcommand_matches("agent").unwrap_or(&matches);
        Ok(agent::all_options(Options::from_arg_matches(given)?, given))
    });
    parsed.map_err(|error| {
        // Keep only the first paragraph of the message that the agent would print, as one line.
        let text = explained(error, &Arguments::command()).to_string();
        let problem = text.trim_start_matches("error: ").lines().take_while(|line| !line.is_empty());
        problem.map(str::trim).collect::<Vec<_>>().join(" ")
    })
}
