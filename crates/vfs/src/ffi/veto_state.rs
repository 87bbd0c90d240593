//! The state of the veto, as three independent pure values. `veto.rs` makes the calls into SQLite.
//!
//! `S` identifies a statement. In the tables, an empty cell means no change.

/// The handler would slow a scan by up to a half. So it gets a long interval, which switches it off for the rest of the
/// step, after this many instructions without a row.
const CALLS_MAX: u32 = 2_000;

/// The write outside a transaction that a veto would fail.
///
/// | | `watch` | `request` | `served` | `ended`, for that statement |
/// |---|---|---|---|---|
/// | `Idle` | `Watching` | | | |
/// | `Watching` | `Watching` the new one | `Requested` | | `Idle` |
/// | `Requested` | `Requested` for the new one | | `Watching` | `Idle` |
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Watch<S> {
    Idle,
    Watching(S),
    /// The statement must fail at the next opportunity.
    Requested(S),
}

impl<S: Copy + PartialEq> Watch<S> {
    pub fn watch(self, statement: S) -> Self {
        if let Watch::Requested(_) = self { Watch::Requested(statement) } else { Watch::Watching(statement) }
    }

    pub fn request(self) -> Self {
        if let Watch::Watching(statement) = self { Watch::Requested(statement) } else { self }
    }

    pub fn served(self) -> Self {
        if let Watch::Requested(statement) = self { Watch::Watching(statement) } else { self }
    }

    pub fn ended(self, statement: S) -> Self {
        match self {
            Watch::Watching(watched) | Watch::Requested(watched) if watched == statement => Watch::Idle,
            _ => self,
        }
    }
}

/// Whether SQLite has planned calls of the handler for the running write. Each write begins with a new value.
///
/// | | `restarted` | `ended`, for that statement |
/// |---|---|---|
/// | `Planned` | | |
/// | `Unplanned` | | `Planned` |
/// | `MustRestart` | `Unplanned` | `Planned` |
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Plan<S> {
    Planned,
    /// The step began without the handler.
    Unplanned(S),
    /// The next lock must answer `SQLITE_SCHEMA`, so that the step begins again with the handler.
    MustRestart(S),
}

impl<S: Copy + PartialEq> Plan<S> {
    /// `gains_by_restart` says that the write needs the veto, and that the handler is set by now.
    pub fn of_write(statement: S, was_armed: bool, gains_by_restart: bool) -> Self {
        match (was_armed, gains_by_restart) {
            (true, _) => Plan::Planned,
            (false, false) => Plan::Unplanned(statement),
            (false, true) => Plan::MustRestart(statement),
        }
    }

    pub fn restarted(self) -> Self {
        if let Plan::MustRestart(statement) = self { Plan::Unplanned(statement) } else { self }
    }

    pub fn ended(self, statement: S) -> Self {
        match self {
            Plan::Unplanned(running) | Plan::MustRestart(running) if running == statement => Plan::Planned,
            _ => self,
        }
    }
}

/// The instructions between two calls of the handler.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Interval {
    #[default]
    Short,
    Long,
}

/// How often SQLite calls the handler.
///
/// | Event | Calls left | Interval |
/// |---|---|---|
/// | `stepped` | [`CALLS_MAX`] | |
/// | `ended` | 0 | |
/// | `called`, with `Short` | one less | `Long` at the last one, unless a statement is watched |
/// | `called`, with `Long` | one less | `Short` |
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Pace {
    pub interval: Interval,
    /// SQLite has called the handler for the running write, and will call it again.
    pub was_called: bool,
    /// 0 while it does not count.
    calls_left: u32,
}

impl Pace {
    /// A statement begins, or has a row.
    pub fn stepped(self) -> Self {
        Pace { calls_left: CALLS_MAX, ..self }
    }

    pub fn ended(self) -> Self {
        Pace { calls_left: 0, ..self }
    }

    pub fn with_new_write(self) -> Self {
        Pace { was_called: false, ..self }
    }

    pub fn with_interval(self, interval: Interval) -> Self {
        Pace { interval, ..self }
    }

    /// With the long interval, the running step has just planned its next call. Later steps need the short one.
    pub fn called(self, is_watching: bool) -> Self {
        let is_short = self.interval == Interval::Short;
        let interval = if is_short && self.calls_left == 1 && !is_watching { Interval::Long } else { Interval::Short };
        Pace { interval, was_called: is_short, calls_left: self.calls_left.saturating_sub(1) }
    }
}

#[cfg(test)]
mod tests {
    use super::Plan::*;
    use super::Watch::*;
    use super::*;

    #[test]
    fn the_watch_follows_its_table() {
        let row = |it: Watch<u8>| [it.watch(2), it.request(), it.served(), it.ended(1), it.ended(2)];
        assert_eq!(row(Idle), [Watching(2), Idle, Idle, Idle, Idle]);
        assert_eq!(row(Watching(1)), [Watching(2), Requested(1), Watching(1), Idle, Watching(1)]);
        assert_eq!(row(Requested(1)), [Requested(2), Requested(1), Watching(1), Idle, Requested(1)]);
    }

    #[test]
    fn the_plan_follows_its_table() {
        let row = |it: Plan<u8>| [it, it.restarted(), it.ended(1), it.ended(2)];
        assert_eq!(row(Plan::of_write(1, true, true)), [Planned; 4]);
        assert_eq!(row(Plan::of_write(1, false, false)), [Unplanned(1), Unplanned(1), Planned, Unplanned(1)]);
        assert_eq!(row(Plan::of_write(1, false, true)), [MustRestart(1), Unplanned(1), Planned, MustRestart(1)]);
    }

    #[test]
    fn only_a_long_step_without_a_watch_gets_the_long_interval() {
        let after = |calls, is_watching| {
            let pace = (0..calls).fold(Pace::default().stepped(), |pace, _| pace.called(is_watching));
            (pace.interval, pace.was_called)
        };
        assert_eq!(after(CALLS_MAX - 1, false), (Interval::Short, true));
        assert_eq!(after(CALLS_MAX, false), (Interval::Long, true));
        assert_eq!(after(CALLS_MAX, true), (Interval::Short, true));
        assert_eq!(after(CALLS_MAX + 1, false), (Interval::Short, false));
    }
}
