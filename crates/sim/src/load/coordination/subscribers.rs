//! Subscribers of the ledger's events. They wander from process to process, and must get each event once and in order,
//! unless they are told that they have missed some.

use std::collections::BTreeMap;

use slimcluster_core::base::situations::{Situation, sometimes};
use slimcluster_core::machine::{Missed, Place};

use super::ledger::Noted;
use crate::checkers::{Verdict, Violation};
use crate::cluster::network::Endpoint;
use crate::world::{App, Process, Trial, World};

/// Each time that a process has applied entries, it serves a subscriber with a chance of one in this number.
const SERVED_ONE_IN: [u64; 3] = [1, 16, 256];

#[derive(Default)]
pub struct Subscribers {
    all: [Subscriber; SERVED_ONE_IN.len()],
    /// Each event, as the first subscriber has got it.
    events: BTreeMap<Place, Noted>,
}

#[derive(Default)]
struct Subscriber {
    seen: Place,
    /// The number of the last event.
    number: u64,
    served_by: Option<Endpoint>,
}

impl World {
    pub(super) fn serve_subscribers(&mut self, endpoint: Endpoint) -> Verdict {
        let World { places, scenario: Trial { records, budget, .. }, .. } = self;
        let place = &mut places[endpoint.place];
        let Some(Process { app: App { callers: Some(callers), .. }, .. }) = &place.process else {
            return Ok(());
        };
        // A cluster that has lost its data may use a position twice.
        let (Ok(emitted), None) = (callers.ledger.read(|ledger| ledger.events), budget.exceeded_at()) else {
            return Ok(());
        };
        let journal = callers.ledger.journal();
        let Subscribers { all, events } = &mut records.subscribers;
        let wrong =
            |detail: String| Err(Violation::of("each event once", format!("n{}: {detail}", endpoint.place + 1)));
        for (subscriber, _) in all.iter_mut().zip(SERVED_ONE_IN).filter(|(_, odds)| place.rng.chance(1, *odds)) {
            loop {
                let event = match journal.next::<Noted>(&mut subscriber.seen) {
                    Ok(Some(event)) => *event,
                    Ok(None) => break,
                    Err(Missed) => {
                        sometimes(Situation::EventsMissed);
                        subscriber.seen = journal.end();
                        subscriber.number = emitted;
                        break;
                    }
                };
                if subscriber.served_by.replace(endpoint).is_some_and(|before| before != endpoint) {
                    sometimes(Situation::SubscriberMoved);
                }
                let first = *events.entry(subscriber.seen).or_insert(event);
                if event.number != subscriber.number + 1 || event != first {
                    let Subscriber { seen, number, .. } = subscriber;
                    return wrong(format!("{event:?} at {seen:?} follows number {number}; elsewhere it is {first:?}"));
                }
                subscriber.number = event.number;
                event.line.map_or(Ok(()), |id| records.lines.note(id, true))?;
            }
            if subscriber.number < emitted {
                return wrong(format!("a subscriber waits after event {} of {emitted}", subscriber.number));
            }
        }
        Ok(())
    }
}
