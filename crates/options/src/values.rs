//! Lets clap accept and refuse values as the library does for a variable.

use std::ffi::OsStr;

use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use clap::error::{ContextKind, ContextValue};
use clap::{Arg, Command, Error};
use slimcluster::settings;

/// A parser that accepts one of these words, in any letter case. The help lists them.
#[derive(Clone)]
pub(crate) struct Words(pub &'static [&'static str]);

impl TypedValueParser for Words {
    type Value = String;

    fn parse_ref(&self, command: &Command, argument: Option<&Arg>, value: &OsStr) -> Result<String, Error> {
        // Let clap's own parser word the error, because it lists the possible values.
        let refuse = |_| PossibleValuesParser::new(self.0).parse_ref(command, argument, value);
        settings::word(&value.to_string_lossy(), self.0).or_else(refuse)
    }

    fn possible_values(&self) -> Option<Box<dyn Iterator<Item = PossibleValue> + '_>> {
        Some(Box::new(self.0.iter().map(PossibleValue::new)))
    }
}

/// Clap names only the option of a wrong value. This names the variable instead, if the value has come from there.
pub fn explained(mut error: Error, command: &Command) -> Error {
    let (Some(ContextValue::String(option)), Some(ContextValue::String(value))) =
        (error.get(ContextKind::InvalidArg).cloned(), error.get(ContextKind::InvalidValue).cloned())
    else {
        return error;
    };
    // Clap writes the option with its placeholder, as in `--port <PORT>`, so take only the first word.
    if let Some(variable) = variable_of(command, option.split(' ').next().unwrap_or_default(), &value) {
        error.insert(ContextKind::InvalidArg, ContextValue::String(variable));
    }
    // A line end in the value would hide the rest of the message.
    error.insert(ContextKind::InvalidValue, ContextValue::String(value.escape_debug().to_string()));
    error
}

/// The environment variable behind `option`, if it has exactly this value.
fn variable_of(command: &Command, option: &str, value: &str) -> Option<String> {
    let named = command.get_arguments().filter(|argument| argument.get_long() == option.strip_prefix("--"));
    let variable = named.filter_map(Arg::get_env).find(|name| std::env::var_os(name).is_some_and(|set| set == value));
    let in_subcommands = || command.get_subcommands().find_map(|command| variable_of(command, option, value));
    variable.map(|name| name.to_string_lossy().into_owned()).or_else(in_subcommands)
}
