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
use std::time::SystemTime;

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
    /// The cluster was not simply down in a pause that touches one of these ranges. One of them is the future.
    witnesses: Vec<(Date, Date)>,
    setbacks: Vec<(Date, Date)>,
    /// The dates within stretches that a clock has jumped over, as a small setback shows.
    skips: Vec<(Date, Date)>,
}

impl<'a> Timeline<'a> {
    /// The other arguments are known from outside these lines.
    pub fn new(lines: &'a [Line], witnesses: Vec<(Date, Date)>, setbacks: Vec<(Date, Date)>) -> Timeline<'a> {
        let mut timeline = Timeline { stretches: Vec::new(), witnesses, setbacks, skips: Vec::new() };
        lines.iter().for_each(|line| timeline.add(line));
        let Timeline { witnesses, setbacks, skips, .. } = &mut timeline;
        witnesses.extend(setbacks.iter().chain(&[(SystemTime::now().into(), Date(u64::MAX))]));
        setbacks.retain(|(from, to)| from.step_to(*to) == Step::Steady);
        skips.retain(|skip| touches(setbacks, *skip));
        timeline
    }

    pub fn locate(&self, at: Date) -> Location<'_> {
        // A backup without a log stands for one microsecond. It must not cast doubt on a log that has the same one.
        let rank = |stretch: &Stretch<'_>| (stretch.is_pause, stretch.line.parts.is_empty());
        let mut found: Vec<_> = self.stretches.iter().filter(|it| (it.from..=it.to).contains(&at)).collect();
        let best = found.iter().copied().map(rank).min();
        found.retain(|stretch| Some(rank(stretch)) == best);
        let is_jump = |stretch: &Stretch<'_>| stretch.is_pause && touches(&self.witnesses, (stretch.from, stretch.to));
        match found[..] {
            [] => Location::Nowhere,
            [only] if !is_jump(only) && !touches(&self.skips, (at, at)) => Location::In(only),
            _ => Location::Doubtful(found),
        }
    }

    /// The longest ranges in which [`Timeline::locate`] finds each date on one line, the earliest first.
    pub fn spans(&self) -> Vec<(&Line, Date, Date)> {
        // The answer can change only at these dates.
        let ends = self.stretches.iter().flat_map(|stretch| [stretch.from, stretch.to]);
        let ends = ends.chain(self.skips.iter().flat_map(|&(from, to)| [from, to]));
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
            if !overlaps && steady.to.skips_to(part.from) && steady.to.step_to(part.from) == Step::Steady {
                self.skips.push((steady.to, part.from));
            }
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
                    Step::Setback => self.setbacks.push((date, steady.to)),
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

fn touches(ranges: &[(Date, Date)], (from, to): (Date, Date)) -> bool {
    ranges.iter().any(|range| range.0 < to && range.1 > from)
}
