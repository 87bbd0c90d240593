//! Keeps the trace of a fleet as data: the messages of Raft and SWIM, and the changes that they cause.

use std::collections::BTreeMap;

use bytes::Bytes;
use slimcluster_core::io::{Event, LinkId, MemberState, Outcome, Output};
use slimcluster_core::raft::{self, Raft, Role};
use slimcluster_core::wire::message::PeerMessage;
use slimcluster_core::wire::{Assembler, cluster_tag, decode_datagram, decode_peer_message};
use slimcluster_core::{Index, LogId, NodeId, Term, swim};

use super::fleet::Fleet;
use crate::cluster::network::{Arrival, Endpoint};
use crate::run::parameters::CLUSTER_ID;

pub(super) struct Record {
    pub at: u64,
    pub pod: usize,
    pub fact: Fact,
}

#[derive(Clone, PartialEq)]
pub(super) enum Fact {
    /// The script has done something to the pod.
    Script(&'static str),
    Sent {
        to: usize,
        is_blocked: bool,
        message: Message,
    },
    Role(Role, Term),
    /// The last entry on the disk.
    Durable(LogId),
    Committed(Index),
    Acknowledged(Index),
    Member(NodeId, MemberState),
}

#[derive(Clone, PartialEq)]
pub(super) enum Message {
    Raft(raft::Message),
    Swim(swim::Message),
}

#[derive(Default)]
pub(super) struct Recorder {
    pub records: Vec<Record>,
    states: BTreeMap<usize, Vec<Fact>>,
    assemblers: BTreeMap<(Endpoint, LinkId), Assembler>,
    blocked: Vec<Blocked>,
    /// The facts in the outputs of the present step.
    outputs: Vec<Fact>,
}

/// A blocked message may arrive later, and then gets a second record.
struct Blocked {
    from: usize,
    to: usize,
    bytes: Bytes,
    message: Message,
    has_arrived: bool,
}

impl Recorder {
    pub fn on_arrival(&mut self, pod: usize, arrival: &Arrival) {
        if let Arrival::Datagram(_, bytes) | Arrival::Frame(_, bytes) = arrival
            && let Some(blocked) = self.blocked.iter_mut().rfind(|it| it.to == pod && it.bytes == bytes)
        {
            blocked.has_arrived = true;
        }
    }

    pub fn on_output(fleet: &mut Fleet, endpoint: Endpoint, output: &Output) {
        let Some(mut recorder) = fleet.scenario.recorder.take() else { return };
        let fact = recorder.fact_of(fleet, endpoint, output);
        recorder.outputs.extend(fact);
        fleet.scenario.recorder = Some(recorder);
    }

    pub fn on_step(fleet: &mut Fleet, pod: usize) {
        let Some(Recorder { records, states, blocked, outputs, .. }) = &mut fleet.scenario.recorder else { return };
        for Blocked { from, to, message, .. } in blocked.extract_if(.., |it| it.to == pod && it.has_arrived) {
            records.push(Record { at: fleet.now, pod: from, fact: Fact::Sent { to, is_blocked: false, message } });
        }
        let raft = fleet.places[pod].process.as_ref().and_then(|process| process.node.raft());
        let mut facts = raft.map(state_of).unwrap_or_default();
        let before = states.insert(pod, facts.clone()).unwrap_or_default();
        facts.retain(|fact| !before.contains(fact));
        facts.append(outputs);
        // A message follows the change that has caused it.
        facts.sort_by_key(|fact| matches!(fact, Fact::Sent { .. }));
        records.extend(facts.into_iter().map(|fact| Record { at: fleet.now, pod, fact }));
    }

    fn fact_of(&mut self, fleet: &Fleet, endpoint: Endpoint, output: &Output) -> Option<Fact> {
        let from = endpoint.place;
        let mut sent = |to: usize, bytes: &Bytes, message: Message| {
            let is_unable_to_hear = fleet.places[to].process.as_ref().is_none_or(|it| it.frozen_until > fleet.now);
            let is_blocked = is_unable_to_hear || fleet.network.is_cut_between(from, to);
            if is_blocked {
                let message = message.clone();
                self.blocked.push(Blocked { from, to, bytes: bytes.clone(), message, has_arrived: false });
            }
            Some(Fact::Sent { to, is_blocked, message })
        };
        match output {
            Output::Datagram { to, bytes } => {
                let (_, message) = decode_datagram(cluster_tag(CLUSTER_ID), bytes).ok()?;
                sent(fleet.places.iter().position(|pod| pod.address == *to)?, bytes, Message::Swim(message))
            }
            Output::Frame { link, bytes, .. } => {
                let whole = self.assemblers.entry((endpoint, *link)).or_default().push(bytes).ok()??;
                let PeerMessage::Raft { message, .. } = decode_peer_message(whole).ok()? else { return None };
                sent(fleet.network.other_end(endpoint, *link)?.place, bytes, Message::Raft(message))
            }
            Output::Submitted { outcomes, .. } => match outcomes[..] {
                [Outcome::Committed { index, .. }] => Some(Fact::Acknowledged(index)),
                _ => None,
            },
            Output::Event(Event::Suspected(member) | Event::StatusChanged(member) | Event::Failed(member)) => {
                Some(Fact::Member(member.id, member.state))
            }
            _ => None,
        }
    }
}

fn state_of(raft: &Raft) -> Vec<Fact> {
    let index = raft.durable_index();
    let durable = LogId { term: raft.term_at(index).unwrap_or_default(), index };
    vec![Fact::Role(raft.role(), raft.term()), Fact::Durable(durable), Fact::Committed(raft.commit_index())]
}
