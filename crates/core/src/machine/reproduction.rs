//! Tests whether a digest says anything about a state.
//!
//! Equal states can have different bytes. Serde shows a `HashSet` like a `Vec`, and a custom `Serialize` may hide a
//! `HashMap` in a text. Each new hash container has a new order, though. So a node loads its own bytes, and encodes the
//! copy: a digest that it cannot *reproduce* that way proves no difference from a peer.
//!
//! The test is expensive, so it runs only while digests differ. The comparison then has a *doubt*, and the next sample
//! includes the test. Testing the sample that has differed would be quicker, but the node would have to keep the bytes
//! of all states until its slowest peer has answered.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::host::catch_panic;
use super::scan::Summary;
use super::typed::Machine;
use crate::sorted::VecMap;

/// Two items of a hash container keep their order half of the time. Two nodes both pass by chance once in 2^40 tests.
const LOADS: usize = 20;

/// The digests of a machine that differ from those of a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Doubt {
    /// Only the ordered digest differs. That is usual for a `HashSet`, and its test then ends after a load or two.
    Ordered,
    Both,
}

/// By the name of the machine.
pub type Doubts = VecMap<String, Doubt>;

/// Whether a node has reproduced each of its digests. `None` if that was not tested.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reproduced {
    pub ordered: Option<bool>,
    pub unordered: Option<bool>,
}

impl Reproduced {
    pub(super) const NEITHER: Self = Reproduced { ordered: Some(false), unordered: Some(false) };

    /// `bytes` must have passed [`Machine::check_state`], so that they fit the stack.
    pub(super) fn test(machine: &dyn Machine, bytes: &Bytes, original: Summary, doubt: Doubt) -> Self {
        let mut keeps_order = true;
        let mut rewritten = Vec::with_capacity(bytes.len());
        for _ in 0..LOADS {
            rewritten.clear();
            let is_rewritten = catch_panic(|| Ok(machine.rewrite_state(bytes, &mut rewritten))) == Ok(true);
            let copy = if rewritten == bytes[..] { original } else { Summary::of(&rewritten) };
            if !is_rewritten || copy.digest != original.digest {
                return Reproduced::NEITHER;
            }
            keeps_order &= copy.ordered == original.ordered;
            if !keeps_order && doubt == Doubt::Ordered {
                return Reproduced { ordered: Some(false), unordered: None };
            }
        }
        Reproduced { ordered: Some(keeps_order), unordered: Some(true) }
    }

    pub(super) fn answers(self, doubt: Doubt) -> bool {
        match doubt {
            Doubt::Ordered => self.ordered.is_some(),
            Doubt::Both => self.unordered.is_some(),
        }
    }
}
