//! Client sessions, which deduplicate commands (Raft thesis, section 6.3).
//!
//! A process that gets no answer submits its command again, so the log may have several copies, at any time and in any
//! order. Each process has one session, and numbers its commands. The session remembers the numbers that were applied,
//! with their replies. So a copy is not applied again, and gets the same reply.
//!
//! Each command also carries `acked_below`: the session's *owner* (the process) no longer waits for lower numbers. The
//! session forgets these, and never applies them.
//!
//! Everything here depends only on the log, so every replica forgets the same reply at the same entry.

use std::collections::{BTreeMap, VecDeque};

use super::outcome::{CommandOutcome, CommandStatus};
use crate::base::invariant::{Broken, CHECKED_ITEMS_MAX, require};
use crate::base::mutants::mutant;
use crate::base::situations::{Situation, sometimes};
use crate::base::sorted::VecMap;
use crate::log::storage::Reply;
use crate::machine::typed::fenced::is_refusal;
use crate::{CommandId, Generation, Index, NodeId, SessionId};

/// The size of a session's *window*: it remembers this many consecutive command numbers. Its owner never has more
/// commands in flight.
pub const WINDOW_NUMBERS: u64 = 65_536;
/// The most bytes of replies that a session keeps for duplicates.
pub const REPLIES_BYTES_MAX: usize = 4 << 20;
/// The maximum number of open sessions. Each node that submits commands has one, so only a flood of new identities
/// reaches this limit. The oldest session is then closed.
pub const SESSIONS_MAX: usize = 4_096;

// Invariant: at most one session per node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::machine) struct Sessions {
    open: VecMap<SessionId, Session>,
}

// Invariant: `replies` and `settled` share no number. Their numbers are in `acked_below..acked_below + WINDOW_NUMBERS`.
// `reply_bytes` is the sum over `replies`, and at most `REPLIES_BYTES_MAX`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::machine) struct Session {
    pub(in crate::machine) node: NodeId,
    /// The number of the node's process start.
    pub(in crate::machine) generation: Generation,
    /// The start of the window. Commands with lower numbers are forgotten, and never applied.
    pub(in crate::machine) acked_below: u64,
    pub(in crate::machine) replies: Replies,
    /// The commands that are *settled* (decided), but have no reply here. The value is the index at which the command
    /// was applied, or `None` if it was refused. These must not be applied again either.
    pub(in crate::machine) settled: BTreeMap<u64, Option<Index>>,
    reply_bytes: usize,
}

/// The number, the log index and the reply of each command, sorted by number. New numbers are nearly always the
/// highest, so this is quicker than a tree.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::machine) struct Replies(VecDeque<(u64, (Index, Reply))>);

impl Replies {
    fn get(&self, number: u64) -> Option<&(Index, Reply)> {
        let (last, _) = self.0.back()?;
        let at = if number > *last { None } else { self.0.binary_search_by_key(&number, |(at, _)| *at).ok() };
        at.map(|at| &self.0[at].1)
    }

    /// Whether all stored numbers are below `number`.
    #[inline]
    fn is_below(&self, number: u64) -> bool {
        self.0.back().is_none_or(|(last, _)| *last < number)
    }

    #[inline]
    fn insert(&mut self, number: u64, reply: (Index, Reply)) {
        if self.is_below(number) {
            self.0.push_back((number, reply));
        } else {
            self.0.insert(self.count_below(number), (number, reply));
        }
    }

    fn count_below(&self, number: u64) -> usize {
        self.0.partition_point(|(at, _)| *at < number)
    }

    /// Returns the bytes of the removed replies.
    fn remove_below(&mut self, number: u64) -> usize {
        let count = self.count_below(number);
        let bytes = self.0.range(..count).map(|(_, (_, reply))| reply.len()).sum();
        self.0.drain(..count);
        bytes
    }

    pub(in crate::machine) fn iter(&self) -> impl Iterator<Item = &(u64, (Index, Reply))> {
        self.0.iter()
    }
}

/// The result of looking up a command in its session.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::machine) enum Lookup {
    /// Apply the command, then `record` it.
    New,
    /// Do not apply the command. The index is where it was applied, if still known.
    Settled(Option<Index>, CommandOutcome),
}

impl Sessions {
    /// Opens a session and closes the node's older one. Returns `None` if the node already has a session of this or a
    /// higher generation, because the entry is then late or repeated.
    pub(in crate::machine) fn open(
        &mut self,
        id: SessionId,
        node: NodeId,
        generation: Generation,
    ) -> Option<SessionId> {
        let older = self.open.iter().find(|(_, session)| session.node == node).map(|(id, s)| (*id, s.generation));
        if let Some((older, open_generation)) = older {
            if generation <= open_generation {
                sometimes(Situation::SessionAskedTwice);
                return None;
            }
            sometimes(Situation::SessionReplaced);
            self.open.remove(&older);
        }
        while self.open.len() >= SESSIONS_MAX {
            // Ids rise with the log, so the first session is the oldest.
            self.open.pop_first();
        }
        self.open.insert(id, Session::new(node, generation));
        Some(id)
    }

    /// Commands of a closed session are never applied.
    pub(in crate::machine) fn close(&mut self, id: SessionId) {
        self.open.remove(&id);
    }

    pub(in crate::machine) fn keep_nodes(&mut self, is_kept: impl Fn(NodeId) -> bool) {
        self.open.retain(|_, session| is_kept(session.node));
    }

    pub(in crate::machine) fn is_open(&self, id: SessionId) -> bool {
        self.open.contains_key(&id)
    }

    pub(in crate::machine) fn of(&self, node: NodeId, generation: Generation) -> Option<SessionId> {
        self.iter().find(|(_, session)| session.node == node && session.generation == generation).map(|(id, _)| id)
    }

    pub(in crate::machine) fn get_mut(&mut self, id: SessionId) -> Option<&mut Session> {
        self.open.get_mut(&id)
    }

    /// The fate of a command, as far as this replica has applied the log.
    pub(in crate::machine) fn command_status(&self, command: CommandId) -> CommandStatus {
        let Some(session) = self.open.get(&command.session) else { return CommandStatus::Forgotten };
        let applied = session.replies.get(command.number).map(|(index, reply)| applied_at(*index, reply));
        match applied.or_else(|| session.settled.get(&command.number).copied()) {
            Some(Some(index)) => CommandStatus::Applied(index),
            Some(None) => CommandStatus::Refused,
            None if command.number < session.acked_below => CommandStatus::Forgotten,
            None => CommandStatus::Open,
        }
    }

    /// The outcomes of all commands that the session remembers. A refused command has no index, so it gets `applied`.
    /// Returns `None` if the session is closed.
    pub(in crate::machine) fn outcomes(
        &self,
        id: SessionId,
        applied: Index,
    ) -> Option<Vec<(CommandId, Index, CommandOutcome)>> {
        let session = self.open.get(&id)?;
        let numbers = session.replies.iter().map(|(number, _)| number).chain(session.settled.keys());
        // The commands of a batch get their outcomes in order, also if some of them were refused.
        let mut numbers: Vec<u64> = numbers.copied().collect();
        numbers.sort_unstable();
        let settled = numbers.into_iter().filter_map(|number| {
            let command = CommandId { session: id, number };
            // The 0 is for `acked_below`: only the session's own window counts here.
            match session.look_up(number, 0) {
                Lookup::Settled(index, outcome) => Some((command, index.unwrap_or(applied), outcome)),
                Lookup::New => None,
            }
        });
        Some(settled.collect())
    }

    pub(in crate::machine) fn iter(&self) -> impl Iterator<Item = (SessionId, &Session)> {
        self.open.iter().map(|(id, session)| (*id, session))
    }

    pub(in crate::machine) fn check(&self) -> Result<(), Broken> {
        self.open.values().filter(|session| session.replies.0.len() <= CHECKED_ITEMS_MAX).try_for_each(Session::check)
    }

    /// Adds a session from a snapshot. Returns false if its id or node already has a session.
    #[must_use]
    pub(in crate::machine) fn restore(&mut self, id: SessionId, session: Session) -> bool {
        let known = self.open.contains_key(&id) || self.open.values().any(|open| open.node == session.node);
        if !known {
            self.open.insert(id, session);
        }
        !known
    }
}

impl Session {
    pub(in crate::machine) fn new(node: NodeId, generation: Generation) -> Self {
        Session::restored(node, generation, 0, BTreeMap::new(), BTreeMap::new())
    }

    pub(in crate::machine) fn restored(
        node: NodeId,
        generation: Generation,
        acked_below: u64,
        replies: BTreeMap<u64, (Index, Reply)>,
        settled: BTreeMap<u64, Option<Index>>,
    ) -> Self {
        let reply_bytes = replies.values().map(|(_, reply)| reply.len()).sum();
        let replies = Replies(replies.into_iter().collect());
        Session { node, generation, acked_below, replies, settled, reply_bytes }
    }

    fn check(&self) -> Result<(), Broken> {
        let are_disjoint = self.replies.iter().all(|(number, _)| !self.settled.contains_key(number));
        require(are_disjoint, "a command with a reply is not also settled without one")?;
        let bytes: usize = self.replies.iter().map(|(_, (_, reply))| reply.len()).sum();
        require(self.reply_bytes == bytes, "a session counts the bytes of its replies")
    }

    /// Whether this number and all higher ones are new. The owner no longer waits for replies below `acked_below`.
    pub(in crate::machine) fn is_fresh(&self, number: u64, acked_below: u64) -> bool {
        number >= self.acked_below.max(acked_below)
            && self.replies.is_below(number)
            && self.settled.last_key_value().is_none_or(|(last, _)| *last < number)
    }

    /// Whether the command `number` is new or a duplicate.
    pub(in crate::machine) fn look_up(&self, number: u64, acked_below: u64) -> Lookup {
        if mutant!(HighestNumberOnly)
            && let Some((highest, (index, reply))) = self.replies.0.back()
            && *highest >= number
        {
            return Lookup::Settled(Some(*index), CommandOutcome::Applied(reply.clone()));
        }
        if let Some((index, reply)) = self.replies.get(number) {
            return Lookup::Settled(Some(*index), CommandOutcome::Applied(reply.clone()));
        }
        if let Some(index) = self.settled.get(&number) {
            // `Evicted` tells the owner that no reply is kept.
            return Lookup::Settled(*index, CommandOutcome::Evicted);
        }
        if number < self.acked_below.max(acked_below) {
            return Lookup::Settled(None, CommandOutcome::Evicted);
        }
        Lookup::New
    }

    #[inline]
    pub(in crate::machine) fn forget_below(&mut self, acked_below: u64) {
        if acked_below > self.acked_below {
            self.move_window(acked_below);
        }
    }

    fn move_window(&mut self, acked_below: u64) {
        self.acked_below = acked_below;
        self.reply_bytes -= self.replies.remove_below(acked_below);
        while let Some(first) = self.settled.first_entry().filter(|first| *first.key() < acked_below) {
            first.remove();
        }
    }

    /// Commands with numbers below the window are given up. They are never applied from now on.
    #[inline]
    fn make_room_for(&mut self, number: u64, acked_below: u64) {
        // The window must reach `number`, so it begins at most `WINDOW_NUMBERS - 1` before it.
        self.forget_below(acked_below.max(number.saturating_sub(WINDOW_NUMBERS - 1)));
    }

    /// Notes that a command was not applied. A later copy of it must not be applied either.
    pub(in crate::machine) fn refuse(&mut self, number: u64, acked_below: u64) {
        self.make_room_for(number, acked_below);
        self.settled.insert(number, None);
    }

    /// Remembers that the command `number` was applied at `index`.
    #[inline]
    pub(in crate::machine) fn record(&mut self, number: u64, acked_below: u64, index: Index, reply: Reply) {
        self.make_room_for(number, acked_below);
        mutant!(NumbersForgottenEarly => (self.replies.0, self.reply_bytes) = Default::default());
        self.reply_bytes += reply.len();
        self.replies.insert(number, (index, reply));
        // Above the limit, forget the replies to the lowest numbers, because the owner has probably received them.
        // Still remember that these commands were applied.
        while self.reply_bytes > REPLIES_BYTES_MAX {
            let Some((number, (index, reply))) = self.replies.0.pop_front() else { break };
            self.reply_bytes -= reply.len();
            self.settled.insert(number, applied_at(index, &reply));
        }
    }
}

/// `None` if the reply says that the command was refused, because its sender had lost the hold that it required.
fn applied_at(index: Index, reply: &Reply) -> Option<Index> {
    (!is_refusal(reply)).then_some(index)
}

#[cfg(test)]
mod tests {

    use super::*;

    const NODE: NodeId = NodeId(1);
    const ID: SessionId = SessionId(10);

    fn opened() -> Sessions {
        let mut sessions = Sessions::default();
        assert_eq!(sessions.open(SessionId(10), NODE, Generation(3)), Some(ID));
        sessions
    }

    fn applied(index: u64, reply: &'static str) -> Lookup {
        Lookup::Settled(Some(Index(index)), CommandOutcome::Applied(Reply::from(reply.as_bytes())))
    }

    fn evicted(index: Option<u64>) -> Lookup {
        Lookup::Settled(index.map(Index), CommandOutcome::Evicted)
    }

    #[test]
    fn a_higher_generation_closes_the_older_session_and_a_lower_one_opens_nothing() {
        let mut sessions = opened();
        assert_eq!(sessions.open(SessionId(11), NODE, Generation(2)), None);
        assert_eq!(sessions.open(SessionId(12), NODE, Generation(3)), None, "one session per process start");
        assert_eq!(sessions.open(SessionId(13), NodeId(2), Generation(1)), Some(SessionId(13)));
        assert!(sessions.is_open(ID));
        assert_eq!(sessions.open(SessionId(14), NODE, Generation(4)), Some(SessionId(14)));
        assert!(!sessions.is_open(ID));
        assert_eq!(sessions.of(NODE, Generation(4)), Some(SessionId(14)));
        sessions.close(SessionId(14));
        assert_eq!(sessions.of(NODE, Generation(4)), None);
        assert_eq!(sessions.iter().count(), 1);
    }

    #[test]
    fn numbers_apply_in_any_order_each_once() {
        let mut session = Session::new(NODE, Generation(3));
        for (number, index) in [(5, 20), (3, 21), (4, 22)] {
            assert_eq!(session.look_up(number, 3), Lookup::New);
            session.record(number, 3, Index(index), Reply::from(b"r"));
        }
        assert_eq!(session.look_up(3, 3), applied(21, "r"));
        assert_eq!(session.look_up(2, 3), evicted(None), "its owner no longer awaits it");
        // A copy with an older acknowledgement changes nothing.
        session.forget_below(5);
        session.forget_below(3);
        assert_eq!(session.look_up(4, 3), evicted(None));
        assert_eq!(session.look_up(5, 3), applied(20, "r"));
        assert_eq!(session.look_up(6, 3), Lookup::New);
    }

    #[test]
    fn the_window_moves_over_what_it_leaves_behind() {
        let mut session = Session::new(NODE, Generation(3));
        session.record(0, 0, Index(20), Reply::from(b"a"));
        session.record(WINDOW_NUMBERS - 1, 0, Index(21), Reply::from(b"b"));
        assert_eq!(session.look_up(0, 0), applied(20, "a"));
        session.record(WINDOW_NUMBERS, 0, Index(22), Reply::from(b"c"));
        assert_eq!(session.look_up(0, 0), evicted(None));
        assert_eq!(session.look_up(1, 0), Lookup::New);
    }

    #[test]
    fn beyond_the_byte_bound_the_lowest_replies_go_but_not_their_marks() {
        let mut session = Session::new(NODE, Generation(3));
        let big = Reply::from(vec![7; REPLIES_BYTES_MAX / 2]);
        for number in [2, 1] {
            session.record(number, 1, Index(20 + number), big.clone());
        }
        assert!(matches!(session.look_up(1, 1), Lookup::Settled(Some(Index(21)), CommandOutcome::Applied(_))));
        session.record(3, 1, Index(23), Reply::from(b"x"));
        assert_eq!(session.look_up(1, 1), evicted(Some(21)));
        assert!(matches!(session.look_up(2, 1), Lookup::Settled(_, CommandOutcome::Applied(_))));
        // A reply that exceeds the limit by itself is not kept at all.
        session.record(4, 1, Index(24), Reply::from(vec![7; REPLIES_BYTES_MAX + 1]));
        assert_eq!(session.look_up(4, 1), evicted(Some(24)));
        assert_eq!(session.look_up(5, 1), Lookup::New);
    }

    #[test]
    fn a_flood_of_identities_closes_the_oldest_sessions() {
        let mut sessions = Sessions::default();
        for node in 0..=SESSIONS_MAX as u64 {
            sessions.open(SessionId(1 + node), NodeId(u128::from(node)), Generation(1));
        }
        assert_eq!(sessions.iter().count(), SESSIONS_MAX);
        assert_eq!(sessions.of(NodeId(0), Generation(1)), None);
    }

    #[test]
    fn each_broken_invariant_is_found() {
        let after = |change: fn(&mut Session)| {
            let mut sessions = opened();
            let session = sessions.get_mut(ID).unwrap();
            session.record(1, 0, Index(4), Reply::from(&[1]));
            change(session);
            sessions.check()
        };
        assert_eq!(after(|session| session.refuse(2, 0)), Ok(()));
        assert!(after(|session| session.refuse(1, 0)).is_err());
        assert!(after(|session| session.reply_bytes += 1).is_err());
    }
}
