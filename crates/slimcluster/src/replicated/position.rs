//! `EventPosition`, the cursor with which a subscriber resumes the events of a state machine, also on another node.
//!
//! Its text is `CLUSTER-INDEX-NUMBER`: a hash of the cluster's uuid, the log index of the command, and the number of
//! the event within that command.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use slimcluster_core::machine::Place;
use slimcluster_core::{ClusterUuid, Index};

use super::subscriber::EventError;

/// The position of an event. It means the same on every node of the cluster, and later events have greater positions.
///
/// Its text has at most 48 characters, and fits the `id` of a server-sent event. Serde uses the same text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[doc(alias = "cursor")]
pub struct EventPosition {
    /// The cluster's uuid, folded to 64 bits. A recovered cluster reuses log indices, and only its new uuid tells its
    /// positions from the old ones.
    pub(super) cluster: u64,
    /// The log index of the command, and the number of the event within it.
    pub(super) place: Place,
}

impl EventPosition {
    pub(super) fn new(uuid: ClusterUuid, place: Place) -> Self {
        EventPosition { cluster: (uuid.0 >> 64) as u64 ^ uuid.0 as u64, place }
    }

    /// The log position of the command that has emitted the event, as [`ApplyContext::index`] gave it.
    ///
    /// [`ApplyContext::index`]: crate::ApplyContext::index
    pub fn index(self) -> Index {
        self.place.index
    }
}

impl fmt::Display for EventPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}-{}-{}", self.cluster, self.place.index.0, self.place.number)
    }
}

impl FromStr for EventPosition {
    type Err = EventError;

    fn from_str(text: &str) -> Result<Self, EventError> {
        let parse = || {
            let (cluster, place) = text.trim().split_once('-')?;
            let (index, number) = place.split_once('-')?;
            let place = Place { index: Index(index.parse().ok()?), number: number.parse().ok()? };
            Some(EventPosition { cluster: u64::from_str_radix(cluster, 16).ok()?, place })
        };
        parse().ok_or_else(|| EventError::Position { text: text.to_owned() })
    }
}

impl Serialize for EventPosition {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for EventPosition {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_is_pinned_and_other_texts_are_refused() {
        let position = EventPosition::new(ClusterUuid(0xa << 64 | 1), Place { index: Index(17), number: 2 });
        assert_eq!(position.to_string(), "000000000000000b-17-2");
        assert_eq!(" 000000000000000b-17-2\n".parse(), Ok(position));
        let last = EventPosition::new(ClusterUuid(0), Place::end_of(Index(u64::MAX)));
        assert_eq!(last.to_string().len(), 48);
        assert_eq!(serde_json::from_value::<EventPosition>(serde_json::json!(last)).unwrap(), last);
        for text in ["", "17", "b-17", "b-17-2-3", "x-17-2", "b--17-2", "b-17-4294967296", "é-é-é"] {
            assert_eq!(text.parse::<EventPosition>(), Err(EventError::Position { text: text.to_owned() }));
        }
    }
}
