//! Tags: the names and values with which a member describes itself, such as `zone=a`.

use super::is_plain;
use crate::base::sorted::VecMap;

/// The most bytes of all tags of a member, written as `rack=7,zone=a`. They are gossiped with the member's name and
/// address, which must fit into one datagram.
pub const TAGS_BYTES_MAX: usize = 256;

/// The tags of a member in the form in which they travel.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tags(String);

impl Tags {
    /// `None` if a member cannot have sent this text: it is too long, or has quotes, backslashes or control characters.
    pub fn from_text(text: String) -> Option<Self> {
        is_plain(&text, TAGS_BYTES_MAX).then_some(Tags(text))
    }

    pub fn as_text(&self) -> &str {
        &self.0
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.split(',').filter_map(|tag| tag.split_once('='))
    }

    /// Adds or changes a tag. An empty value removes it.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), TagError> {
        let tag = format!("{name}={value}");
        if name.is_empty() || name.contains('=') || tag.contains(',') || !is_plain(&tag, usize::MAX) {
            return Err(TagError::Characters { tag });
        }
        // The new tag comes last, so it replaces an old one of the same name.
        let all: VecMap<&str, &str> = self.iter().chain([(name, value)]).collect();
        let kept = all.into_iter().filter(|(_, value)| !value.is_empty());
        let text = kept.map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(",");
        if text.len() > TAGS_BYTES_MAX {
            return Err(TagError::TooLarge { name: name.to_owned(), bytes: text.len() });
        }
        self.0 = text;
        Ok(())
    }
}

/// Why a tag was not set. Nothing changed.
///
/// Inside a `slimcluster::Error`, each variant has the HTTP status 500.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TagError {
    /// The name is empty, or the tag has a character that is not allowed.
    #[error(
        "the tag {tag:?} is refused: give a name without `=`, and use no commas, quotes, backslashes or control characters"
    )]
    Characters {
        /// The tag, as `name=value`.
        tag: String,
    },
    /// All tags together would be too large.
    #[error(
        "with {name:?}, the tags would have {bytes} bytes, and {TAGS_BYTES_MAX} are the most: use shorter or fewer tags"
    )]
    TooLarge {
        /// The name of the tag.
        name: String,
        /// The bytes of all tags, written as `rack=7,zone=a`.
        bytes: usize,
    },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tags_are_set_changed_and_removed_and_a_refused_one_changes_nothing() {
        let mut tags = Tags::default();
        for (name, value) in [("zone", "a"), ("old", "1"), ("rack", "x=7"), ("zone", "b"), ("old", "")] {
            tags.set(name, value).unwrap();
        }
        for (name, value) in [("", "a"), ("a=b", "c"), ("a", "b,c"), ("a", "\n"), ("a", &"x".repeat(239))] {
            assert!(tags.set(name, value).is_err(), "{name}={value}");
        }
        assert_eq!(tags.iter().collect::<Vec<_>>(), [("rack", "x=7"), ("zone", "b")]);
        tags.set("a", &"x".repeat(238)).unwrap();
        assert_eq!(Tags::from_text(tags.as_text().to_owned()), Some(tags));
    }
}
