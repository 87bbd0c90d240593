//! Turns a `Variable` into an option of clap, and collects the texts of such options.
//!
//! The values stay text, because the library parses them, as it does the variables.

use std::collections::BTreeMap;

use clap::builder::StringValueParser;
use clap::{Arg, ArgAction, ArgMatches};
use slimcluster::internal::unless_empty;
use slimcluster::settings::{self, Variable};

use crate::values::Words;

/// The option that sets this variable: `--no-vote` for `SLIMCLUSTER_NO_VOTE`.
pub fn argument<T>(variable: &Variable<T>) -> Arg {
    let id = id_of(variable.name);
    let argument = Arg::new(&id).long(id.replace('_', "-")).help(variable.help()).env(unless_empty(variable.name));
    let argument = match variable.placeholder {
        Some(placeholder) => argument.value_name(placeholder).default_value(variable.default),
        None => argument.action(ArgAction::SetTrue),
    };
    match variable.words {
        [] => argument.value_parser(StringValueParser::new()),
        words => argument.value_parser(Words(words)),
    }
}

/// Like [`argument`], but an empty value on the command line is a mistake. Otherwise it would count as not set, and
/// `--etcd-user "$TYPO"` would switch the password off.
pub fn filled_argument<T: 'static>(variable: &Variable<T>) -> Arg {
    let parse = variable.parse;
    argument(variable).value_parser(move |text: &str| match settings::clean(text) {
        "" => Err(parse(text).err().unwrap_or_else(|| "give a value that is not empty".to_owned())),
        _ => Ok(text.to_owned()),
    })
}

pub(crate) fn id_of(variable: &str) -> String {
    variable.trim_start_matches("SLIMCLUSTER_").to_lowercase()
}

/// The values of options, from the command line, their variables or their defaults.
#[derive(Clone, Debug, Default)]
pub(crate) struct Texts(BTreeMap<String, String>);

impl Texts {
    /// Takes only the values of `arguments`, because a program may have a `--zone` of its own.
    pub fn add(&mut self, matches: &ArgMatches, arguments: &[Arg]) {
        for id in arguments.iter().map(|argument| argument.get_id().as_str()) {
            if let Some(values) = matches.get_many::<String>(id) {
                // A repeated option gives one list.
                self.0.insert(id.to_owned(), values.cloned().collect::<Vec<_>>().join(","));
            }
        }
    }

    pub fn get(&self, variable: &str) -> Option<String> {
        self.0.get(&id_of(variable)).cloned()
    }
}

/// Lets a program flatten `$part` into its own parser. The type needs the functions `arguments` and `of`.
macro_rules! part_of_a_command_line {
    ($part:ident) => {
        impl clap::Args for $part {
            fn group_id() -> Option<clap::Id> {
                Some(stringify!($part).into())
            }

            fn augment_args(command: clap::Command) -> clap::Command {
                let arguments = $part::arguments();
                let ids = arguments.iter().map(|argument| argument.get_id().clone());
                command.group(clap::ArgGroup::new(stringify!($part)).multiple(true).args(ids)).args(arguments)
            }

            fn augment_args_for_update(command: clap::Command) -> clap::Command {
                $part::augment_args(command)
            }
        }

        impl clap::FromArgMatches for $part {
            fn from_arg_matches(matches: &clap::ArgMatches) -> Result<Self, clap::Error> {
                $part::of(matches)
            }

            fn update_from_arg_matches(&mut self, matches: &clap::ArgMatches) -> Result<(), clap::Error> {
                $part::of(matches).map(|updated| *self = updated)
            }
        }
    };
}
pub(crate) use part_of_a_command_line;
