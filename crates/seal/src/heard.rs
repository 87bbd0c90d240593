//! Diagnoses mismatched cluster keys. It records which keys other nodes have used recently, counts the messages that
//! this node has refused, and writes rate-limited warnings for the log.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use crate::{Key, KeyName, Keyring, Refused};

/// Other nodes send at least every few seconds. The same refusal is logged at most once in this time.
const RECENT: Duration = Duration::from_secs(60);
/// The most key conflicts that are reported at a time, so that a flood from many addresses cannot fill the log.
const CONFLICTS_MAX: usize = 8;
/// A *hang-up* is a connection that the peer closes during the handshake. A node that starts or stops may do that, too.
/// Only a wrong key makes it do so this often, and for [`HANG_UPS_FOR_MIN`].
const HANG_UPS_MIN: u32 = 3;
const HANG_UPS_FOR_MIN: Duration = Duration::from_secs(2);
/// At this number of peers, all their hang-ups are forgotten.
const HANGING_UP_MAX: usize = 1_024;

/// The keys and refusals that this node has seen. All times are counted from the start of the process. The address of
/// another node has port 0 if that node opened the connection, because its listening port is then unknown.
#[doc(alias = "key diagnostics")]
#[derive(Debug, Default)]
pub struct Heard {
    /// When each key was heard last. `None` stands for plaintext.
    keys: BTreeMap<Option<KeyName>, Duration>,
    /// The number of refusals for each reason.
    refusals: BTreeMap<&'static str, u64>,
    /// When a forged message was last logged.
    logged: Option<Duration>,
    conflicts: Vec<Conflict>,
    /// How often each peer has hung up since its last handshake, and when it first did.
    hang_ups: BTreeMap<SocketAddr, (u32, Duration)>,
}

/// Another node uses another key.
#[derive(Debug)]
struct Conflict {
    with: SocketAddr,
    logged: Duration,
    text: String,
}

impl Heard {
    /// A message of `from` was accepted, with this key or as plaintext.
    pub fn opened(&mut self, now: Duration, from: SocketAddr, key: Option<KeyName>) {
        self.keys.insert(key, now);
        self.conflicts.retain(|conflict| conflict.with != from);
    }

    /// The other node accepts the key of this one.
    pub fn agrees(&mut self, other: SocketAddr) {
        self.hang_ups.remove(&other);
        self.conflicts.retain(|conflict| conflict.with != other);
    }

    /// Counts a refusal. Returns a message for the log, if there is news.
    pub fn refused(&mut self, now: Duration, from: SocketAddr, reason: Refused, ring: &Keyring) -> Option<String> {
        *self.refusals.entry(reason.text()).or_default() += 1;
        let who = name(from);
        let ours = describe_own_key(ring);
        match reason {
            Refused::UnknownKey(key) => {
                self.conflict_with(now, from, format!("{who} uses key {key}, but this node uses {ours}"))
            }
            Refused::Plaintext => {
                self.conflict_with(now, from, format!("{who} uses no key, but this node uses {ours}"))
            }
            // The network may double datagrams.
            Refused::Repeated => None,
            Refused::Forged => {
                let may_log = self.logged.is_none_or(|at| now.saturating_sub(at) >= RECENT);
                may_log.then(|| {
                    self.logged = Some(now);
                    format!(
                        "bytes from {who} were refused: {}. If this repeats, check which program sends to this port \
                         from there",
                        reason.text()
                    )
                })
            }
        }
    }

    /// Another node has closed a connection as soon as this one had begun it. Returns a message for the log.
    pub fn hung_up(&mut self, now: Duration, peer: SocketAddr, ring: &Keyring) -> Option<String> {
        if self.hang_ups.len() >= HANGING_UP_MAX {
            self.hang_ups.clear();
        }
        let (count, first) = self.hang_ups.entry(peer).or_insert((0, now));
        *count = count.saturating_add(1);
        if *count < HANG_UPS_MIN || now.saturating_sub(*first) < HANG_UPS_FOR_MIN {
            return None;
        }
        self.conflict_with(
            now,
            peer,
            format!("{peer} hung up at once, perhaps because it does not accept {}", describe_own_key(ring)),
        )
    }

    /// Records a conflict. Returns its message for the log, unless that was logged recently or there are too many.
    fn conflict_with(&mut self, now: Duration, with: SocketAddr, problem: String) -> Option<String> {
        let text = problem + ": give every node the same SLIMCLUSTER_KEY, and change it only in the documented steps";
        let is_old = |conflict: &Conflict| now.saturating_sub(conflict.logged) >= RECENT;
        if let Some(known) = self.conflicts.iter_mut().find(|known| known.with == with && known.text == text) {
            return is_old(known).then(|| {
                known.logged = now;
                text
            });
        }
        if self.conflicts.len() >= CONFLICTS_MAX {
            // Make room by dropping an old conflict. If all are recent, the new one is not reported.
            let old = self.conflicts.iter().position(is_old)?;
            self.conflicts.remove(old);
        }
        self.conflicts.push(Conflict { with, logged: now, text: text.clone() });
        Some(text)
    }

    /// The keys that were heard in the last minute, and `None` if plaintext was.
    pub fn keys(&self, now: Duration) -> impl Iterator<Item = Option<KeyName>> {
        self.keys.iter().filter(move |(_, at)| now.saturating_sub(**at) < RECENT).map(|(key, _)| *key)
    }

    /// Another node uses another key. This may be the reason why a node finds no cluster.
    pub fn conflict(&self, now: Duration) -> Option<&str> {
        // A lasting conflict is logged again only after `RECENT`, so it counts for twice that time.
        let lately = self.conflicts.iter().filter(|conflict| now.saturating_sub(conflict.logged) < 2 * RECENT);
        lately.max_by_key(|conflict| conflict.logged).map(|conflict| conflict.text.as_str())
    }

    /// How many messages and connections were refused for each reason.
    pub fn refusals(&self) -> impl Iterator<Item = (&'static str, u64)> {
        self.refusals.iter().map(|(reason, count)| (*reason, *count))
    }
}

fn describe_own_key(ring: &Keyring) -> String {
    ring.sealing().map(Key::name).map_or("no key".to_owned(), |name| format!("key {name}"))
}

fn name(other: SocketAddr) -> String {
    if other.port() == 0 { other.ip().to_string() } else { other.to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FROM: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 5)), 60_001);

    fn at(second: u64) -> Duration {
        Duration::from_secs(second)
    }

    #[test]
    fn refusals_are_counted_and_the_same_is_logged_once_a_minute() {
        let ring: Keyring = Key::new(&[1; 32]).into();
        let (ours, theirs) = (Key::new(&[1; 32]).name(), Key::new(&[2; 32]).name());
        let mut heard = Heard::default();
        let mut refuse = |second, reason| heard.refused(at(second), FROM, reason, &ring);
        assert_eq!(refuse(4, Refused::Repeated), None);
        assert_eq!(
            refuse(4, Refused::Forged).unwrap(),
            "bytes from 10.0.0.5:60001 were refused: forged or damaged. If this repeats, check which program \
             sends to this port from there"
        );
        let logged = refuse(5, Refused::UnknownKey(theirs)).unwrap();
        let problem = format!("10.0.0.5:60001 uses key {theirs}, but this node uses key {ours}: give every node");
        assert!(logged.starts_with(&problem), "{logged}");
        assert_eq!(refuse(64, Refused::UnknownKey(theirs)), None);
        // Somebody has corrected the key, but it is still wrong.
        assert!(refuse(64, Refused::Plaintext).unwrap().starts_with("10.0.0.5:60001 uses no key"));
        assert_eq!(refuse(65, Refused::UnknownKey(theirs)), Some(logged.clone()));
        assert_eq!(heard.conflict(at(66)), Some(&logged[..]));
        heard.opened(at(67), FROM, Some(ours));
        assert_eq!(heard.conflict(at(67)), None);
        let refusals: Vec<_> = heard.refusals().collect();
        assert_eq!(
            refusals,
            [("forged or damaged", 1), ("not sealed", 1), ("repeated", 1), ("sealed with an unknown key", 3)]
        );
    }

    #[test]
    fn a_flood_fills_no_log_and_hides_no_conflict_for_long() {
        let ring: Keyring = Key::new(&[1; 32]).into();
        let mut heard = Heard::default();
        let mut logged = 0;
        for number in 0..60_000_u32 {
            let from = SocketAddr::new(number.to_be_bytes().into(), 1);
            let now = Duration::from_millis(number.into());
            logged += usize::from(heard.refused(now, from, Refused::Plaintext, &ring).is_some());
        }
        assert_eq!(logged, CONFLICTS_MAX);
        assert!(heard.refused(at(61), FROM, Refused::Plaintext, &ring).is_some());
    }

    #[test]
    fn only_a_peer_that_keeps_hanging_up_makes_the_key_suspect() {
        let (ring, mut heard) = (Key::new(&[1; 32]).into(), Heard::default());
        for second in [1, 1, 1, 1] {
            assert_eq!(heard.hung_up(at(second), FROM, &ring), None);
        }
        heard.agrees(FROM);
        assert_eq!([10, 20, 21].map(|second| heard.hung_up(at(second), FROM, &ring).is_some()), [false, false, true]);
    }

    #[test]
    fn keys_are_forgotten_after_a_minute() {
        let mut heard = Heard::default();
        heard.opened(at(1), FROM, None);
        heard.opened(at(50), FROM, Some(KeyName([1; 4])));
        assert_eq!(heard.keys(at(60)).collect::<Vec<_>>(), [None, Some(KeyName([1; 4]))]);
        assert_eq!(heard.keys(at(61)).collect::<Vec<_>>(), [Some(KeyName([1; 4]))]);
    }
}
