//! Bootstrap: how the first cluster forms, exactly once.
//!
//! There is no coordinator and no `initialize()`. Every node knows how many nodes to expect. It waits until it has
//! direct links to that many eligible nodes, itself included, and all of them see the same set for a moment.
//! Then it *promises* the set: it writes down that it forms a cluster with these nodes only, and announces that. A node
//! id promises only one set in its life. A node that knows the promises of all members knows that the cluster exists.
//! The hash of the set is the cluster's identity. The set is also the first configuration. It counts as log entry 1,
//! but is stored in the identity file.
//!
//! ```text
//!           N see each other, 1 s unchanged       all N promised it
//!   Fresh ────────────────────────────► Promised ───────────────────► Formed
//!     │ ▲                                  │                             │
//!     │ └──── new id ◄─── a member missing for 30 s                      │
//!     │ └──── new id ◄─── ceil(N/2) members gave the set up ─────────────┘
//!     ▼ a cluster in direct touch, formed by a majority
//!   JoinOnly ─────────────────────────────────────────────────► Formed, but no founder
//!              an invitation: the cluster has had a leader
//! ```
//!
//! Every arrow is one write of the identity file. A node announces a new state only after the write is durable, and
//! continues from the file after a crash. Nodes without a cluster repeat their state every second, so any message may
//! be lost, doubled or reordered.
//!
//! The model in `tests/protocols/bootstrap/model.rs` checks three guarantees on this code:
//!
//! * *No id is counted twice*: two sets that share a node id never both form.
//! * *Never two clusters*: two sets never both have a majority of formed nodes. This holds while no more nodes than
//!   expected take part and fewer than a majority of a set lose their disks.
//! * *Never stuck*: unless a disk was lost, all nodes end in one cluster once they run and reach each other.
//!
//! A node that gave up its promise has a new id. It promises again only when it knows that ceil(N/2) ids of the old set
//! were given up. The other ids are no majority, so the old set is *dead*: it can never elect a leader. A node that has
//! formed a dead set starts again under a new id. But if its log goes beyond entry 1, a majority has elected a leader.
//! Then the set is not dead, and the node ignores messages to the contrary.
//!
//! * A node promises a set only if all its members say that they see this set. Otherwise two groups could promise
//!   different sets, give them up and start again, forever.
//! * A member is missing if there is no link to it, if it has promised another set or sees another one, or if it is
//!   `JoinOnly`.
//! * A node without a promise takes a new id immediately if another node has given up a set to which both belong. This
//!   way, ceil(N/2) ids are given up even if only one member had promised the set.
//! * A node that meets members of a formed set becomes `JoinOnly` only after a majority has formed this set. Until then
//!   the members may give the set up, and a node with a disk never leaves `JoinOnly`.
//! * A node neither promises nor reports a set while a seed is silent (`node/silent_seeds.rs`).
//! * If more nodes than expected see each other, those with the first names form the cluster.
//!
//! Known limit: before a majority has formed the cluster, one member may form it while another gives up and a third
//! loses its disk. The first member cannot learn that its set is dead. Delete its data directory by hand; it holds no
//! acknowledged data.
//!
//! A node that joins later is formed, too, but it is no founder. It begins with the founders' configuration and an
//! empty log. The leader sees it among its links, and adds it to the configuration.
//!
//! Deliberately absent: addresses, links and handshakes, which belong to the node, and any use of gossip.
//!
//! In this code, `mutant!` marks a deliberate bug that the tests must detect. It is false, or does nothing, in a normal
//! build. `sometimes` only counts a rare case for the simulator.

#[expect(
    clippy::module_inception,
    reason = "the module is named by what it is about, the file by the type that it holds"
)]
mod bootstrap;
mod message;
mod options;
mod waiting;

pub use bootstrap::{Bootstrap, founding_uuid};
pub use message::{Claim, Hello, Input, Message, Output, Placement, Unheard, ZONE_BYTES_MAX, is_zone};
pub use options::BootstrapOptions;
