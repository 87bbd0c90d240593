//! Notices replicas that differ. Each node sends its bookmark to the others from time to time.
//!
//! A digest covers all commands so far. So a difference never heals by itself, and any common command shows it.

use std::time::Duration;

use super::backlog::Backlog;
use super::bookmark::Bookmark;
use crate::sorted::VecMap;
use crate::{Instant, LogId, NodeId};

/// Of two nodes, the one that is behind finds a common command later. The other one looks this many commands back.
const RECENT_MAX: usize = 65_536;
/// A peer that has not sent its bookmark for this time no longer counts.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(10);

pub(super) fn remember(backlog: &Backlog, bookmarks: impl Iterator<Item = Bookmark>) {
    let recent = &mut backlog.lock().recent;
    for bookmark in bookmarks {
        if recent.len() == RECENT_MAX {
            recent.pop_front();
        }
        recent.push_back(bookmark);
    }
}

#[derive(Debug, Default)]
pub struct Comparison(VecMap<NodeId, Peer>);

#[derive(Debug, Default)]
struct Peer {
    heard: Instant,
    /// A bookmark that this node has not reached yet.
    ahead: Option<Bookmark>,
    /// The last command at which the states were equal, unless they have differed since.
    equal_at: Option<LogId>,
    /// The first command at which they were seen to differ, unless they have been equal since.
    differs_at: Option<LogId>,
}

impl Comparison {
    pub fn on_bookmark(&mut self, now: Instant, backlog: &Backlog, from: NodeId, bookmark: Bookmark) {
        let peer = self.0.get_or_insert_with(from, Peer::default);
        peer.heard = now;
        for theirs in peer.ahead.take().into_iter().chain([bookmark]) {
            let recent = &backlog.lock().recent;
            match recent.binary_search_by_key(&theirs.last, |own| own.last) {
                Ok(at) if recent[at] == theirs => (peer.equal_at, peer.differs_at) = (Some(theirs.last), None),
                Ok(_) => (peer.equal_at, peer.differs_at) = (None, peer.differs_at.or(Some(theirs.last))),
                Err(at) if at == recent.len() => drop(peer.ahead.get_or_insert(theirs)),
                Err(_) => {}
            }
        }
    }

    /// The peers whose states equal that of this node, or those whose states differ. A peer that has not reached
    /// the differences of the others is neither: it would make a wrong state look like that of the majority.
    pub fn peers(&mut self, now: Instant, are_equal: bool) -> Vec<NodeId> {
        self.0.retain(|_, peer| now.since(peer.heard) < FORGOTTEN_AFTER);
        let difference = self.0.iter().filter_map(|(_, peer)| peer.differs_at).max().unwrap_or_default();
        let is_equal = |peer: &Peer| peer.equal_at.is_some_and(|at| at >= difference);
        let is_wanted = |peer: &Peer| if are_equal { is_equal(peer) } else { peer.differs_at.is_some() };
        self.0.iter().filter(|(_, peer)| is_wanted(peer)).map(|(id, _)| *id).collect()
    }
}
