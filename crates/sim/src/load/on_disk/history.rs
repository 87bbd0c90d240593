//! The lines of all replicas: one effect per command, one order, true replies, and reads that miss nothing.

use std::collections::{BTreeMap, BTreeSet};

use slimcluster_core::Index;

use super::notebook::{Line, Seen};
use crate::checkers::{Verdict, Violation};

#[derive(Default)]
pub struct History {
    /// The number of commands that callers have begun.
    pub(super) begun: u64,
    /// A read that begins now must find this many lines. A caller was told of the last one.
    pub(super) floor: usize,
    /// The highest index of an acknowledged command. The replica of its node may not have applied it yet.
    pub(super) acknowledged_through: Index,
    /// The lines as the first replica has reported them.
    order: Vec<Line>,
    positions: BTreeMap<u64, usize>,
    refused: BTreeSet<u64>,
    acknowledged: BTreeMap<Index, u64>,
}

impl History {
    /// Checks the new lines of the replica at `place`.
    pub(super) fn on_lines(&mut self, place: usize, seen: &mut Seen) -> Verdict {
        for (position, line) in seen.lines.iter().enumerate().skip(seen.checked) {
            let fails = |property, detail: &str| {
                Err(Violation::of(property, format!("n{} has {line:?} at {position}: {detail}", place + 1)))
            };
            match self.order.get(position) {
                Some(first) if first == line => continue,
                Some(first) => return fails("equal states on disk", &format!("another replica has {first:?}")),
                None if self.positions.insert(line.id, position).is_some() => {
                    return fails("exactly once", "it has this line already");
                }
                None if self.order.last().is_some_and(|last| last.index >= line.index) => {
                    return fails("equal states on disk", "the line before it is later in the log");
                }
                None if self.refused.contains(&line.id) => return fails("true refusals", "its caller was refused"),
                None => self.order.push(*line),
            }
        }
        seen.checked = seen.lines.len();
        Ok(())
    }

    pub(super) fn on_refused(&mut self, id: u64) -> Verdict {
        self.refused.insert(id);
        if self.positions.contains_key(&id) {
            return Err(Violation::of("true refusals", format!("the line {id} was both applied and refused")));
        }
        Ok(())
    }

    pub(super) fn on_committed(&mut self, Line { index, id }: Line) {
        self.acknowledged.insert(index, id);
        self.acknowledged_through = self.acknowledged_through.max(index);
    }

    /// A caller learns that its line is applied. It has no reply if an image has brought the line.
    pub(super) fn on_answer(&mut self, line: Line, reply: Option<&[u8]>) -> Verdict {
        let position = self.positions.get(&line.id).copied().filter(|position| self.order[*position] == line);
        match position.filter(|position| reply.is_none_or(|reply| reply == (*position as u64).to_le_bytes())) {
            Some(position) => self.floor = self.floor.max(position + 1),
            None => return Err(Violation::of("true replies", format!("{line:?} is at {position:?}, not {reply:?}"))),
        }
        Ok(())
    }

    /// A read has found `lines`. It began with this floor, and after the command at `through` was acknowledged.
    pub(super) fn on_read(&mut self, (floor, through): (usize, Index), lines: &[Line]) -> Verdict {
        if lines.len() < floor || lines.last().map_or(Index(0), |line| line.index) < through {
            let detail = format!("a read ends with {:?}, and needs {floor} lines and entry {through}", lines.last());
            return Err(Violation::of("linearizable reads on disk", detail));
        }
        self.floor = self.floor.max(lines.len());
        Ok(())
    }

    /// At the end of a run, a replica has every line that any replica had, and every acknowledged one.
    pub(super) fn audit(&self, place: usize, lines: &[Line]) -> Verdict {
        let is_there = |(index, id): (&Index, &u64)| {
            lines.binary_search_by_key(index, |line| line.index).is_ok_and(|at| lines[at].id == *id)
        };
        if lines != self.order || !self.acknowledged.iter().all(is_there) {
            let detail = format!("n{} lacks a line on disk: it has {} of {}", place + 1, lines.len(), self.order.len());
            return Err(Violation::of("durability", detail));
        }
        Ok(())
    }
}
