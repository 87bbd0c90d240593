//! Detects diverged replicas of an on-disk state machine. Each node periodically sends its [`Bookmark`] to the others:
//! its last applied command, and a running digest of all changes. The receiver compares it with its own bookmark after
//! the same command.
//!
//! A digest covers all commands so far. So a difference never heals by itself, and any common command shows it.

use std::time::Duration;

use super::backlog::Backlog;
use super::bookmark::Bookmark;
use crate::base::sorted::VecMap;
use crate::{Instant, LogId, NodeId};

/// A node keeps its bookmarks after this many commands, so that it can compare with a peer that is behind.
const RECENT_MAX: usize = 65_536;
/// A peer that has not sent its bookmark for this time no longer counts.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(10);

/// Keeps the bookmarks after newly applied commands.
pub(super) fn remember(backlog: &Backlog, bookmarks: impl Iterator<Item = Bookmark>) {
    let recent = &mut backlog.lock().recent;
    for bookmark in bookmarks {
        if recent.len() == RECENT_MAX {
            recent.pop_front();
        }
        recent.push_back(bookmark);
    }
}

/// The result of the comparison with each peer.
#[derive(Debug, Default)]
pub struct Comparison(VecMap<NodeId, Peer>);

#[derive(Debug, Default)]
struct Peer {
    /// When the peer's last bookmark arrived.
    last_heard: Instant,
    /// A bookmark that this node has not reached yet.
    ahead: Option<Bookmark>,
    /// The last command at which the states were equal, unless they have differed since.
    equal_at: Option<LogId>,
    /// The first command at which they were seen to differ, unless they have been equal since.
    differs_at: Option<LogId>,
}

impl Comparison {
    /// Compares a peer's bookmark with this node's, and also an earlier one that was ahead when it arrived.
    pub fn on_bookmark(&mut self, now: Instant, backlog: &Backlog, from: NodeId, bookmark: Bookmark) {
        let peer = self.0.get_or_insert_with(from, Peer::default);
        peer.last_heard = now;
        for theirs in peer.ahead.take().into_iter().chain([bookmark]) {
            let recent = &backlog.lock().recent;
            match recent.binary_search_by_key(&theirs.last, |own| own.last) {
                Ok(at) if recent[at] == theirs => (peer.equal_at, peer.differs_at) = (Some(theirs.last), None),
                Ok(_) => (peer.equal_at, peer.differs_at) = (None, peer.differs_at.or(Some(theirs.last))),
                // The peer is ahead. Keep its oldest such bookmark, which this node reaches first.
                Err(at) if at == recent.len() => drop(peer.ahead.get_or_insert(theirs)),
                // This node has no bookmark for that command any more.
                Err(_) => {}
            }
        }
    }

    /// The peers whose states equal that of this node (`are_equal`), or those whose states differ. A peer that was
    /// equal only before the latest difference is in neither list. Counting it as equal could make a wrong state look
    /// like that of the majority.
    pub fn peers(&mut self, now: Instant, are_equal: bool) -> Vec<NodeId> {
        self.0.retain(|_, peer| now.since(peer.last_heard) < FORGOTTEN_AFTER);
        // The latest command at which a difference began. Without any difference, every equal peer counts.
        let difference = self.0.iter().filter_map(|(_, peer)| peer.differs_at).max().unwrap_or_default();
        let is_equal = |peer: &Peer| peer.equal_at.is_some_and(|at| at >= difference);
        let is_wanted = |peer: &Peer| if are_equal { is_equal(peer) } else { peer.differs_at.is_some() };
        self.0.iter().filter(|(_, peer)| is_wanted(peer)).map(|(id, _)| *id).collect()
    }
}
