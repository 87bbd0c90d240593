//! Tests whether a digest says anything about a state.
//!
//! Equal states can have different bytes. Serde shows a `HashSet` like a `Vec`, and a custom `Serialize` may hide a
//! `HashMap` in a text. Each new hash container has a new order, though. So a node loads its own bytes, and encodes the
//! copy: a digest that it cannot *reproduce* that way proves no difference from a peer.
//!
//! The test is expensive, so it runs only while digests differ. The comparison then has a *doubt*, and the next sample
//! includes the test. Testing the sample that has differed would be quicker, but the node would have to keep the bytes
//! of all states until its slowest peer has answered.

use std::cell::Cell;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::base::sorted::VecMap;
use crate::machine::encoding::scan::Summary;
use crate::machine::typed::typed::Machine;
use crate::machine::typed::typed::catch_panic;

/// Two items of a hash container keep their order half of the time. Two nodes both pass by chance once in 2^40 tests.
const LOADS: usize = 20;

/// The order of these containers may depend on their history, and still survive a load: that of a heap, and that of a
/// hash table whose hasher has no seed. Each text is a part of the path of a type.
const UNORDERED_TYPES: [&str; 4] = ["HashSet", "::hash::", "hashbrown::", "::binary_heap::"];

thread_local! {
    /// True during a test, until it has met one of the [`UNORDERED_TYPES`].
    static MAY_KEEP_ORDER: Cell<bool> = const { Cell::new(false) };
}

/// The encoder calls this for each sequence. A type whose name is not recognised is judged by the loads alone.
#[inline]
pub(in crate::machine) fn on_sequence(type_name: &str, items: usize) {
    if items > 1 && MAY_KEEP_ORDER.get() {
        // An adapter of an iterator has its source among its parameters. A container has only its items there.
        let outermost = type_name.split('<').next().unwrap_or_default();
        let source = if outermost.contains("::iter::adapters::") { type_name } else { outermost };
        MAY_KEEP_ORDER.set(!UNORDERED_TYPES.iter().any(|part| source.contains(part)));
    }
}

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
    pub(in crate::machine) const NEITHER: Self = Reproduced { ordered: Some(false), unordered: Some(false) };

    /// `bytes` must have passed [`Machine::check_state`], so that they fit the stack.
    pub(in crate::machine) fn test(machine: &dyn Machine, bytes: &Bytes, original: Summary, doubt: Doubt) -> Self {
        let mut keeps_order = true;
        let mut rewritten = Vec::with_capacity(bytes.len());
        for _ in 0..LOADS {
            rewritten.clear();
            MAY_KEEP_ORDER.set(true);
            let is_rewritten = catch_panic(|| Ok(machine.rewrite_state(bytes, &mut rewritten))) == Ok(true);
            keeps_order &= MAY_KEEP_ORDER.take();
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

    pub(in crate::machine) fn answers(self, doubt: Doubt) -> bool {
        match doubt {
            Doubt::Ordered => self.ordered.is_some(),
            Doubt::Both => self.unordered.is_some(),
        }
    }
}

#[cfg(test)]
#[expect(clippy::disallowed_types, reason = "the hasher is fixed")]
mod tests {
    use std::collections::{BinaryHeap, HashSet};
    use std::hash::{BuildHasherDefault, DefaultHasher};

    use super::*;
    use crate::machine::{ApplyContext, StateMachine, Typed, encode_message_pack};

    #[derive(Default, Serialize, Deserialize)]
    struct Containers(Vec<u32>, Vec<BinaryHeap<u32>>, Set, #[serde(serialize_with = "through_an_adapter")] Set);

    type Set = HashSet<u32, BuildHasherDefault<DefaultHasher>>;

    fn through_an_adapter<S: serde::Serializer>(set: &Set, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(set.iter().copied())
    }

    impl StateMachine for Containers {
        type Command = ();
        type Reply = ();

        fn apply(&mut self, _: &ApplyContext, (): ()) {}
    }

    #[test]
    fn the_order_of_a_heap_or_of_a_set_without_a_seed_proves_nothing() {
        for (heap, set, adapted, counts) in [(1, 1, 1, true), (3, 0, 0, false), (0, 2, 0, false), (0, 0, 2, false)] {
            let state =
                Containers(vec![2, 1], vec![(0..heap).collect(); 2], (0..set).collect(), (0..adapted).collect());
            let bytes = encode_message_pack(&state).unwrap();
            let found = Reproduced::test(&Typed::<Containers>::new(), &bytes, Summary::of(&bytes), Doubt::Both);
            assert_eq!(
                found,
                Reproduced { ordered: Some(counts), unordered: Some(true) },
                "{heap}, {set} and {adapted}"
            );
        }
    }
}
