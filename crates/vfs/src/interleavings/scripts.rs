//! Orders of events that the seeds reach too seldom. Each passes the checks, and most fail them with a mutant.

use super::client::Order;
use super::sqlite::{OwnHook, Step};
use super::world::Event::{self, Begin, Finish, Give, HasFinished, LagBehind, Lose};
use super::world::run_script;
use crate::mutants::Mutant;

const QUERY: &str = "SELECT * FROM savings";
const INSERTION: &str = "INSERT INTO name VALUES (1)";
const DELETION: &str = "DELETE FROM name RETURNING name";

fn run(sql: &str) -> Step {
    Step::Run(sql.to_owned())
}

/// Connection 0 is a predicted writer within confirmed code. It has an open cursor, and builds on a commit that is
/// lost. That commit has added a name and pages. `before_loss` comes while it is pending.
fn after_a_lost_commit(before_loss: &[Order]) -> Vec<Event> {
    let whole = |number: usize, step: &Step| [Begin(number, step.clone()), Finish(number)];
    let lesson = [run("BEGIN"), run(QUERY), run("DELETE FROM note"), run("COMMIT")];
    let lost = ["BEGIN IMMEDIATE", "INSERT INTO name VALUES (1)", "INSERT INTO item (body) VALUES (zeroblob(20000))"];
    let mut events: Vec<Event> = lesson.iter().flat_map(|step| whole(0, step)).collect();
    events.extend(lost.map(run).iter().flat_map(|step| whole(1, step)));
    events.extend([Begin(1, run("COMMIT")), Give(0, Order::BeginConfirmed), Begin(0, run("BEGIN"))]);
    events.push(Begin(0, Step::Open(QUERY.to_owned())));
    events.extend(before_loss.iter().map(|order| Give(0, order.clone())));
    events.extend([Lose, Finish(0)]);
    events
}

fn perform(sql: &str) -> Order {
    Order::Perform(run(sql))
}

#[track_caller]
fn check(events: impl Fn() -> Vec<Event>, mutant: Mutant) {
    check_with(None, events, mutant);
}

#[track_caller]
fn check_with(hook: Option<OwnHook>, events: impl Fn() -> Vec<Event>, mutant: Mutant) {
    assert_eq!(run_script(events(), hook, None), Ok(()));
    let violation = run_script(events(), hook, Some(mutant)).unwrap_err();
    assert!(violation.starts_with("certain results"), "{violation}");
}

/// The node has stored a name, and does not know that another node has deleted it. Connection 1 then takes `step`. Only
/// a statement that has written before begins without a round, so it has run `DELETION` and `INSERTION` once.
fn after_a_pause(step: Step) -> Vec<Event> {
    let lesson = [INSERTION, DELETION, INSERTION].into_iter().flat_map(|sql| [Begin(1, run(sql)), Finish(1)]);
    lesson.chain([LagBehind(run(DELETION)), Begin(1, step), Finish(1)]).collect()
}

#[test]
fn a_write_after_a_pause_reports_no_outdated_duplicate() {
    check(|| after_a_pause(run(INSERTION)), Mutant::ErrorNotProved);
}

/// With this hook, the statement cannot commit before its first row.
#[test]
fn a_write_after_a_pause_returns_no_outdated_row() {
    check_with(Some(OwnHook::Commit), || after_a_pause(Step::Open(DELETION.to_owned())), Mutant::RowsNotProved);
}

#[test]
fn a_transaction_that_has_read_a_lost_row_does_not_commit() {
    let orders = [perform("SELECT name FROM name"), Order::Perform(Step::Close), perform("COMMIT")];
    check(|| after_a_lost_commit(&orders), Mutant::ReaderCommitsAtOnce);
}

#[test]
fn a_transaction_shows_no_lost_row_after_its_request_is_cancelled() {
    let orders = [Order::CancelConfirmed, perform("SELECT name FROM name")];
    check(|| after_a_lost_commit(&orders), Mutant::RequestOutlived);
}

#[test]
fn a_transaction_shows_no_lost_blob_after_its_request_is_cancelled() {
    let whole = |number: usize| move |step: Step| [Begin(number, step), Finish(number)];
    let events = || {
        // The connection loads the schema first, because that query would be refused before the blob.
        let mut events = Vec::from(whole(0)(Step::ReadBlob));
        events.extend([run("BEGIN IMMEDIATE"), Step::WriteBlob(7)].into_iter().flat_map(whole(1)));
        events.extend([Begin(1, run("COMMIT")), Give(0, Order::BeginConfirmed), Begin(0, run("BEGIN IMMEDIATE"))]);
        events.extend([Give(0, Order::CancelConfirmed), Lose, Finish(0)]);
        events.extend([Step::ReadBlob, run("ROLLBACK"), Step::ReadBlob].into_iter().flat_map(whole(0)));
        events
    };
    check(events, Mutant::RequestOutlived);
}

#[test]
fn a_write_beside_the_cursor_of_an_ended_transaction_shows_no_lost_duplicate() {
    let orders = [perform("ROLLBACK"), Order::CancelConfirmed, perform("INSERT INTO name VALUES (1)")];
    assert_eq!(run_script(after_a_lost_commit(&orders), None, None), Ok(()));
}

#[test]
fn a_query_beside_the_cursor_of_an_ended_transaction_shows_no_lost_row() {
    let orders = [perform("INSERT INTO note VALUES (1)"), perform("ROLLBACK")];
    let after = || [Give(0, Order::CancelConfirmed), Begin(0, run("SELECT name FROM name"))];
    check(|| after_a_lost_commit(&orders).into_iter().chain(after()).collect(), Mutant::CursorOutlivesLostCommit);
}

#[test]
fn a_second_transaction_beside_the_cursor_of_a_failed_one_shows_no_lost_row() {
    let orders = [perform("INSERT OR ROLLBACK INTO name VALUES (1)")];
    for second in [&["BEGIN", "SELECT name FROM name", "COMMIT"][..], &["BEGIN", "COMMIT"]] {
        let after = second.iter().flat_map(|sql| [Begin(0, run(sql)), Finish(0)]);
        assert_eq!(run_script(after_a_lost_commit(&orders).into_iter().chain(after).collect(), None, None), Ok(()));
    }
}

#[test]
fn a_transaction_that_has_ended_its_query_after_its_request_does_not_commit() {
    let orders = [perform("SELECT name FROM name"), Order::CancelConfirmed, Order::Perform(Step::Fetch)];
    let after = || [Begin(0, run("COMMIT")), Finish(0)];
    assert_eq!(run_script(after_a_lost_commit(&orders).into_iter().chain(after()).collect(), None, None), Ok(()));
}

#[test]
fn a_pragma_beside_the_cursor_of_a_failed_transaction_counts_no_lost_pages() {
    for end in ["ROLLBACK", "COMMIT"] {
        let orders = [perform("INSERT INTO note VALUES (1)"), perform(end)];
        let after = || [Give(0, Order::CancelConfirmed), Begin(0, run("PRAGMA page_count"))];
        check(|| after_a_lost_commit(&orders).into_iter().chain(after()).collect(), Mutant::WholeFileAfterFailure);
    }
}

#[test]
fn a_full_text_index_waits_for_a_pending_commit_only_if_the_program_sees_a_violation() {
    let script = |verb: &str| {
        let insert = |verb: &str| format!("{verb} INTO words (rowid, text) VALUES (1, 'rent')");
        let set_up = ["CREATE VIRTUAL TABLE words USING fts5(text)", &insert("INSERT")].map(run);
        let mut events: Vec<Event> = set_up.into_iter().flat_map(|step| [Begin(1, step), Finish(1)]).collect();
        events.push(Give(0, Order::BeginConfirmed));
        for (number, last) in [(1, "COMMIT"), (0, &insert(verb))] {
            let steps = ["BEGIN IMMEDIATE", &format!("INSERT INTO name VALUES ({number})")].map(run);
            events.extend(steps.map(|step| Begin(number, step)));
            events.extend([Finish(number), Begin(number, run(last))]);
        }
        events.push(HasFinished(0));
        run_script(events, None, None)
    };
    assert_eq!(script("INSERT OR IGNORE"), Ok(()));
    assert!(script("INSERT").is_err_and(|violation| violation.starts_with("no needless wait")));
}
