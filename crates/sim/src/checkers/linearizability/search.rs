//! Searches for an order of all operations that explains their answers.
//!
//! The search places one operation after the other. A *situation* is the set of placed operations, and the state after
//! them. Its *horizon* is the earliest return of an unplaced operation. Only operations that were invoked up to the
//! horizon may come next, and are tried in the order of their returns. If none fits, the search backtracks.
//!
//! Two rules keep the search small:
//! * Equal operations without an answer are interchangeable, so only one order of them is tried.
//! * If a read may come next and its answer fits, the search places it and tries nothing else. A read does not change
//!   the state. So a valid order with a later place for the read stays valid if the read moves here.

use std::collections::{BTreeSet, HashSet};
use std::fmt;
use std::hash::Hash;

use super::history::{History, Operation, OperationId, Outcome};
use super::window::Window;

/// A report of a contradiction shows at most this many states. That is enough to see why nothing fits.
const STATES_MAX: usize = 4;

/// The behaviour of a single copy of the service, one operation at a time.
pub trait Model {
    type State: Clone + Eq + Hash + fmt::Debug;
    /// Equal inputs are interchangeable.
    type Input: PartialEq + fmt::Debug;
    type Output: fmt::Debug;

    /// The search tries operations in the order of their invocations, instead of their returns. That is far faster if
    /// some returns come long after their effects. The verdict is the same.
    const HAS_LATE_RETURNS: bool = false;

    fn initial(&self) -> Self::State;

    /// Returns the state after `input` took effect in `state`, or `None` if the answer `output` is impossible. If
    /// `output` is `None`, the answer is unknown, and any answer is possible.
    fn step(&self, state: &Self::State, input: &Self::Input, output: Option<&Self::Output>) -> Option<Self::State>;

    /// Whether `input` is a read, for which [`Model::step`] never changes the state.
    fn is_read(&self, input: &Self::Input) -> bool;
}

/// The reason why a history was not shown to be linearizable.
#[derive(Clone, Debug)]
pub enum Failure {
    /// No order explains the history. The window shows the operations around the first contradiction.
    NotLinearizable(Box<Window>),
    /// The check has reached its limit of steps, so nothing is proven. The history has this many operations.
    Inconclusive { operations: usize },
    /// The history is impossible, or the committed log contradicts it.
    Impossible(String),
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Failure::NotLinearizable(window) => write!(f, "not linearizable: {window}"),
            Failure::Inconclusive { operations } => write!(f, "inconclusive after {operations} operations"),
            Failure::Impossible(why) => write!(f, "this cannot have happened: {why}"),
        }
    }
}

/// Checks whether `history` is linearizable: each operation took effect at one moment between its invocation and its
/// answer, and in the order of these moments, `model` gives the same answers. Returns an order that proves it.
///
/// `committed` lists the operations whose commands are in the log, in the order of the log. This list settles the
/// unknown outcomes of `history`. `work_max` limits the steps of the model, and so the states that the check keeps.
pub fn check<M: Model>(
    model: &M,
    history: &mut History<M::Input, M::Output>,
    committed: &[OperationId],
    work_max: u64,
) -> Result<Vec<OperationId>, Failure> {
    history.settle(committed).map_err(Failure::Impossible)?;
    let mut search = Search::new(model, history.operations(), work_max);
    if let Some(order) = search.run() {
        return Ok(order);
    }
    Err(match search.furthest.take().filter(|_| search.work <= work_max) {
        Some(blocked) => Failure::NotLinearizable(Box::new(Window::of(history.operations(), blocked))),
        None => Failure::Inconclusive { operations: history.operations().len() },
    })
}

struct Candidate<'a, I, O> {
    id: OperationId,
    input: &'a I,
    output: Option<&'a O>,
    invoked: u64,
    /// The latest possible time of the effect.
    due: u64,
    /// Interchangeable operations have the same number. They took effect without an answer, and have equal inputs.
    twins: Option<usize>,
}

/// The furthest point that the search reached.
pub(super) struct Blocked<S> {
    /// The operation that fits nowhere. No other unplaced operation returned earlier.
    pub(super) id: OperationId,
    /// The time at which this operation returned.
    pub(super) horizon: u64,
    /// An order of all operations that returned before `horizon`, and possibly of some others.
    pub(super) order: Vec<OperationId>,
    /// Possible states at this point. The operation fits none of them.
    pub(super) states: Vec<S>,
}

/// The set of placed operations. All old operations are placed, so one index is enough for them.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
struct Placed {
    /// All operations before this index are placed, and the one at this index is not.
    below: usize,
    /// The later operations that are placed.
    beyond: BTreeSet<usize>,
}

impl Placed {
    fn contains(&self, at: usize) -> bool {
        at < self.below || self.beyond.contains(&at)
    }

    fn with(&self, at: usize) -> Self {
        let mut placed = self.clone();
        placed.beyond.insert(at);
        while placed.beyond.remove(&placed.below) {
            placed.below += 1;
        }
        placed
    }
}

/// A situation on the current path, and how much of it is explored.
struct Frame<S> {
    /// The operation that led here. `None` at the start.
    last: Option<usize>,
    placed: Placed,
    state: S,
    /// The operations that may come next, in the order in which they are tried.
    open: Vec<usize>,
    /// The number of operations in `open` that were tried.
    tried: usize,
    horizon: u64,
    /// Whether a read fits here. If so, it is the only operation in `open`.
    is_read: bool,
}

struct Search<'a, M: Model> {
    model: &'a M,
    /// Operations that took effect, in the order of their invocations.
    candidates: Vec<Candidate<'a, M::Input, M::Output>>,
    /// All situations that were entered. The set is never iterated, because its order is random.
    entered: HashSet<(Placed, M::State)>,
    /// The steps of the model so far.
    work: u64,
    work_max: u64,
    furthest: Option<Blocked<M::State>>,
}

impl<'a, M: Model> Search<'a, M> {
    fn new(model: &'a M, operations: &'a [Operation<M::Input, M::Output>], work_max: u64) -> Self {
        let mut candidates: Vec<Candidate<'_, _, _>> = Vec::new();
        for (at, operation) in operations.iter().enumerate() {
            let Some(due) = operation.due() else { continue };
            let Operation { input, invoked, outcome, .. } = operation;
            let output = if let Outcome::Returned { output, .. } = outcome { Some(output) } else { None };
            let is_twin = |other: &&Candidate<'_, M::Input, M::Output>| other.twins.is_some() && other.input == input;
            let twins = match output {
                Some(_) => None,
                None => candidates.iter().find(is_twin).map_or(Some(at), |twin| twin.twins),
            };
            candidates.push(Candidate { id: OperationId(at), input, output, invoked: *invoked, due, twins });
        }
        candidates.sort_by_key(|candidate| candidate.invoked);
        Search { model, candidates, entered: HashSet::new(), work: 0, work_max, furthest: None }
    }

    /// Returns `None` if there is no order, or if the limit of steps was reached first.
    fn run(&mut self) -> Option<Vec<OperationId>> {
        let mut path = vec![self.frame(None, Placed::default(), self.model.initial())];
        while let Some(frame) = path.last_mut().filter(|_| self.work <= self.work_max) {
            if frame.open.is_empty() {
                return Some(self.order(&path));
            }
            let Some(&at) = frame.open.get(frame.tried) else {
                self.note_blocked(&path);
                path.pop();
                continue;
            };
            frame.tried += 1;
            let state = if frame.is_read { Some(frame.state.clone()) } else { self.step(&frame.state, at) };
            let Some(state) = state else { continue };
            let placed = frame.placed.with(at);
            if self.entered.insert((placed.clone(), state.clone())) {
                path.push(self.frame(Some(at), placed, state));
            }
        }
        None
    }

    fn frame(&mut self, last: Option<usize>, placed: Placed, state: M::State) -> Frame<M::State> {
        let mut horizon = u64::MAX;
        let mut open = Vec::new();
        for (at, candidate) in self.candidates.iter().enumerate().skip(placed.below) {
            if candidate.invoked > horizon {
                break;
            }
            if !placed.contains(at) {
                horizon = horizon.min(candidate.due);
                open.push(at);
            }
        }
        open.sort_by_key(|at| self.candidates[*at].due);
        // Interchangeable operations can change places, so only the one that is due first is tried.
        let mut seen = BTreeSet::new();
        open.retain(|at| self.candidates[*at].twins.is_none_or(|twins| seen.insert(twins)));
        if M::HAS_LATE_RETURNS {
            open.sort_unstable();
        }
        let fits = |at: &usize| self.model.is_read(self.candidates[*at].input) && self.step(&state, *at).is_some();
        let read = open.iter().copied().find(fits);
        let open = read.map_or(open, |read| vec![read]);
        Frame { last, placed, state, open, tried: 0, horizon, is_read: read.is_some() }
    }

    fn step(&mut self, state: &M::State, at: usize) -> Option<M::State> {
        self.work += 1;
        self.model.step(state, self.candidates[at].input, self.candidates[at].output)
    }

    fn order(&self, path: &[Frame<M::State>]) -> Vec<OperationId> {
        path.iter().filter_map(|frame| frame.last).map(|at| self.candidates[at].id).collect()
    }

    /// Notes a dead end. The report shows only the dead end with the latest horizon, because no order gets further.
    fn note_blocked(&mut self, path: &[Frame<M::State>]) {
        // If a read fitted here, the search was blocked later and has already noted that dead end.
        let Some(Frame { state, open, horizon, .. }) = path.last().filter(|frame| !frame.is_read) else { return };
        let due_first = open.iter().map(|at| &self.candidates[*at]).min_by_key(|candidate| candidate.due);
        let Some(Candidate { id, input, output, .. }) = due_first else { return };
        if self.furthest.as_ref().is_none_or(|furthest| furthest.horizon < *horizon) {
            self.furthest = Some(Blocked { id: *id, horizon: *horizon, order: self.order(path), states: Vec::new() });
        }
        if let Some(furthest) = self.furthest.as_mut().filter(|furthest| furthest.id == *id)
            && furthest.states.len() < STATES_MAX
            && !furthest.states.contains(state)
            && self.model.step(state, input, *output).is_none()
        {
            furthest.states.push(state.clone());
        }
    }
}
