//! The part of one process in coordination: what it wants, what it holds, and for how long.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use super::presence::Owner;
use super::state::{Command, Reply, Standing, Wish};
use crate::mutants::mutant;
use crate::situations::{Situation, sometimes};
use crate::{Index, Instant};

/// How long the application may take to give back its locks when the node stops.
const ENDS_WITHIN: Duration = Duration::from_secs(3);
/// A process that holds too many shares waits for this time, because processes come and go during a deployment.
const SETTLES: Duration = Duration::from_secs(10);
/// After a refusal, everything is compared again after this time.
const TRY_AGAIN: Duration = Duration::from_millis(100);

/// News for the application about its places.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum News {
    /// The place holds its lock, until the time of [`News::Held`] or this one, whichever is later.
    Granted { place: u64, token: Index, until: Instant },
    /// All places that hold a lock hold it until this time.
    Held { until: Instant },
    /// The node is stopping, so the application must soon give back what it holds.
    Ending,
    /// The application must soon give back this place, because another process holds fewer shares.
    GiveBack { place: u64 },
    /// The place no longer holds its lock, and never will again.
    Lost { place: u64 },
    /// The lock is busy, or all queues are full. The place does not exist.
    Refused { place: u64, why: Reply },
    /// The place was given up, and the lock is free for others.
    Released { place: u64 },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Waits,
    Holds,
    /// The application has given up the place, and the log does not know that yet.
    Leaves,
}

#[derive(Clone, Copy, Debug)]
struct Sent {
    at: Instant,
    /// Whether the command renews the presence.
    renews: bool,
    /// The place that the command is about, if it is not about the whole presence.
    place: Option<u64>,
}

#[derive(Debug)]
pub struct Holder {
    owner: Owner,
    /// The length of the presence.
    lasts: Duration,
    /// For clocks with coarse ticks.
    margin: Duration,
    places: BTreeMap<u64, (Wish, Stage)>,
    /// The commands without an outcome.
    sent: BTreeMap<u64, Sent>,
    last_sent: u64,
    /// The places with a command in `sent`. Each has at most one, so commands cannot overtake each other.
    busy: BTreeSet<u64>,
    /// The state of this process in the log.
    standing: Standing,
    /// When the latest command was sent that has renewed the presence.
    confirmed: Option<Instant>,
    /// The latest token that was passed on.
    granted: Index,
    /// How many places hold a lock.
    held: usize,
    /// When to renew the presence, and to compare everything with the log.
    next_check: Instant,
    ends_by: Option<Instant>,
    /// Since when this process has held too many shares.
    surplus_since: Option<Instant>,
    /// The share that the application must give back, and when it loses it.
    moving: Option<(u64, Instant)>,
    /// The node is stopping, and has told the log that the presence ends.
    has_said_so: bool,
    commands: VecDeque<(u64, Command)>,
    news: VecDeque<News>,
}

impl Holder {
    /// `election_timeout_max` is the longest time in which a follower waits for its leader.
    pub fn new(owner: Owner, election_timeout_max: Duration) -> Self {
        Holder {
            owner,
            lasts: Holder::lasts(election_timeout_max),
            margin: election_timeout_max / 8,
            places: BTreeMap::new(),
            sent: BTreeMap::new(),
            last_sent: 0,
            busy: BTreeSet::new(),
            standing: Standing::default(),
            confirmed: None,
            granted: Index(0),
            held: 0,
            next_check: Instant::ZERO,
            ends_by: None,
            surplus_since: None,
            moving: None,
            has_said_so: false,
            commands: VecDeque::new(),
            news: VecDeque::new(),
        }
    }

    /// The length of a presence.
    pub fn lasts(election_timeout_max: Duration) -> Duration {
        election_timeout_max * 15
    }

    /// The node has a new id. The locks of the old one are lost.
    pub fn change_owner(&mut self, owner: Owner) {
        self.lose(|_, stage| stage == Stage::Holds);
        (self.owner, self.confirmed) = (owner, None);
    }

    /// Takes the next command for the log, with its number for [`Holder::on_committed`] and [`Holder::on_refused`].
    pub fn poll_command(&mut self) -> Option<(u64, Command)> {
        self.commands.pop_front()
    }

    pub fn poll_news(&mut self) -> Option<News> {
        self.news.pop_front()
    }

    pub fn poll_timeout(&self) -> Option<Instant> {
        let has_work = self.has_presence() || self.standing.has_predecessor;
        let check = has_work.then_some(self.next_check);
        let end = self.ends_by.filter(|_| !self.places.is_empty());
        [check, self.until().filter(|_| self.holds()), end, self.next_move()].into_iter().flatten().min()
    }

    /// When to ask the application for a share, or to take it away.
    fn next_move(&self) -> Option<Instant> {
        let surplus = self.standing.surplus.filter(|place| self.holds_place(*place) && self.ends_by.is_none());
        match self.moving {
            Some((_, by)) => Some(by),
            // Not all processes at the same time, because some moves make others needless.
            None => self.surplus_since.filter(|_| surplus.is_some()).map(|since| since + SETTLES + self.stagger()),
        }
    }

    fn stagger(&self) -> Duration {
        Duration::from_millis((self.owner.node.0 % 4_096) as u64)
    }

    /// Gives shares to processes that hold fewer, one after the other.
    fn share(&mut self, now: Instant) {
        if self.moving.is_some_and(|(place, _)| !self.holds_place(place)) {
            self.moving = None;
        }
        if self.next_move().is_none_or(|at| at > now) {
            return;
        }
        if let Some((place, _)) = self.moving.take() {
            self.lose(|lost, _| lost == place);
            self.compare(now, place);
        } else if let Some(place) = self.standing.surplus {
            sometimes(Situation::ShareMoved);
            self.moving = Some((place, now + ENDS_WITHIN));
            self.news.push_back(News::GiveBack { place });
        }
    }

    /// Wants a lock. The application numbers its places, and never uses a number again.
    pub fn acquire(&mut self, now: Instant, place: u64, wish: Wish) {
        let was_idle = !self.has_presence();
        self.places.insert(place, (wish, Stage::Waits));
        self.compare(now, place);
        if was_idle {
            // This command renews the presence, and so everything that an earlier place has left behind.
            self.next_check = now + self.lasts / 4;
            self.compare_all(now);
        }
    }

    /// Gives up a place, whether it holds the lock or waits for it.
    pub fn release(&mut self, now: Instant, place: u64) {
        match self.places.get_mut(&place) {
            Some((_, stage)) => {
                self.held -= usize::from(*stage == Stage::Holds);
                *stage = Stage::Leaves;
            }
            None => self.news.push_back(News::Released { place }),
        }
        self.compare(now, place);
        self.share(now);
    }

    /// Handles what the log now says about this process. The host must pass it on before the outcomes of commands that
    /// were applied at the same time.
    pub fn on_standing(&mut self, now: Instant, standing: Standing) {
        self.give_up(now);
        let opened = |standing: &Standing| standing.presence.as_ref().map(|presence| presence.opened);
        let is_new_life = opened(&standing) != opened(&self.standing);
        let was_present = self.has_presence();
        let has_predecessor = standing.has_predecessor && !self.standing.has_predecessor;
        self.standing = standing;
        self.surplus_since = self.standing.surplus.and(self.surplus_since.or(Some(now)));
        if has_predecessor {
            self.next_check = now + self.lasts / 4;
            self.end_older(now, self.owner);
        }
        if self.has_presence() && !was_present {
            self.next_check = now + self.lasts / 4;
        }
        if is_new_life {
            self.compare_all(now);
        }
        self.pass_on_grants(now);
        self.share(now);
    }

    /// A command was applied at `index`.
    pub fn on_committed(&mut self, now: Instant, command: u64, index: Index, reply: Reply) {
        self.give_up(now);
        let Some(Sent { at, renews, place }) = self.sent.remove(&command) else { return };
        // If the presence is younger than the command, the command has renewed an earlier one, which has ended.
        let is_present = self.standing.presence.as_ref().is_some_and(|presence| presence.opened <= index);
        if renews && is_present && reply == Reply::Done {
            let at = if mutant!(RenewalCountedFromCommit) { now } else { at };
            self.confirmed = self.confirmed.max(Some(at));
            let until = self.until().filter(|_| self.holds());
            self.news.extend(until.map(|until| News::Held { until }));
        }
        if let Some(place) = place {
            self.busy.remove(&place);
            if reply != Reply::Done
                && let Some((_, stage)) = self.places.remove(&place)
            {
                // A repeated command can be refused after the place has got its lock and lost it again.
                self.held -= usize::from(stage == Stage::Holds);
                let news =
                    if stage == Stage::Holds { News::Lost { place } } else { News::Refused { place, why: reply } };
                self.news.push_back(news);
            }
            self.compare(now, place);
        }
        self.pass_on_grants(now);
    }

    /// A command was not applied and never will be. `is_final`: nor will any other one. Returns the place that the
    /// application should no longer wait for.
    pub fn on_refused(&mut self, now: Instant, command: u64, is_final: bool) -> Option<u64> {
        let Sent { place, .. } = self.sent.remove(&command)?;
        self.next_check = self.next_check.min(now + TRY_AGAIN);
        let place = place?;
        self.busy.remove(&place);
        let gives_up = match self.places.get(&place)?.1 {
            // An earlier copy of the command may have been applied.
            Stage::Waits => !self.is_logged(place),
            Stage::Holds => false,
            Stage::Leaves => is_final,
        };
        if gives_up {
            self.places.remove(&place);
        }
        gives_up.then_some(place)
    }

    /// A command may have been applied, or may still be.
    pub fn on_unknown(&mut self, now: Instant, command: u64) {
        if let Some(Sent { place: Some(place), .. }) = self.sent.remove(&command) {
            self.busy.remove(&place);
            self.compare(now, place);
        }
    }

    pub fn handle_timeout(&mut self, now: Instant) {
        self.give_up(now);
        self.share(now);
        if now < self.next_check {
            return;
        }
        self.next_check = now + self.lasts / 4;
        if self.standing.has_predecessor {
            self.end_older(now, self.owner);
        }
        let is_leaving = !self.places.is_empty() && self.places.values().all(|(_, stage)| *stage == Stage::Leaves);
        if self.has_presence() && !is_leaving && self.standing.presence.is_some() {
            self.send(now, None, true, Command::Renew { owner: self.owner, lasts: self.lasts });
        }
        self.compare_all(now);
    }

    /// The node is stopping. Returns the places that still wait; they are given up.
    pub fn stop(&mut self, now: Instant) -> Vec<u64> {
        self.ends_by = Some(now + ENDS_WITHIN);
        if self.holds() {
            self.news.push_back(News::Ending);
        }
        let waiting = self.places.iter().filter(|(_, (_, stage))| *stage == Stage::Waits);
        let waiting: Vec<u64> = waiting.map(|(place, _)| *place).collect();
        // The log may already have a place, or a command for it is on the way.
        waiting.iter().for_each(|place| self.release(now, *place));
        waiting
    }

    /// Whether the application of a stopping node holds nothing any more. After 3 s, it loses what it still holds.
    pub fn has_ended(&mut self, now: Instant) -> bool {
        if self.ends_by.is_some_and(|by| by <= now) {
            self.lose(|_, _| true);
        }
        let has_ended = self.places.is_empty();
        if has_ended && !std::mem::replace(&mut self.has_said_so, true) && self.standing.presence.is_some() {
            let Owner { node, generation } = self.owner;
            self.end_older(now, Owner { node, generation: generation.next() });
        }
        has_ended
    }

    /// Whether the process needs its presence: for a lock, or for a key that lives as long as the process.
    fn has_presence(&self) -> bool {
        let has_keys = self.standing.presence.as_ref().is_some_and(|presence| !presence.keys.is_empty());
        !self.places.is_empty() || has_keys && !self.has_said_so
    }

    /// Until when the application may use what the log has given to this process.
    fn until(&self) -> Option<Instant> {
        let share = if mutant!(HeldUntilTheEnd) { self.lasts } else { self.lasts * 2 / 3 - self.margin };
        self.confirmed.map(|confirmed| confirmed + share)
    }

    fn holds(&self) -> bool {
        self.held > 0
    }

    /// Gives up all locks if the last renewal is too old. That is final, because the application may have seen it.
    fn give_up(&mut self, now: Instant) {
        if self.until().is_some_and(|until| until <= now) && self.holds() {
            sometimes(Situation::LocksGivenUp);
            self.lose(|_, stage| stage == Stage::Holds);
        }
    }

    fn lose(&mut self, is_lost: impl Fn(u64, Stage) -> bool) {
        let Holder { news, held, .. } = self;
        self.places.retain(|place, (_, stage)| {
            let is_lost = is_lost(*place, *stage);
            *held -= usize::from(is_lost && *stage == Stage::Holds);
            news.extend(is_lost.then_some(News::Lost { place: *place }));
            !is_lost
        });
    }

    /// Tells the application which places hold their locks now. It must wait if the last renewal is too old.
    fn pass_on_grants(&mut self, now: Instant) {
        let (Some(until), Some(presence)) = (self.until().filter(|until| *until > now), &self.standing.presence) else {
            return;
        };
        for (token, place) in presence.granted.range((self.granted.next(), 0)..) {
            self.granted = *token;
            if let Some((_, stage @ Stage::Waits)) = self.places.get_mut(place) {
                *stage = Stage::Holds;
                self.held += 1;
                self.news.push_back(News::Granted { place: *place, token: *token, until });
            }
        }
    }

    fn compare_all(&mut self, now: Instant) {
        let logged = self.standing.presence.iter().flat_map(|presence| presence.places.keys());
        let places: BTreeSet<u64> = self.places.keys().chain(logged).copied().collect();
        places.into_iter().for_each(|place| self.compare(now, place));
    }

    /// Compares what the application wants with what the log says about this place.
    fn compare(&mut self, now: Instant, place: u64) {
        if self.busy.contains(&place) {
            return;
        }
        let is_logged = self.is_logged(place);
        let (owner, lasts) = (self.owner, self.lasts);
        match (self.places.get(&place), is_logged) {
            (Some((wish, Stage::Waits)), false) => {
                let wish = wish.clone();
                let command = match wish.is_share {
                    true => Command::Share { owner, lasts, place, wish },
                    false => Command::Acquire { owner, lasts, place, wish },
                };
                self.send(now, Some(place), true, command);
            }
            (None | Some((_, Stage::Leaves)), true) => {
                self.send(now, Some(place), false, Command::Release { owner, place });
            }
            (Some((_, Stage::Leaves)), false) => {
                self.places.remove(&place);
                self.news.push_back(News::Released { place });
            }
            (Some((_, Stage::Holds)), false) => {
                self.held -= 1;
                self.places.remove(&place);
                self.news.push_back(News::Lost { place });
            }
            (Some((_, Stage::Waits | Stage::Holds)), true) | (None, false) => {}
        }
    }

    fn holds_place(&self, place: u64) -> bool {
        self.places.get(&place).is_some_and(|(_, stage)| *stage == Stage::Holds)
    }

    fn is_logged(&self, place: u64) -> bool {
        self.standing.presence.as_ref().is_some_and(|presence| presence.places.contains_key(&place))
    }

    fn end_older(&mut self, now: Instant, owner: Owner) {
        self.send(now, None, false, Command::EndOlder { owner });
    }

    fn send(&mut self, now: Instant, place: Option<u64>, renews: bool, command: Command) {
        self.last_sent += 1;
        self.sent.insert(self.last_sent, Sent { at: now, renews, place });
        self.busy.extend(place);
        self.commands.push_back((self.last_sent, command));
    }
}
