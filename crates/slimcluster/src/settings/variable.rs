//! `Variable`, the declaration of one environment variable.

use std::fmt;

use super::values;
use crate::error::StartError;

/// An environment variable, with its parser and its help. [`variables`](super::variables) has those of a node.
///
/// ```
/// use slimcluster::settings::{self, Variable};
///
/// const LIMIT: Variable<u64> = Variable::new("SLIMCLUSTER_UPLOAD_BYTES", "The largest upload.", settings::bytes);
///
/// assert_eq!(LIMIT.read(|_| Some("2KiB".to_owned()))?, Some(2_048));
/// let from_the_environment = LIMIT.read(settings::variable)?;
/// # Ok::<(), slimcluster::StartError>(())
/// ```
#[derive(Debug)]
#[non_exhaustive]
pub struct Variable<T> {
    /// The whole name, such as `SLIMCLUSTER_PORT`.
    pub name: &'static str,
    /// Parses a value. Its error is the remedy, such as "give true or false". A parser of your own should begin with
    /// [`clean`](super::clean), so that it ignores white space and quotes like ours.
    pub parse: fn(&str) -> Result<T, String>,
    /// The name of the value in the help of a command line, such as `DIR`. An option without one is a switch.
    pub placeholder: Option<&'static str>,
    /// The text that a command line uses if it gets none. [`Variable::read`] ignores it.
    pub default: Option<&'static str>,
    /// The allowed values, if they are a few words. Otherwise it is empty.
    pub words: &'static [&'static str],
    help: &'static str,
}

impl<T> Variable<T> {
    /// Declares a variable. An extension also lists its name in [`Extension::variables`](crate::Extension::variables).
    pub const fn new(name: &'static str, help: &'static str, parse: fn(&str) -> Result<T, String>) -> Self {
        Variable { name, parse, placeholder: None, default: None, words: &[], help }
    }

    /// Sets the [`placeholder`](Variable::placeholder).
    #[must_use]
    pub const fn shown_as(self, placeholder: &'static str) -> Self {
        Variable { placeholder: Some(placeholder), ..self }
    }

    pub(super) const fn or(self, default: &'static str) -> Self {
        Variable { default: Some(default), ..self }
    }

    pub(super) const fn one_of(self, words: &'static [&'static str]) -> Self {
        Variable { words, ..self }
    }

    /// The help for a command line, without the last full stop.
    pub fn help(&self) -> &'static str {
        self.help.trim().trim_end_matches('.')
    }

    /// Parses the value that `lookup` has for this name. An empty value counts as missing, because container platforms
    /// often set such.
    ///
    /// # Errors
    /// The value is wrong. The error names the variable, the value and the remedy. So read a secret with
    /// [`text`](super::text), and check it yourself.
    pub fn read(&self, lookup: impl Fn(&'static str) -> Option<String>) -> Result<Option<T>, StartError> {
        self.read_with(lookup, self.parse)
    }

    /// Like `read`, with a parser that knows further settings.
    pub(super) fn read_with<U>(
        &self,
        lookup: impl Fn(&'static str) -> Option<String>,
        parse: impl Fn(&str) -> Result<U, String>,
    ) -> Result<Option<U>, StartError> {
        let Some(text) = lookup(self.name).filter(|text| !values::clean(text).is_empty()) else { return Ok(None) };
        parse(&text).map(Some).map_err(|remedy| StartError::option(self.name, text, remedy))
    }
}

/// The name, for messages.
impl<T> fmt::Display for Variable<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}
