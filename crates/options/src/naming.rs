//! Rewords start errors for a command line. The library names a setting by its environment variable, such as
//! `SLIMCLUSTER_SEEDS`, but a user who typed `--seeds` needs to read that.

use slimcluster::{StartError, settings};

use crate::Options;

/// The text of an error for a command line of your own, with `--seeds` in the place of `SLIMCLUSTER_SEEDS`.
///
/// It keeps the name of a variable that has given the value, or that has no option.
pub fn with_options(error: &StartError) -> String {
    let text = error.to_string();
    let text = match error {
        // Cut off the second remedy, `.allow_insecure()`, because the command line has no such option.
        StartError::Insecure { .. } => text.split(", or call ").next().unwrap_or_default(),
        // The user has set a variable, so the remedy must name variables, too.
        StartError::Option { option: "the variable", .. } => return text,
        _ => &text,
    };
    let words = text.split(' ').map(|word| {
        let name = word.trim_end_matches([',', ';', ':', '.']);
        option_for(name).map_or_else(|| word.to_owned(), |option| word.replace(name, &option))
    });
    words.collect::<Vec<_>>().join(" ")
}

/// The option to name instead of `variable`: if the user has typed it, or if it exists and the variable is not set.
fn option_for(variable: &str) -> Option<String> {
    let long = variable.strip_prefix("SLIMCLUSTER_")?.to_lowercase().replace('_', "-");
    let option = format!("--{long}");
    let is_typed = std::env::args_os().any(|argument| argument.to_string_lossy().split('=').next() == Some(&option));
    // `clean` strips white space and quotes. A variable with nothing else counts as not set.
    let is_set = std::env::var_os(variable).is_some_and(|value| !settings::clean(&value.to_string_lossy()).is_empty());
    let exists = Options::arguments().iter().any(|known| known.get_long() == Some(&long));
    (is_typed || exists && !is_set).then_some(option)
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_misspelled_variable_is_corrected_to_a_variable() {
        let problem = "it probably stands for SLIMCLUSTER_JOIN: correct its name".to_owned();
        let error = super::StartError::Option { option: "the variable", value: "SLIMCLUSTER_JION".to_owned(), problem };
        assert!(super::with_options(&error).contains("for SLIMCLUSTER_JOIN:"));
    }
}
