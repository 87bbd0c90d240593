//! Members send messages during all acts, and their connections break. The checks:
//!
//! * a message arrives unchanged, at most once, and in the order of its sender;
//! * a receiver that lacks a broadcast gets `Missed` after it was sent, and before a later one arrives;
//! * each request ends once, and an answer belongs to its request;
//! * after the last act, every broadcast arrives.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::{Buf, Bytes};
use slimcluster_core::NodeId;
use slimcluster_core::base::random::Random;
use slimcluster_core::io::topics::{Input, Output};
use slimcluster_core::io::{self, RequestId};
use slimcluster_core::wire::message::BYTES_MAX;

use super::Cluster;
use crate::checkers::{Verdict, Violation};
use crate::cluster::clock::SECOND;
use crate::cluster::network::{Endpoint, NetworkFaults};
use crate::run::parameters::log_uniform;

pub(super) struct Talk {
    rng: Random,
    /// All broadcasts in order. Each begins with its position here.
    sent: Vec<Sent>,
    /// By receiver and sender.
    heard: BTreeMap<(Endpoint, NodeId), Heard>,
    /// The requests under way, and who has asked. A request contains its id, and the answer repeats it.
    asked: BTreeMap<RequestId, Endpoint>,
    has_ended: bool,
}

struct Sent {
    by: Endpoint,
    at: u64,
    bytes: Bytes,
}

/// Both fields are positions in [`Talk::sent`].
#[derive(Clone, Copy, Default)]
struct Heard {
    /// Earlier broadcasts must not arrive any more.
    next: usize,
    /// Earlier broadcasts were sent before the last `Missed`.
    excused: usize,
}

impl Talk {
    pub(super) fn new(rng: Random) -> Self {
        Talk { rng, sent: Vec::new(), heard: BTreeMap::new(), asked: BTreeMap::new(), has_ended: false }
    }
}

impl Cluster {
    /// Returns the time until the next member talks.
    pub(super) fn let_one_talk(&mut self) -> Result<u64, Violation> {
        let up = self.up();
        let rng = &mut self.talk.rng;
        let pause = 1 + rng.below(SECOND);
        let (Some(&seat), Some(&other)) = (rng.pick(&up), rng.pick(&up)) else { return Ok(pause) };
        if self.talk.has_ended || self.seats[seat].frozen_until > self.now {
            return Ok(pause);
        }
        let bytes = log_uniform(rng, 8, 100_000) as usize;
        match rng.below(2_000) {
            // These are more bytes than a queue holds.
            0 => (0..10).try_for_each(|_| self.broadcast(seat, BYTES_MAX))?,
            1..200 => drop(self.network.break_one(self.now, rng)),
            200..700 => {
                let request = RequestId(self.now);
                let to = self.seats[other].id;
                let timeout = Duration::from_secs(2);
                self.talk.asked.insert(request, self.endpoint(seat));
                let topic = "echo".to_owned();
                let bytes = numbered(request.0, bytes);
                self.tell(seat, io::Input::Message(Input::Request { request, to, topic, bytes, timeout }))?;
            }
            _ => self.broadcast(seat, bytes)?,
        }
        Ok(pause)
    }

    /// Returns the answer if the message is a request.
    pub(super) fn on_message(&mut self, receiver: Endpoint, output: Output) -> Result<Option<Input>, Violation> {
        let broken = |property, what: String| Err(Violation::of(property, format!("m{} {what}", receiver.place)));
        match output {
            Output::Heard { from, bytes, .. } => {
                let number = number_of(&bytes) as usize;
                let is_true = |sent: &&Sent| sent.bytes == bytes && self.seats[sent.by.place].id == from;
                let Some(sender) = self.talk.sent.get(number).filter(is_true).map(|sent| sent.by) else {
                    return broken("messages are unchanged", format!("gets {} bytes of {from}", bytes.len()));
                };
                self.check_losses(receiver, sender, number)?;
                let heard = self.talk.heard.entry((receiver, from)).or_default();
                if number < std::mem::replace(&mut heard.next, number + 1) {
                    return broken("messages at most once, in order", format!("gets {number} again, or late"));
                }
            }
            Output::Missed { from } => {
                self.talk.heard.entry((receiver, from)).or_default().excused = self.talk.sent.len();
            }
            Output::Asked { from, number, bytes, .. } => {
                return Ok(Some(Input::Answer { to: from, number, answer: Ok(bytes) }));
            }
            Output::Answered { request, answer } => {
                let is_wrong = answer.is_ok_and(|bytes| number_of(&bytes) != request.0);
                if self.talk.asked.remove(&request) != Some(receiver) || is_wrong {
                    return broken("one answer", format!("gets a wrong or second answer to {request:?}"));
                }
            }
        }
        Ok(None)
    }

    /// Heals the network. All losses must be reported without a further message. Then messages must arrive again.
    pub(super) fn end_talk(&mut self) -> Verdict {
        if !self.plan.swarm.has_messages {
            return Ok(());
        }
        self.talk.has_ended = true;
        self.network.faults = NetworkFaults::HEALTHY;
        // A half-open link ends within 15 s, and a node dials again within 10 s.
        self.run_until(self.now + 30 * SECOND)?;
        let up: Vec<Endpoint> = self.up().into_iter().map(|seat| self.endpoint(seat)).collect();
        if let Some(open) = self.talk.asked.iter().find(|(_, asker)| up.contains(asker)) {
            return Err(Violation::of("one answer", format!("{open:?} never ends")));
        }
        for &sender in &up {
            let mut others = up.iter().copied().filter(|other| *other != sender);
            let number = self.talk.sent.len();
            let from = self.seats[sender.place].id;
            others.clone().try_for_each(|receiver| self.check_losses(receiver, sender, number))?;
            self.broadcast(sender.place, 8)?;
            self.run_until(self.now + SECOND)?;
            let has_missed_it =
                |to: &Endpoint| self.talk.heard.get(&(*to, from)).is_none_or(|heard| heard.next <= number);
            if let Some(behind) = others.find(has_missed_it) {
                return Err(Violation::of(
                    "messages arrive",
                    format!("m{} does not hear m{}", behind.place, sender.place),
                ));
            }
        }
        Ok(())
    }

    fn broadcast(&mut self, seat: usize, bytes: usize) -> Verdict {
        let bytes = numbered(self.talk.sent.len() as u64, bytes);
        self.talk.sent.push(Sent { by: self.endpoint(seat), at: self.now, bytes: bytes.clone() });
        self.tell(seat, io::Input::Message(Input::Broadcast { topic: "news".to_owned(), bytes }))
    }

    /// Each broadcast before `end` must have arrived, or be excused, or be older than the receiver.
    fn check_losses(&self, receiver: Endpoint, sender: Endpoint, end: usize) -> Verdict {
        let heard = self.talk.heard.get(&(receiver, self.seats[sender.place].id)).copied().unwrap_or_default();
        let is_owed = |sent: &Sent| sent.by == sender && sent.at > self.seats[receiver.place].started;
        let Some(lost) = (heard.next.max(heard.excused)..end).find(|at| is_owed(&self.talk.sent[*at])) else {
            return Ok(());
        };
        Err(Violation::of("losses are reported", format!("m{} lacks {lost} of m{}", receiver.place, sender.place)))
    }
}

fn numbered(number: u64, bytes: usize) -> Bytes {
    number.to_be_bytes().repeat(bytes / 8).into()
}

fn number_of(mut bytes: &[u8]) -> u64 {
    bytes.try_get_u64().unwrap_or(u64::MAX)
}
