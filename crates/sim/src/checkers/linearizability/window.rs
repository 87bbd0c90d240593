//! The report of a contradiction. It shows the operations around it as bars on one time line, an order that explains
//! all earlier answers, and the operation that fits nowhere.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::history::{Operation, OperationId, Outcome};
use super::search::Blocked;

/// The report shows at least this many operations, because a stale read makes sense only with the writes before it.
const ROWS_MIN: usize = 6;
/// With more rows than this, the report is hard to read.
const ROWS_MAX: usize = 24;
/// The maximum number of characters of an input, an output or a state.
const TEXT_MAX: usize = 120;

/// The part of a history that ends in its first contradiction.
///
/// The window ends with the return of the operation that fits nowhere. Without this return, a valid order exists. The
/// window begins at the last moment at which nothing was in flight, but has a limited number of rows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Window {
    pub fits_nowhere: OperationId,
    /// The time at which this operation returned. The history before this time can be explained.
    pub horizon: u64,
    /// An order of all operations that returned before `horizon`, and possibly of some others.
    pub order: Vec<OperationId>,
    /// Some of the states that such orders lead to. The operation fits none of them.
    pub states: Vec<String>,
    /// The operations that are shown, in the order of their invocations.
    pub rows: Vec<Row>,
    /// The number of earlier operations that are not shown.
    pub earlier: usize,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row {
    pub id: OperationId,
    client: u64,
    invoked: u64,
    /// The latest possible time of the effect.
    due: u64,
    /// The input and the outcome.
    text: String,
}

impl Window {
    pub(super) fn of<I: fmt::Debug, O: fmt::Debug>(
        operations: &[Operation<I, O>],
        blocked: Blocked<impl fmt::Debug>,
    ) -> Self {
        let row = |(at, operation): (usize, &Operation<I, O>)| {
            let client = operation.client;
            let invoked = operation.invoked;
            let due = operation.due()?;
            let row = Row { id: OperationId(at), client, invoked, due, text: describe(operation) };
            (invoked <= blocked.horizon).then_some(row)
        };
        let mut rows: Vec<Row> = operations.iter().enumerate().filter_map(row).collect();
        rows.sort_by_key(|row| (row.invoked, row.id));
        let bad = rows.iter().position(|row| row.id == blocked.id).unwrap_or_default();
        let start =
            last_quiet(&rows, bad).min(rows.len().saturating_sub(ROWS_MIN)).max(rows.len().saturating_sub(ROWS_MAX));
        let mut shown = rows.split_off(start);
        if bad < start {
            // The operation that fits nowhere began long before the others. It replaces the first row.
            shown[0] = rows.swap_remove(bad);
        }
        Window {
            fits_nowhere: blocked.id,
            horizon: blocked.horizon,
            order: blocked.order,
            states: blocked.states.iter().map(|state| cut(format!("{state:?}"))).collect(),
            rows: shown,
            earlier: start,
        }
    }

    /// A bar for each row. Each time at which an operation began or ended is a column.
    fn bars(&self) -> Vec<String> {
        let times: BTreeSet<u64> = self.rows.iter().flat_map(|row| [row.invoked, row.due]).collect();
        let column = |time: u64| times.range(..time).count();
        let bar = |row: &Row| {
            let mut bar = vec![' '; times.len()];
            bar[column(row.invoked)..column(row.due)].fill('=');
            bar[column(row.invoked)] = '|';
            bar[column(row.due)] = '|';
            bar.into_iter().collect()
        };
        self.rows.iter().map(bar).collect()
    }
}

/// Finds the last moment before `bad` at which nothing was in flight, and returns the first row after it.
fn last_quiet(rows: &[Row], bad: usize) -> usize {
    let mut quiet = 0;
    let mut busy_until = 0;
    for (at, row) in rows.iter().enumerate().take(bad + 1) {
        if busy_until < row.invoked {
            quiet = at;
        }
        busy_until = busy_until.max(row.due);
    }
    quiet
}

fn describe<I: fmt::Debug, O: fmt::Debug>(operation: &Operation<I, O>) -> String {
    let input = cut(format!("{:?}", operation.input));
    match &operation.outcome {
        Outcome::Returned { output, .. } => format!("{input} -> {}", cut(format!("{output:?}"))),
        _ => format!("{input}, answer lost"),
    }
}

fn cut(text: String) -> String {
    match text.char_indices().nth(TEXT_MAX) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text,
    }
}

impl fmt::Display for Window {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "no order explains the history up to time {}", self.horizon)?;
        if self.earlier > 0 {
            writeln!(f, "  ({} earlier operations are not shown)", self.earlier)?;
        }
        writeln!(f, "  place  client")?;
        let places: BTreeMap<OperationId, usize> = self.order.iter().zip(1..).map(|(id, place)| (*id, place)).collect();
        for (row, bar) in self.rows.iter().zip(self.bars()) {
            let place = places.get(&row.id).map_or_else(|| "-".to_owned(), usize::to_string);
            let mark = if row.id == self.fits_nowhere { "   <- fits nowhere" } else { "" };
            writeln!(f, "  {place:>5}  {:>6}  {bar}  {}{mark}", row.client, row.text)?;
        }
        write!(f, "  an order of all that had returned before has {} places", self.order.len())?;
        match self.states.as_slice() {
            [] => Ok(()),
            [state] => write!(f, "; the state is then {state}"),
            states => write!(f, "; such orders end in {}", states.join(" or ")),
        }
    }
}
