//! Prevents traffic amplification, by limiting the bytes that this node sends to addresses that have never answered it.
//! A *question* is a datagram that expects an answer: a ping, a ping request or a sync request.
//!
//! The source of a datagram is easily forged. If short questions got long answers, an attacker could flood the owner of
//! a forged address. So this node trusts an address only after an answer from there has repeated the random number in
//! this node's question. Until then, the answer to a datagram is never longer than the datagram.
//!
//! Questions are therefore padded: a ping is as long as an answer with some news, and a request for a page of the
//! member table is as long as a page. Only the first request to a member that has never answered stays short. Its
//! answer proves the address, and a second request gets the page.
//!
//! Probes and gossip to the host of a member are limited only by their rate. Without a cluster key, an attacker can
//! invent such members.

use std::collections::VecDeque;
use std::net::SocketAddr;

use super::{Body, Seq};
use crate::base::mutants::mutant;
use crate::base::sorted::VecSet;

/// The minimum length of a ping in bytes. Such a ping fits any network, and its answer has room for one or two updates.
pub const QUESTION_BYTES_MIN: usize = 300;
/// The most questions whose answers are recognised. A node asks fewer within a round trip.
const ASKED_MAX: usize = 512;
/// The most addresses that are remembered. At this limit, all are forgotten and must answer again.
const ANSWERED_MAX: usize = 16_384;

#[derive(Debug, Default)]
pub(super) struct AmplificationLimit {
    /// The addresses that have answered a question of this node, and so have no limit.
    addresses: VecSet<SocketAddr>,
    /// The latest questions, and the addresses that they were sent to.
    asked: VecDeque<(Seq, SocketAddr)>,
    /// The source of the datagram that is being handled.
    source: Option<SocketAddr>,
    /// The bytes that may still be sent to `source` in reaction to that datagram.
    reply_budget: usize,
    /// The bytes that may still be sent to other addresses in reaction to it.
    relay_budget: usize,
}

impl AmplificationLimit {
    /// Whether this address has answered, and so has no limit.
    pub(super) fn contains(&self, address: SocketAddr) -> bool {
        self.addresses.contains(&address)
    }

    /// Remembers a question, so that its answer can validate the address.
    pub(super) fn ask(&mut self, to: SocketAddr, seq: Seq) {
        if self.asked.len() >= ASKED_MAX {
            self.asked.pop_front();
        }
        self.asked.push_back((seq, to));
    }

    /// Sets the budgets for a received datagram of `bytes` bytes, and validates its source if it is an answer. Call
    /// this before the datagram is handled.
    pub(super) fn hear(&mut self, from: SocketAddr, bytes: usize, body: Option<&Body>) {
        self.source = Some(from);
        self.reply_budget = bytes;
        self.relay_budget = bytes;
        if let Some(Body::Ack { seq } | Body::Gone { seq } | Body::SyncResponse { seq, .. }) = body
            && self.asked.contains(&(*seq, from))
        {
            if self.addresses.len() >= ANSWERED_MAX {
                self.addresses.clear();
            }
            self.addresses.insert(from);
        }
    }

    /// The longest datagram that may go to this address in reaction to the current datagram.
    pub(super) fn room(&self, to: SocketAddr) -> usize {
        if self.contains(to) || mutant!(AnswersLong) {
            usize::MAX
        } else if self.source == Some(to) {
            self.reply_budget
        } else {
            // A datagram may cause one to a third address, such as the ping for a ping request. It gets the room of one
            // ping at most.
            self.relay_budget.min(QUESTION_BYTES_MIN)
        }
    }

    /// Subtracts a sent datagram from the budget for its address.
    pub(super) fn spend(&mut self, to: SocketAddr, bytes: usize) {
        let room = if self.source == Some(to) { &mut self.reply_budget } else { &mut self.relay_budget };
        *room = room.saturating_sub(bytes);
    }
}
