//! The journal: a bounded buffer in memory with the latest events that one state machine has emitted. Subscribers read
//! it, and each remembers its own position (a [`Place`]).
//!
//! Every replica emits the same events at the same entries, so a [`Place`] means the same on all of them. Events are in
//! neither log nor snapshot: a replica that replays the log emits them again.

use std::any::Any;
use std::collections::VecDeque;
use std::sync::Arc;
use std::{fmt, io};

use serde::Serialize;

use crate::Index;
use crate::base::mutants::mutant;
use crate::machine::encoding::codec::write_message_pack;

/// A journal forgets its oldest events beyond these limits. That is enough for a subscriber to change its node.
const EVENTS_MAX: usize = 65_536;
const BYTES_MAX: usize = 16 << 20;

/// A type that a state machine may [`emit`](crate::machine::ApplyContext::emit). The implementation is empty.
///
/// A subscriber gets the same value, and nothing is decoded. `Serialize` only tells how much memory an event takes.
pub trait StateEvent: Serialize + Send + Sync + 'static {}

/// A placeholder for an event that this build cannot reconstruct. It holds the [`event_name`] of that event.
/// Subscribers of that type get [`Missed`], and all others skip the placeholder.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(in crate::machine) struct LostEvent(pub String);

impl StateEvent for LostEvent {}

/// The name of `E` without module paths, such as `Changed<Order>`. It stays the same when a type moves.
pub fn event_name<E: ?Sized>() -> String {
    // The path of a type within a closure or an async function has the segment `{{closure}}`.
    let is_of_segment = |letter: char| letter.is_alphanumeric() || "_{}#".contains(letter);
    let mut name = String::new();
    for part in std::any::type_name::<E>().split("::") {
        // The segment before this part may end with brackets: `<Shop as Command>` or `Shop<_>`.
        let mut open_brackets = 0;
        // Remove the module segment before the `::`, backwards.
        while let Some(last) =
            name.chars().next_back().filter(|last| open_brackets > 0 || *last == '>' || is_of_segment(*last))
        {
            open_brackets += i32::from(last == '>') - i32::from(last == '<');
            name.pop();
        }
        name.push_str(part);
    }
    name
}

/// An event's entry, and its number among the events of that entry.
#[doc(alias = "cursor")]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Place {
    pub index: Index,
    pub number: u32,
}

impl Place {
    /// The place after all events of this entry.
    pub fn end_of(index: Index) -> Self {
        Place { index, number: u32::MAX }
    }
}

/// An event without its type.
pub(in crate::machine) struct UntypedEvent {
    event: Arc<dyn Any + Send + Sync>,
    bytes: usize,
}

impl UntypedEvent {
    pub(in crate::machine) fn new<E: StateEvent>(event: E) -> Self {
        let mut counted = ByteCounter(size_of::<E>());
        // An event that cannot be encoded counts with the bytes up to the error.
        let _ = write_message_pack(&mut counted, &event);
        UntypedEvent { event: Arc::new(event), bytes: counted.0 }
    }

    pub(in crate::machine) fn typed<E: StateEvent>(&self) -> Option<Arc<E>> {
        Arc::clone(&self.event).downcast().ok()
    }
}

impl fmt::Debug for UntypedEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Event").field("bytes", &self.bytes).finish_non_exhaustive()
    }
}

/// A writer that only counts bytes.
struct ByteCounter(usize);

impl io::Write for ByteCounter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 += bytes.len();
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The journal may lack events that a subscriber has not seen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Missed;

// Invariant: `events` has all events after `begin` that this replica has emitted, in order.
#[doc(alias = "event buffer")]
#[derive(Debug, Default)]
pub struct Journal {
    /// The events up to this place are forgotten, or were never emitted here.
    begin: Place,
    events: VecDeque<(Place, UntypedEvent)>,
    bytes: usize,
}

impl Journal {
    /// The state includes the events up to this place, and no later one.
    pub fn end(&self) -> Place {
        self.events.back().map_or(self.begin, |(place, _)| *place)
    }

    /// The first event of the type `E` after `seen`, which moves to that event or to the end.
    pub fn next<E: StateEvent>(&self, seen: &mut Place) -> Result<Option<Arc<E>>, Missed> {
        if *seen < self.begin {
            return Err(Missed);
        }
        for (place, untyped) in self.events.range(self.events.partition_point(|(place, _)| place <= seen)..) {
            // `seen` stays before a lost event, so that every later call fails, too.
            if untyped.event.downcast_ref().is_some_and(|LostEvent(name)| *name == event_name::<E>()) {
                return Err(Missed);
            }
            *seen = *place;
            if untyped.event.is::<E>() {
                return Ok(Arc::clone(&untyped.event).downcast().ok());
            }
        }
        Ok(None)
    }

    /// Appends an event of the entry `index`. A timer of the state machine (`on_deadline`) and the command after it
    /// have the same index, so the numbers continue.
    pub(in crate::machine) fn push(&mut self, index: Index, event: UntypedEvent) {
        let end = self.end();
        let number = if end.index == index { end.number.saturating_add(1) } else { 0 };
        self.bytes += event.bytes;
        self.events.push_back((Place { index, number }, event));
        // The newest event stays, even if it alone exceeds the limit of bytes.
        while (self.events.len() > EVENTS_MAX || self.bytes > BYTES_MAX && self.events.len() > 1)
            && let Some((place, forgotten)) = self.events.pop_front()
        {
            self.begin = place;
            self.bytes -= forgotten.bytes;
        }
    }

    /// The state comes from a snapshot, which may cover events that this replica has never emitted.
    pub(in crate::machine) fn continue_after(&mut self, index: Index) {
        mutant!(EventGapUntold => return);
        *self = Journal { begin: Place::end_of(index), ..Journal::default() };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, PartialEq, Serialize)]
    struct Text(String);
    impl StateEvent for Text {}

    #[derive(Debug, PartialEq, Serialize)]
    struct Number(usize);
    impl StateEvent for Number {}

    fn place(index: u64, number: u32) -> Place {
        Place { index: Index(index), number }
    }

    #[test]
    fn a_subscriber_gets_only_its_type_and_passes_the_others() {
        let (mut journal, mut seen) = (Journal::default(), Place::default());
        journal.push(Index(4), UntypedEvent::new(Text("a".to_owned())));
        journal.push(Index(4), UntypedEvent::new(Number(1)));
        journal.push(Index(7), UntypedEvent::new(Text("b".to_owned())));
        assert_eq!((journal.next(&mut seen), seen), (Ok(Some(Arc::new(Number(1)))), place(4, 1)));
        assert_eq!((journal.next::<Number>(&mut seen), seen), (Ok(None), place(7, 0)));
        let mut ahead = place(9, 0);
        assert_eq!((journal.next::<Text>(&mut ahead), ahead), (Ok(None), place(9, 0)));
    }

    #[test]
    fn a_lost_event_stops_only_the_subscribers_of_its_type() {
        let (mut journal, mut seen) = (Journal::default(), Place::default());
        journal.push(Index(2), UntypedEvent::new(Number(1)));
        journal.push(Index(3), UntypedEvent::new(LostEvent("Number".to_owned())));
        journal.push(Index(3), UntypedEvent::new(Number(3)));
        journal.push(Index(4), UntypedEvent::new(Text("a".to_owned())));
        let numbers = [(); 3].map(|()| journal.next(&mut seen));
        assert_eq!(numbers, [Ok(Some(Arc::new(Number(1)))), Err(Missed), Err(Missed)]);
        assert_eq!(journal.next(&mut Place::default()), Ok(Some(Arc::new(Text("a".to_owned())))));
    }

    #[test]
    fn the_name_of_an_event_has_no_path() {
        struct Outer;
        impl fmt::Display for Outer {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                let in_closure = || {
                    struct Local;
                    event_name::<Vec<Local>>()
                };
                f.write_str(&in_closure())
            }
        }
        assert_eq!(Outer.to_string(), "Vec<Local>");
        assert_eq!(event_name::<Option<(Vec<Text>, [Number; 2], &str)>>(), "Option<(Vec<Text>, [Number; 2], &str)>");
    }

    #[test]
    fn only_a_subscriber_before_a_forgotten_event_has_missed_one() {
        let mut journal = Journal::default();
        (0..=EVENTS_MAX).for_each(|number| journal.push(Index(2), UntypedEvent::new(Number(number))));
        assert_eq!(journal.next::<Number>(&mut Place::end_of(Index(1))), Err(Missed));
        assert_eq!(journal.next(&mut place(2, 0)), Ok(Some(Arc::new(Number(1)))));
    }

    #[test]
    fn large_events_count_by_their_bytes_and_the_newest_one_stays() {
        let mut journal = Journal::default();
        (1..=3).for_each(|index| journal.push(Index(index), UntypedEvent::new(Text("x".repeat(6 << 20)))));
        assert_eq!((journal.begin, journal.events.len()), (place(1, 0), 2));
        journal.push(Index(4), UntypedEvent::new(Text("x".repeat(BYTES_MAX))));
        assert_eq!((journal.begin, journal.events.len()), (place(3, 0), 1));
    }
}
