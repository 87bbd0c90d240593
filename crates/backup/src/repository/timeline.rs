//! Decides which state a date means. Both a restore and the list of restorable time ranges (*spans*) ask
//! [`Timeline::locate`].
//!
//! Dates come from the clocks of the leaders, so they can jump. The jumps cut each recovery line (a backup and the log
//! after it) into *stretches* with steady dates. Suppose that a clock is two hours ahead for a minute:
//!
//! ```text
//! 09:00 ... 10:00 | 12:00 ... 12:01 | 10:01 ... 14:00
//! ```
//!
//! The log passes 11:00 twice, but only the third stretch has entries around that time. So "before the first later
//! date" would lose an hour. 12:00:30 is in two stretches, and only a person can choose. 10:00:30 is in none.

use std::ops::Range;
use std::time::SystemTime;

use super::date::{Date, DateStep};
use super::recovery_lines::RecoveryLine;

/// A section of a line: entries with steady dates, or the pause between two such stretches.
pub(super) struct Stretch<'a> {
    pub line: &'a RecoveryLine,
    pub from: Date,
    pub to: Date,
    /// The positions in [`RecoveryLine::parts`] of the log objects (*parts*) that may have entries after `from`.
    pub parts: Range<usize>,
    /// The stretch is a step forward of more than two minutes without entries: a downtime, or a jump of the clock.
    is_pause: bool,
}

/// The stretch in which a date lies.
pub(super) enum Location<'a> {
    Nowhere,
    In(&'a Stretch<'a>),
    /// Any of these may be meant, or none of them.
    Ambiguous(Vec<&'a Stretch<'a>>),
}

pub(super) struct Timeline<'a> {
    stretches: Vec<Stretch<'a>>,
    /// Date ranges that are known to have entries, plus the future. A pause that overlaps one of them was a jump of the
    /// clock, and not a downtime of the cluster.
    known_ranges: Vec<(Date, Date)>,
    /// The date ranges that occur twice, because a clock was set back. After [`Timeline::new`], only those of up to two
    /// minutes remain: the matching jump forward is too short to show as a pause.
    setbacks: Vec<(Date, Date)>,
    /// Short holes (of seconds) in the dates of a stretch that overlap such a setback. The clock probably jumped over
    /// these dates.
    skips: Vec<(Date, Date)>,
}

impl<'a> Timeline<'a> {
    /// The two lists of ranges add what is known from outside these lines, if the caller has listed only a part of the
    /// log.
    pub fn new(
        lines: &'a [RecoveryLine],
        known_ranges: Vec<(Date, Date)>,
        setbacks: Vec<(Date, Date)>,
    ) -> Timeline<'a> {
        let mut timeline = Timeline { stretches: Vec::new(), known_ranges, setbacks, skips: Vec::new() };
        lines.iter().for_each(|line| timeline.add(line));
        let Timeline { known_ranges, setbacks, skips, .. } = &mut timeline;
        known_ranges.extend(setbacks.iter().chain(&[(SystemTime::now().into(), Date(u64::MAX))]));
        // `Steady` means that the two dates are at most two minutes apart.
        setbacks.retain(|(from, to)| from.step_to(*to) == DateStep::Steady);
        skips.retain(|skip| overlaps_any(setbacks, *skip));
        timeline
    }

    pub fn locate(&self, at: Date) -> Location<'_> {
        // Real entries win over a pause, and a line with a log wins over a backup without one. Such a backup covers a
        // single microsecond, and must not make that date ambiguous.
        let rank = |stretch: &Stretch<'_>| (stretch.is_pause, stretch.line.parts.is_empty());
        let mut found: Vec<_> = self.stretches.iter().filter(|it| (it.from..=it.to).contains(&at)).collect();
        let best = found.iter().copied().map(rank).min();
        found.retain(|stretch| Some(rank(stretch)) == best);
        let is_jump =
            |stretch: &Stretch<'_>| stretch.is_pause && overlaps_any(&self.known_ranges, (stretch.from, stretch.to));
        match found[..] {
            [] => Location::Nowhere,
            [only] if !is_jump(only) && !overlaps_any(&self.skips, (at, at)) => Location::In(only),
            _ => Location::Ambiguous(found),
        }
    }

    /// The longest ranges in which [`Timeline::locate`] finds each date on one line, the earliest first.
    pub fn spans(&self) -> Vec<(&RecoveryLine, Date, Date)> {
        // The answer can change only at these dates.
        let ends = self.stretches.iter().flat_map(|stretch| [stretch.from, stretch.to]);
        let ends = ends.chain(self.skips.iter().flat_map(|&(from, to)| [from, to]));
        // The ranges include their ends, so the answer may also change one microsecond after each.
        let mut borders: Vec<Date> = ends.flat_map(|date| [date, Date(date.0.saturating_add(1))]).collect();
        borders.sort_unstable();
        borders.dedup();
        let mut spans: Vec<(&RecoveryLine, Date, Date)> = Vec::new();
        for pair in borders.windows(2) {
            let (from, to) = (pair[0], Date(pair[1].0 - 1));
            let Location::In(stretch) = self.locate(from) else { continue };
            match spans.last_mut() {
                // This range directly continues the last span on the same line, so extend that.
                Some((line, _, end)) if std::ptr::eq(*line, stretch.line) && end.0 + 1 == from.0 => *end = to,
                _ => spans.push((stretch.line, from, to)),
            }
        }
        // A backup without any log covers a single moment, which is no span.
        spans.retain(|(line, ..)| !line.parts.is_empty());
        spans
    }

    /// Cuts a line into stretches.
    fn add(&mut self, line: &'a RecoveryLine) {
        let begin = |date, at| Stretch { line, from: date, to: date, parts: at..at, is_pause: false };
        let mut steady = begin(line.first.date, 0);
        for (at, part) in line.parts.iter().enumerate() {
            // Skip the first date of a part that overlaps the previous one. It would look like a backward jump.
            // `line.after(at).0` is the last entry before this part.
            let overlaps = part.first <= line.after(at).0;
            // A *skip* is a step forward of more than 3 s, but of at most two minutes, which would be a pause.
            if !overlaps && steady.to.skips_to(part.from) && steady.to.step_to(part.from) == DateStep::Steady {
                self.skips.push((steady.to, part.from));
            }
            for date in [part.from, part.to].into_iter().skip(overlaps.into()) {
                // `Pause` is a step forward of more than two minutes, and `Setback` a step backward of more than a
                // second. Both end the steady stretch.
                let step = steady.to.step_to(date);
                match step {
                    DateStep::Steady => steady.to = steady.to.max(date),
                    DateStep::Pause => {
                        self.stretches.push(Stretch {
                            line,
                            from: steady.to,
                            to: date,
                            parts: at..at + 1,
                            is_pause: true,
                        });
                    }
                    DateStep::Setback => self.setbacks.push((date, steady.to)),
                }
                if step != DateStep::Steady {
                    self.close(std::mem::replace(&mut steady, begin(date, at)));
                }
                steady.parts.end = at + 1;
            }
        }
        self.close(steady);
    }

    fn close(&mut self, steady: Stretch<'a>) {
        self.known_ranges.push((steady.from, steady.to));
        self.stretches.push(steady);
    }
}

fn overlaps_any(ranges: &[(Date, Date)], (from, to): (Date, Date)) -> bool {
    ranges.iter().any(|range| range.0 < to && range.1 > from)
}
