//! Decides which state a date means. Both a restore and the list of spans ask [`Timeline::locate`].
//!
//! Dates come from the clocks of the leaders, so they can jump. Suppose that a clock is two hours ahead for a minute:
//!
//! ```text
//! 09:00 ... 10:00 | 12:00 ... 12:01 | 10:01 ... 14:00
//! ```
//!
//! The log passes 11:00 twice, but only the third stretch has entries around that time. So "before the first later
//! date" would lose an hour. 12:00:30 is in two stretches, and only a person can choose. 10:00:30 is in none.

use std::ops::Range;

use super::date::{Date, Step};
use super::lines::Line;

/// A part of a line: entries with steady dates, or the pause between two such stretches.
pub(super) struct Stretch<'a> {
    pub line: &'a Line,
    pub from: Date,
    pub to: Date,
    /// The places in [`Line::parts`] of those that may have entries after `from`.
    pub parts: Range<usize>,
    is_pause: bool,
}

pub(super) enum Location<'a> {
    Nowhere,
    In(&'a Stretch<'a>),
    /// Any of these may be meant, or none of them.
    Doubtful(Vec<&'a Stretch<'a>>),
}

pub(super) struct Timeline<'a> {
    stretches: Vec<Stretch<'a>>,
    /// The cluster was not simply down in a pause that touches one of these ranges.
    witnesses: Vec<(Date, Date)>,
}

impl<'a> Timeline<'a> {
    /// `witnesses` are the dates that are known from outside these lines.
    pub fn new(lines: &'a [Line], witnesses: Vec<(Date, Date)>) -> Timeline<'a> {
        let mut timeline = Timeline { stretches: Vec::new(), witnesses };
        lines.iter().for_each(|line| timeline.add(line));
        timeline
    }

    pub fn locate(&self, at: Date) -> Location<'_> {
        // A backup without a log stands for one microsecond. It must not cast doubt on a log that has the same one.
        let rank = |stretch: &Stretch<'_>| (stretch.is_pause, stretch.line.parts.is_empty());
        let mut found: Vec<_> = self.stretches.iter().filter(|it| (it.from..=it.to).contains(&at)).collect();
        let best = found.iter().copied().map(rank).min();
        found.retain(|stretch| Some(rank(stretch)) == best);
        let is_jump = |pause: &Stretch<'_>| self.witnesses.iter().any(|&(from, to)| from < pause.to && to > pause.from);
        match found[..] {
            [] => Location::Nowhere,
            [only] if !(only.is_pause && is_jump(only)) => Location::In(only),
            _ => Location::Doubtful(found),
        }
    }

    /// The longest ranges in which [`Timeline::locate`] finds each date on one line, the earliest first.
    pub fn spans(&self) -> Vec<(&Line, Date, Date)> {
        // The answer can change only at these dates.
        let ends = self.stretches.iter().flat_map(|stretch| [stretch.from, stretch.to]);
        let mut borders: Vec<Date> = ends.flat_map(|date| [date, Date(date.0.saturating_add(1))]).collect();
        borders.sort_unstable();
        borders.dedup();
        let mut spans: Vec<(&Line, Date, Date)> = Vec::new();
        for pair in borders.windows(2) {
            let (from, to) = (pair[0], Date(pair[1].0 - 1));
            let Location::In(stretch) = self.locate(from) else { continue };
            match spans.last_mut() {
                Some((line, _, end)) if std::ptr::eq(*line, stretch.line) && end.0 + 1 == from.0 => *end = to,
                _ => spans.push((stretch.line, from, to)),
            }
        }
        spans.retain(|(line, ..)| !line.parts.is_empty());
        spans
    }

    fn add(&mut self, line: &'a Line) {
        let begin = |date, at| Stretch { line, from: date, to: date, parts: at..at, is_pause: false };
        let mut steady = begin(line.first.date, 0);
        for (at, part) in line.parts.iter().enumerate() {
            // The first date of a part that overlaps the one before it lies behind us.
            let overlaps = part.first <= line.after(at).0;
            for date in [part.from, part.to].into_iter().skip(overlaps.into()) {
                let step = steady.to.step_to(date);
                match step {
                    Step::Steady => steady.to = steady.to.max(date),
                    Step::Pause => {
                        self.stretches.push(Stretch {
                            line,
                            from: steady.to,
                            to: date,
                            parts: at..at + 1,
                            is_pause: true,
                        });
                    }
                    Step::Setback => self.witnesses.push((date, steady.to)),
                }
                if step != Step::Steady {
                    self.close(std::mem::replace(&mut steady, begin(date, at)));
                }
                steady.parts.end = at + 1;
            }
        }
        self.close(steady);
    }

    fn close(&mut self, steady: Stretch<'a>) {
        self.witnesses.push((steady.from, steady.to));
        self.stretches.push(steady);
    }
}

/// A witness against each pause that ends in the future.
pub(super) fn future() -> (Date, Date) {
    (std::time::SystemTime::now().into(), Date(u64::MAX))
}
