//! The local side of a rate limit with a burst size. Each permit is a *turn*: a short time slot in which it may be
//! spent.
//!
//! The log *books* (reserves) the turns of all processes one after the other, each as a delay from the moment of the
//! booking. A process knows only that this moment lies between its request and the response. So it counts the beginning
//! of a turn from the response, and the end from the request. With a request at 0 ms, a response at 10 ms, a delay of
//! 100 ms and a turn of 60 ms, the permit is valid from 110 to 160 ms.
//!
//! A permit may be spent late in its turn. So N permits per period are spread over the period plus the length of one
//! turn, and no period gets an extra permit (rule 51).

use std::time::Duration;

use super::rates::{Booking, Permits};
use crate::Instant;
use crate::base::mutants::mutant;

/// A caller that waits books a turn at most this far ahead. The turn is lost if the caller leaves.
const BOOKED_AHEAD: Duration = Duration::from_secs(1);
/// A turn lasts for a sixteenth of the period, but at most this time. That is enough even if an election delays the
/// reply to the booking.
const LENGTH_MAX: Duration = Duration::from_secs(60);
/// A timer may fire this late.
const TIMER_MARGIN: Duration = Duration::from_millis(4);

#[derive(Clone, Debug)]
pub(super) struct Turns {
    /// The permits in each period of the limit.
    permits: u32,
    /// The time between the beginnings of two turns.
    interval: Duration,
    /// A turn that is booked at most this far ahead begins immediately.
    burst: Duration,
    /// The length of a turn that `interval` allows for.
    usual_length: Duration,
    /// The length of the next turns. Slow commits need longer turns, and the booking then adds the difference as a
    /// pause.
    length: Duration,
    booked: Option<Booked>,
    /// The cluster has said that no turn begins before this time.
    empty_until: Instant,
}

/// The turns of the last booking that are not used yet.
#[derive(Clone, Copy, Debug)]
struct Booked {
    left: u32,
    /// How far ahead the next of these turns was booked.
    ahead: Duration,
    /// The beginning and the end of a turn that is due immediately. Later turns add their delay.
    begins: Instant,
    ends: Instant,
}

impl Turns {
    pub(super) fn new(permits: u32, per: Duration, burst: u32, now: Instant) -> Self {
        let length = (per / 16).min(LENGTH_MAX);
        let interval = (per + length).as_micros().div_ceil(permits.into());
        let interval = Duration::from_micros(u64::try_from(interval).unwrap_or(u64::MAX));
        // The first permit of a burst needs no wait, so only the other ones add an interval.
        let burst = interval.saturating_mul(burst.saturating_sub(1));
        Turns { permits, interval, burst, usual_length: length, length, booked: None, empty_until: now }
    }

    /// Spends a permit, or returns the time until the next one. Returns `None` if the process must book more turns.
    /// `waits` says that the caller will wait for its permit. Turns that have ended unused are skipped.
    pub(super) fn take(&mut self, now: Instant, waits: bool) -> Option<Result<(), Duration>> {
        while let Some(booked) = self.booked.as_mut().filter(|booked| booked.left > 0) {
            // Up to the burst, turns may be used early. Only the time beyond it is a delay.
            let delay = booked.ahead.saturating_sub(self.burst);
            if now < booked.begins + delay && !mutant!(TurnTakenEarly) {
                return Some(Err(booked.begins + delay - now));
            }
            booked.left -= 1;
            booked.ahead = booked.ahead.saturating_add(self.interval);
            if now < booked.ends + delay || mutant!(PermitsKept) {
                return Some(Ok(()));
            }
        }
        // A caller that waits may book before its turn begins, so it can ask the cluster that much earlier.
        let wait = self.empty_until.since(now).saturating_sub(if waits { BOOKED_AHEAD } else { Duration::ZERO });
        if wait.is_zero() { None } else { Some(Err(wait)) }
    }

    /// The request for the turns of this many callers.
    pub(super) fn booking(&self, callers: u32, waits: bool) -> Booking {
        Booking {
            // The pause comes after the last turn, so the turns of one booking must fit into one period.
            wanted: callers.clamp(1, self.permits),
            interval: self.interval,
            ahead_max: self.burst.saturating_add(if waits { BOOKED_AHEAD } else { Duration::ZERO }),
            pause: self.length - self.usual_length,
        }
    }

    /// Takes the reply to a booking that was requested at `asked`.
    pub(super) fn answered(&mut self, asked: Instant, now: Instant, Permits { count, wait: ahead }: Permits) {
        // The turn begins at the response and ends as counted from the request; see the head of this file.
        self.booked = Some(Booked { left: count, ahead, begins: now, ends: asked + self.length });
        if count == 0 {
            self.empty_until = now + ahead.saturating_sub(self.burst);
        }
        // A turn should last for two round trips, because it loses one. But one slow answer, as during an election,
        // must not cause a long pause. So the length at most doubles.
        self.length = (2 * now.since(asked) + TIMER_MARGIN).min(2 * self.length).max(self.usual_length);
    }
}
