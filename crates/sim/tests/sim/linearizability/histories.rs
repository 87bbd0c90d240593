//! Single histories: the text of a failure, the kinds of failures, and histories as long as those of a simulator run.

use slimcluster_core::base::random::Random;
use slimcluster_sim::checkers::linearizability::{Failure, History, OperationId, check};

use super::subjects::{Answer, Register, Request, Subject as _};

type Registered = History<Request, Answer>;

const WORK_MAX: u64 = 10_000_000;

fn write(history: &mut Registered, client: u64, value: u64, invoked: u64, returned: Option<u64>) -> OperationId {
    let id = history.invoke(client, Request::Write(value), invoked);
    if let Some(at) = returned {
        history.returned(id, Answer::Written, at);
    }
    id
}

fn read(history: &mut Registered, client: u64, value: u64, invoked: u64, returned: u64) {
    let id = history.invoke(client, Request::Read, invoked);
    history.returned(id, Answer::Value(value), returned);
}

fn failure(mut history: Registered, committed: &[OperationId]) -> Failure {
    check(&Register, &mut history, committed, WORK_MAX).unwrap_err()
}

#[test]
fn a_stale_read_is_shown_with_the_writes_before_it() {
    let mut history = Registered::default();
    write(&mut history, 1, 1, 0, Some(10));
    write(&mut history, 2, 2, 5, Some(20));
    let lost = write(&mut history, 3, 2, 8, None);
    read(&mut history, 1, 2, 30, 40);
    read(&mut history, 2, 1, 50, 60);
    write(&mut history, 1, 4, 70, Some(80));
    let expected = "\
not linearizable: no order explains the history up to time 60
  place  client
      1       1  |==|        Write(1) -> Written
      2       2   |==|       Write(2) -> Written
      4       3    |======|  Write(2), answer lost
      3       1       ||     Read -> Value(2)
      -       2         ||   Read -> Value(1)   <- fits nowhere
  an order of all that had returned before has 4 places; the state is then 2";
    let text = failure(history, &[lost]).to_string();
    assert_eq!(text, expected, "\n{text}\n");
}

#[test]
fn real_time_is_kept_and_concurrency_excuses() {
    let history = |read_began| {
        let mut history = Registered::default();
        write(&mut history, 1, 1, 0, Some(10));
        read(&mut history, 2, 0, read_began, 20);
        history
    };
    check(&Register, &mut history(10), &[], WORK_MAX).unwrap();
    assert!(matches!(failure(history(11), &[]), Failure::NotLinearizable(_)));
}

#[test]
fn the_log_tells_whether_a_write_without_an_answer_took_effect() {
    let history = |seen| {
        let mut history = Registered::default();
        let lost = write(&mut history, 1, 1, 0, None);
        read(&mut history, 2, 0, 10, 20);
        read(&mut history, 2, seen, 30, 40);
        (history, lost)
    };
    let (mut late, lost) = history(1);
    let order = check(&Register, &mut late, &[lost], WORK_MAX).unwrap();
    assert_eq!(order, [OperationId(1), lost, OperationId(2)]);
    assert!(matches!(failure(history(1).0, &[]), Failure::NotLinearizable(_)), "it never took effect");
    check(&Register, &mut history(0).0, &[], WORK_MAX).unwrap();
}

#[test]
fn a_search_that_runs_out_of_work_proves_nothing() {
    // Twenty concurrent writes, and a read of a value that none of them wrote. The checker must try 2^20 subsets.
    let mut history = Registered::default();
    for value in 1..=20 {
        write(&mut history, value, value, 0, Some(10));
    }
    read(&mut history, 0, 99, 5, 10);
    let failure = check(&Register, &mut history, &[], 100_000).unwrap_err();
    assert!(matches!(failure, Failure::Inconclusive { operations: 21 }), "{failure}");
}

#[test]
fn an_impossible_history_is_not_judged() {
    let mut history = Registered::default();
    read(&mut history, 0, 0, 5, 4);
    let text = failure(history, &[]).to_string();
    assert_eq!(text, "this cannot have happened: operation 0 returned at 4, before it was invoked at 5");
}

const OPERATIONS: usize = 20_000;

/// `clients` work in a closed loop. With `loses`, one answer in fifty is lost. Also returns the committed log.
fn draw(seed: u64, clients: usize, loses: bool) -> (Registered, Vec<OperationId>) {
    let mut rng = Random::new(seed);
    let (mut history, mut committed) = (History::default(), Vec::new());
    let (mut state, mut now) = (0, 0);
    // Per client: the operation in flight, and its answer once it took effect.
    let mut flying = vec![None; clients];
    while history.operations().len() < OPERATIONS {
        now += 1;
        let client = rng.below(clients as u64) as usize;
        flying[client] = match flying[client].take() {
            None => {
                let input = if rng.chance(1, 2) { Request::Read } else { Request::Write(rng.below(100)) };
                Some((history.invoke(client as u64, input, now), None))
            }
            Some((id, None)) => {
                let (next, answer) = Register::respond(&state, &history.operations()[id.0].input);
                let is_lost = loses && rng.chance(1, 50);
                if !is_lost || rng.chance(1, 2) {
                    state = next;
                    committed.push(id);
                }
                (!is_lost).then_some((id, Some(answer)))
            }
            Some((id, Some(answer))) => {
                history.returned(id, answer, now);
                None
            }
        };
    }
    (history, committed)
}

#[test]
fn a_long_history_takes_little_work() {
    for (seed, clients, loses) in [(0, 8, true), (1, 8, true), (2, 4, false), (3, 4, false)] {
        let (mut history, committed) = draw(seed, clients, loses);
        check(&Register, &mut history, &committed, WORK_MAX).unwrap_or_else(|failure| panic!("{failure}"));
        if loses {
            continue;
        }

        // The last read returns a value that was never written. Only a search through the whole history shows that.
        let now = 10 * OPERATIONS as u64;
        read(&mut history, 99, 1_000, now, now + 1);
        let failure = failure(history, &committed);
        let Failure::NotLinearizable(window) = failure else { panic!("{failure}") };
        assert_eq!(window.fits_nowhere, OperationId(OPERATIONS));
        assert!(window.rows.len() <= 24);
    }
}
