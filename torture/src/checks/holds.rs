//! The checks of locks, shards and running jobs.

use std::collections::BTreeSet;

use torture_node::Entry;

/// Each new holder has a higher token, and no earlier one appears after it.
pub fn one_holder(history: &[Entry]) -> Option<String> {
    let mut moments = BTreeSet::new();
    for entry in history {
        if let Entry::Held { subject, holder, token, at } = entry {
            moments.insert((subject, at, token, holder));
        }
    }
    let mut pairs = moments.iter().zip(moments.iter().skip(1));
    let wrong = pairs.find(|((subject, _, token, holder), (next_subject, _, next_token, next_holder))| {
        subject == next_subject && (next_token < token || next_token == token && next_holder != holder)
    })?;
    Some(format!("two holders: {wrong:?}"))
}

/// The log has no write of a holder after one of the next holder.
pub fn no_late_write(history: &[Entry]) -> Option<String> {
    let mut writes = BTreeSet::new();
    for entry in history {
        if let Entry::Fenced { subject, token, revision, .. } = entry {
            writes.insert((subject, revision, token));
        }
    }
    let mut pairs = writes.iter().zip(writes.iter().skip(1));
    let wrong = pairs.find(|((subject, _, token), (next, _, next_token))| subject == next && next_token < token)?;
    Some(format!("a write after its hold: {wrong:?}"))
}
