//! Good and bad histories of up to eight operations, judged by the checker and by brute force (trying every order).

use slimcluster_core::base::random::Random;
use slimcluster_sim::checkers::linearizability::{
    Failure, History, Model, Operation, OperationId, Outcome, Window, check,
};

use super::subjects::{Log, Register, Subject};

const OPERATIONS_MAX: u64 = 8;

#[derive(Debug, Default)]
struct Counts {
    linearizable: u64,
    not: u64,
    answers_lost: u64,
    contradicted_by_the_log: u64,
}

/// Draws a history, and the order in which its operations took effect. Often one operation is then falsified.
fn draw<S: Subject>(rng: &mut Random) -> (History<S::Input, S::Output>, Vec<OperationId>) {
    let operations = 1 + rng.below(OPERATIONS_MAX);
    let span = 1 + rng.below(3 * operations);
    let (mut history, mut effects) = (History::default(), Vec::new());
    let mut times = Vec::new();
    for number in 0..operations {
        let invoked = rng.below(span);
        let returned = invoked + rng.below(1 + span / 2);
        let mut effect = invoked + rng.below(returned - invoked + 1);
        let id = history.invoke(number, S::draw_input(rng, number), invoked);
        let ending = rng.below(8);
        if ending == 0 {
            effect += rng.below(span);
        }
        if ending != 1 && !(ending == 0 && rng.chance(1, 2)) {
            effects.push((effect, id));
        }
        times.push((ending, invoked, returned));
    }
    effects.sort_unstable();
    let order: Vec<OperationId> = effects.into_iter().map(|(_, id)| id).collect();

    let falsify = rng.chance(5, 6).then(|| rng.below(operations) as usize);
    let mut state = S::default().initial();
    let mut outputs: Vec<Option<S::Output>> = times.iter().map(|_| None).collect();
    for id in &order {
        let (next, output) = S::respond(&state, &history.operations()[id.0].input);
        state = next;
        outputs[id.0] = Some(output);
    }
    for (at, ((ending, invoked, returned), output)) in times.into_iter().zip(outputs).enumerate() {
        let falsified = falsify == Some(at);
        match (ending, output) {
            (0, _) => {}
            (1, None) if !falsified => history.refused(OperationId(at)),
            // The operation was never applied. Invent an answer.
            (_, None) => history.returned(OperationId(at), S::draw_output(rng), returned),
            (_, Some(_)) if falsified && rng.chance(1, 4) => history.refused(OperationId(at)),
            (_, Some(_)) if falsified && rng.chance(1, 2) => {
                history.returned(OperationId(at), S::draw_output(rng), returned);
            }
            // The answer is right, but may come before the operation took effect.
            (_, Some(output)) if falsified => history.returned(OperationId(at), output, invoked),
            (_, Some(output)) => history.returned(OperationId(at), output, returned),
        }
    }
    (history, order)
}

/// Whether the operations in `rest` can follow `state` in some order that fits the model and real time.
fn some_order<M: Model>(
    model: &M,
    operations: &[Operation<M::Input, M::Output>],
    state: &M::State,
    rest: &mut Vec<usize>,
) -> bool {
    rest.is_empty()
        || (0..rest.len()).any(|next| {
            let at = rest.swap_remove(next);
            let found = step(model, operations, state, at, rest)
                .is_some_and(|state| some_order(model, operations, &state, rest));
            rest.push(at);
            let last = rest.len() - 1;
            rest.swap(next, last);
            found
        })
}

/// The state after operation `at`, if it may take effect before all of `later`.
fn step<M: Model>(
    model: &M,
    operations: &[Operation<M::Input, M::Output>],
    state: &M::State,
    at: usize,
    later: &[usize],
) -> Option<M::State> {
    let Operation { input, invoked, outcome, .. } = &operations[at];
    let output = if let Outcome::Returned { output, .. } = outcome { Some(output) } else { None };
    let in_time = later.iter().all(|other| operations[*other].due().is_none_or(|due| *invoked <= due));
    in_time.then(|| model.step(state, input, output)).flatten()
}

fn explains<M: Model>(model: &M, operations: &[Operation<M::Input, M::Output>], order: &[OperationId]) -> bool {
    let order: Vec<usize> = order.iter().map(|id| id.0).collect();
    let next = |state: M::State, place: usize| step(model, operations, &state, order[place], &order[place + 1..]);
    (0..order.len()).try_fold(model.initial(), next).is_some()
}

fn assert_window<S: Subject>(operations: &[Operation<S::Input, S::Output>], window: &Window) {
    let model = S::default();
    let is_explained = |is_due: &dyn Fn(u64) -> bool| {
        let due = |at: &usize| operations[*at].due().is_some_and(is_due);
        // Any subset of the later operations may have taken effect, too.
        let (due, later): (Vec<usize>, Vec<usize>) =
            (0..operations.len()).filter(|at| operations[*at].due().is_some()).partition(due);
        (0..1u32 << later.len()).any(|chosen| {
            let chosen = later.iter().enumerate().filter(|(bit, _)| chosen & (1 << bit) != 0).map(|(_, at)| *at);
            some_order(&model, operations, &model.initial(), &mut due.iter().copied().chain(chosen).collect())
        })
    };
    assert!(is_explained(&|due| due < window.horizon), "it was a contradiction before: {window}\n{operations:#?}");
    assert!(!is_explained(&|due| due <= window.horizon), "it is no contradiction yet: {window}\n{operations:#?}");
    assert!(explains(&model, operations, &window.order), "its order is none: {window}\n{operations:#?}");
    assert_eq!(operations[window.fits_nowhere.0].due(), Some(window.horizon));
    assert!(!window.order.contains(&window.fits_nowhere));
    assert!(window.rows.iter().any(|row| row.id == window.fits_nowhere));
    assert!(window.to_string().contains("fits nowhere"));
}

/// Compares the checker with brute force. An order that the checker finds must be valid. A [`Window`] that it reports
/// must end with the first contradiction of the history.
fn differential<S: Subject>(seed: u64, histories: u64) -> Counts {
    let (mut rng, model, mut counts) = (Random::new(seed), S::default(), Counts::default());
    for _ in 0..histories {
        let (mut history, committed) = draw::<S>(&mut rng);
        let found = check(&model, &mut history, &committed, 1_000_000);
        let operations = history.operations();
        let mut required: Vec<usize> = (0..operations.len()).filter(|at| operations[*at].due().is_some()).collect();
        let is_good = some_order(&model, operations, &model.initial(), &mut required);
        match found {
            Ok(order) => {
                assert!(explains(&model, operations, &order), "{order:?} does not explain {operations:#?}");
                assert_eq!(order.len(), required.len());
                counts.linearizable += 1;
            }
            Err(Failure::NotLinearizable(window)) => {
                assert!(!is_good, "an order explains this, and none was found: {operations:#?}");
                assert_window::<S>(operations, &window);
                counts.not += 1;
            }
            Err(Failure::Impossible(_)) => counts.contradicted_by_the_log += 1,
            Err(other) => panic!("{other}: {operations:#?}"),
        }
        let is_lost = |operation: &Operation<_, _>| matches!(operation.outcome, Outcome::Applied { .. });
        counts.answers_lost += u64::from(operations.iter().any(is_lost));
    }
    println!("{}: {histories} histories, {counts:?}", std::any::type_name::<S>());
    counts
}

#[test]
fn a_hundred_thousand_small_histories_are_judged_as_by_brute_force() {
    for counts in [differential::<Register>(1, 50_000), differential::<Log>(2, 50_000)] {
        let total = counts.linearizable + counts.not + counts.contradicted_by_the_log;
        assert!(counts.linearizable * 5 > total && counts.not * 5 > total, "one verdict is rare: {counts:?}");
        assert!(counts.answers_lost * 5 > total && counts.contradicted_by_the_log > 0, "{counts:?}");
    }
}
