//! Limits the rate of warnings that other nodes can cause, so that a flood can neither fill the log nor hide others.

use std::time::Duration;

use crate::Instant;
use crate::base::sorted::VecMap;

/// The same text is logged again after this time if its cause lasts.
const AGAIN_AFTER: Duration = Duration::from_secs(600);
/// The most texts of one subject that are logged without a pause.
const AT_ONCE_MAX: usize = 16;
/// The pause between further texts of the same subject.
const PAUSE: Duration = Duration::from_secs(10);

/// Subjects are limited separately, so a flood holds back only warnings of the same subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Subject {
    /// A node with another cluster id.
    OtherCluster,
    /// Another cluster with the same cluster id: a separately bootstrapped one, or this one before its recovery.
    Namesake,
    /// Two processes have the same identity.
    Identity,
    /// Two members have the same name.
    Name,
    /// A peer refuses this node, or cannot be dialled.
    Refused,
    /// A peer runs a release that cannot work with this build.
    Release,
    /// The bootstrap cannot continue.
    Forming,
    /// A snapshot cannot be written, sent or received.
    Snapshot,
}

#[derive(Debug, Default)]
pub(crate) struct Warnings {
    /// When each text was last logged.
    logged: VecMap<Subject, VecMap<String, Instant>>,
}

impl Warnings {
    /// Whether this text may be logged now.
    pub(crate) fn admit(&mut self, now: Instant, subject: Subject, text: &str) -> bool {
        let logged = self.logged.get_or_default(subject);
        logged.retain(|_, at| now.since(*at) < AGAIN_AFTER);
        let is_flood = logged.len() >= AT_ONCE_MAX && logged.values().any(|at| now.since(*at) < PAUSE);
        let is_admitted = !is_flood && !logged.contains_key(text);
        if is_admitted {
            logged.insert(text.to_owned(), now);
        }
        is_admitted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_is_held_back_and_what_lasts_is_said_again() {
        let mut warnings = Warnings::default();
        let mut admitted =
            |second: u64, subject, text: &str| warnings.admit(Instant::from_micros(second * 1_000_000), subject, text);
        let flood = (0..1_000).filter(|number| admitted(0, Subject::OtherCluster, &number.to_string())).count();
        assert_eq!(flood, AT_ONCE_MAX);
        assert!(admitted(0, Subject::Identity, "other subjects are not held back"));
        assert!(!admitted(9, Subject::OtherCluster, "soon"));
        assert!(admitted(10, Subject::OtherCluster, "later") && !admitted(30, Subject::OtherCluster, "later"));
        assert!(admitted(610, Subject::OtherCluster, "later"));
    }
}
