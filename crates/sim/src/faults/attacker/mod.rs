//! The attacker: an endpoint that belongs to no cluster. The protocol has no keys yet that could exclude it.
//!
//! The attacker records a sample of the traffic between the nodes. It sends to every node, from its own address and
//! from forged ones. Each hostile fault of the plan starts a *siege*: a series of messages of one kind. There are four
//! kinds: invalid datagrams, replays of old datagrams, hostile links, and a flood of questions (pings and requests for
//! the member table). After the faults, the run has a phase in which a healthy majority must work. Every kind of siege
//! that has begun continues there, at a lower rate.
//!
//! # What it does not do
//!
//! Without keys, a copy is as good as the original, and anyone who knows the cluster id can lie
//! (`slimcluster_core::swim`). So the attacker does only what the protocol claims to withstand:
//! * It invents no gossip. It sends invalid datagrams, unchanged copies of datagrams, or plain questions.
//! * On a link, it invents no message in a node's name. It may copy a formed node's greeting, but sends nothing after
//!   it. The copy takes over the node's link until the node dials again, so it is sent only during the faults.
//! * It copies no greeting of a node that is still forming a cluster. Such a greeting may contain the node's promise to
//!   form this cluster, and a copy counts even after the node has withdrawn the promise.
//! * It greets under invented ids only as a node outside our cluster. With a fixed membership, it never uses invented
//!   ids, because every node that greets counts as a member there.
//! * It exceeds the limit on answers to unknown senders only during the faults, because new nodes share this limit.
//!
//! # What must hold
//!
//! Everything that must hold without an attacker, and:
//! * a node counts every invalid datagram as dropped;
//! * a node soon closes a link that proves nothing (without an accepted greeting), and sends nothing on a silent link;
//! * an address that has proven nothing gets no more bytes than it sent ([`crate::checkers::swim`]);
//! * a node keeps its links to the other nodes of the cluster, even if the attacker opens too many links.
//!
//! Reading order: `forge` (recorded traffic and forged messages), `intruder` (links), `siege` (the timing of messages).

mod forge;
mod intruder;
mod siege;

pub use intruder::{Attacker, Weapon};
