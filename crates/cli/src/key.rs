//! `slimcluster key` and `slimcluster token`: generates a cluster key, and derives the API token from one.

use std::path::PathBuf;

use rand::TryRng as _;
use rand::rngs::SysRng;
use slimcluster::internal;
use slimcluster::internal::unless_empty;
use slimcluster::settings::{self, variables};
use slimcluster_seal::{Key, KeyName, Scope};

/// Returns a new random cluster key as text, and its short name, which logs and the status show instead of the key.
pub fn generate() -> Result<(String, KeyName), String> {
    let mut secret = [0; 32];
    SysRng.try_fill_bytes(&mut secret).map_err(|error| format!("the system gives no random numbers: {error}"))?;
    let text = hex::encode(secret) + "\n";
    Ok((text, Key::new(&secret).name()))
}

/// Parses the value of `--scope`.
pub fn scope(text: &str) -> Result<Scope, String> {
    let is_named = |scope: &Scope| scope.name().eq_ignore_ascii_case(settings::clean(text));
    Scope::ALL.into_iter().find(is_named).ok_or_else(|| "give monitor, read or admin".to_owned())
}

/// Derives an API token from the cluster key in the environment. `None` if no key is set.
pub fn token_from_environment(scope: Scope) -> Option<Result<String, String>> {
    let key = unless_empty(variables::KEY.name).and_then(settings::variable);
    let file = unless_empty(variables::KEY_FILE.name).and_then(std::env::var_os).map(settings::path);
    (key.is_some() || file.is_some()).then(|| token(key, file.transpose()?, scope))
}

/// Returns an API token of the cluster key. During a key rotation, `key` is a list, and its first key counts.
pub fn token(key: Option<String>, file: Option<PathBuf>, scope: Scope) -> Result<String, String> {
    let ring = match (key, file) {
        (Some(key), _) => internal::keys(&key).map_err(|problem| format!("the key is refused: {problem}"))?,
        // Somebody may have given the key itself instead of a path. No message may show it.
        (None, Some(file)) if internal::keys(&file.to_string_lossy()).is_ok() => {
            return Err("SLIMCLUSTER_KEY_FILE has a key, not the path of a file: use SLIMCLUSTER_KEY".to_owned());
        }
        (None, Some(file)) => internal::keys_in(&file)
            .map_err(|problem| format!("the key file {} is refused: {problem}", file.display()))?,
        (None, None) => return Err("no key: set SLIMCLUSTER_KEY or SLIMCLUSTER_KEY_FILE, as for a node".to_owned()),
    };
    let token = ring.keys().next().map(|key| key.token(scope));
    token.ok_or_else(|| "the list of cluster keys is empty: `slimcluster key` generates a key".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_key_has_a_token() {
        let ((one, _), (two, _)) = (generate().unwrap(), generate().unwrap());
        assert_ne!(one, two);
        let token = |key: &str| token(Some(key.to_owned()), None, Scope::Admin).unwrap();
        assert_eq!((token(&one).len(), token(&one)), (64, token(&format!("none,{one}"))));
        assert_ne!(token(&one), token(&two));
    }
}
