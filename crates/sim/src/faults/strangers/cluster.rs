//! The second cluster: its kind, its nodes, and whether it has met ours.

use std::collections::BTreeSet;

use slimcluster_core::NodeId;
use slimcluster_core::base::situations::{Situation, sometimes};
use slimcluster_core::io::Event as NodeEvent;
use slimcluster_core::wire::message::PeerMessage;

use crate::checkers::{Verdict, Violation};
use crate::faults::one_fault::FaultClass;
use crate::run::parameters::CLUSTER_ID;
use crate::run::plan::{Concern, Plan, stream};

const FOREIGN_ID: &str = "foreign";
/// The largest size of the second cluster.
const NODES_MAX: u64 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// Foreigners have another cluster id.
    Foreigners,
    /// Namesakes have the same cluster id, but have formed their own cluster.
    Namesakes,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Presence {
    /// The second cluster has not started yet.
    Awaited,
    /// The second cluster runs, but is cut off from our nodes.
    Apart,
    /// The second cluster runs and can talk to our nodes.
    Met,
    Gone,
}

pub struct Strangers {
    pub(super) kind: Kind,
    pub(super) presence: Presence,
    count: usize,
    /// All ids that the nodes of the second cluster have had.
    pub(super) ids: BTreeSet<NodeId>,
}

impl Strangers {
    /// Returns `None` if no fault in the plan needs a second cluster. Its places follow those of our nodes.
    pub fn of(plan: &Plan) -> Option<Box<Self>> {
        let comes = plan.strikes.iter().any(|fault| fault.class == FaultClass::Strangers);
        comes.then(|| {
            let mut rng = stream(plan.seed, Concern::Strangers, 0);
            let count = 1 + rng.below(NODES_MAX) as usize;
            let is_namesake = rng.chance(1, 3);
            Box::new(Strangers {
                kind: if is_namesake { Kind::Namesakes } else { Kind::Foreigners },
                presence: Presence::Awaited,
                count,
                ids: BTreeSet::new(),
            })
        })
    }

    pub fn places(&self) -> usize {
        self.count
    }

    pub(super) fn cluster_id(&self) -> &'static str {
        if self.kind == Kind::Foreigners { FOREIGN_ID } else { CLUSTER_ID }
    }

    /// Checks a message from one of the two clusters to the other.
    pub(super) fn check_said(&self, message: &PeerMessage) -> Verdict {
        use PeerMessage::{Bootstrap, Echo, EchoResponse, Hello, Receipt, Refused, Welcome};
        match (self.kind, message) {
            // Signs of life belong to the link. The trial of a silent link reaches any process at its address.
            (_, Echo(_) | EchoResponse(..)) | (Kind::Namesakes, Receipt(0)) => Ok(()),
            (_, Hello(_) | Refused(_)) | (Kind::Namesakes, Welcome(_) | Bootstrap(_)) => {
                if let Refused(_) = message {
                    sometimes(Situation::StrangerRefused);
                }
                Ok(())
            }
            _ => Err(Violation::of("clusters never mix", format!("said to a node of another cluster: {message:?}"))),
        }
    }

    /// Checks an event of a node in either cluster. Foreigners and our nodes must never see each other as members.
    pub(super) fn check_seen(&self, is_theirs: bool, event: &NodeEvent) -> Verdict {
        match event.member() {
            Some(member) if self.kind == Kind::Foreigners && self.ids.contains(&member.id) != is_theirs => {
                Err(Violation::of("clusters never mix", format!("a member of another cluster: {event:?}")))
            }
            _ => Ok(()),
        }
    }
}
