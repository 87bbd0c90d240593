//! Orders of events that the seeds reach too seldom. Each passes the checks, and most fail them with a mutant.

use super::sqlite::{OwnHook, Step};
use super::world::Event::{self, Begin, Finish, HasFinished, Lose};
use super::world::run_script;
use crate::mutants::Mutant;

const QUERY: &str = "SELECT * FROM savings";

fn run(sql: &str) -> Step {
    Step::Run(sql.to_owned())
}

/// Connection 0 is a predicted writer with an open cursor, and builds on a commit that is lost. That commit has added a
/// name and pages. `before` comes first, and `after` last.
fn after_a_lost_commit(before: &[Step], after: &[Step]) -> Vec<Event> {
    let whole = |number: usize, step: &Step| [Begin(number, step.clone()), Finish(number)];
    let cursor = Step::Open(QUERY.to_owned());
    let lesson = [run("BEGIN"), run(QUERY), run("DELETE FROM note"), run("COMMIT")];
    let lost = ["BEGIN IMMEDIATE", "INSERT INTO name VALUES (1)", "INSERT INTO item (body) VALUES (zeroblob(20000))"];
    let mut events: Vec<Event> = before.iter().chain(&lesson).flat_map(|step| whole(0, step)).collect();
    events.extend(lost.map(run).iter().flat_map(|step| whole(1, step)));
    events.extend([Begin(1, run("COMMIT")), Begin(0, run("BEGIN"))]);
    events.push(Begin(0, cursor));
    events.extend(after.iter().map(|step| Begin(0, step.clone())));
    events.extend([Lose, Finish(0)]);
    events
}

#[track_caller]
fn check(events: impl Fn() -> Vec<Event>, hook: Option<OwnHook>, mutant: Mutant) {
    assert_eq!(run_script(events(), hook, None), Ok(()));
    let violation = run_script(events(), hook, Some(mutant)).unwrap_err();
    assert!(violation.starts_with("certain results"), "{violation}");
}

#[test]
fn a_pragma_that_was_compiled_earlier_counts_no_lost_pages() {
    let events = || after_a_lost_commit(&[Step::Prepare("PRAGMA page_count".to_owned())], &[Step::RunPrepared]);
    check(events, None, Mutant::WholeFileRunAtOnce);
}

#[test]
fn such_a_pragma_keeps_a_connection_with_its_own_trace_hook_off_pending_commits() {
    let events = |after: &[Step]| after_a_lost_commit(&[Step::Prepare("PRAGMA page_count".to_owned())], after);
    // The query waits for the commit, so the pragma comes after the loss.
    let events = || events(&[]).into_iter().chain([Begin(0, Step::RunPrepared)]).collect();
    check(events, Some(OwnHook::Trace), Mutant::OwnTraceGuarded);
}

#[test]
fn a_write_beside_the_cursor_of_an_ended_transaction_shows_no_lost_duplicate() {
    let events = || after_a_lost_commit(&[], &[run("COMMIT"), run("INSERT INTO name VALUES (1)")]);
    check(events, Some(OwnHook::Progress), Mutant::LoneWriteOnPending);
}

#[test]
fn a_pragma_beside_the_cursor_of_a_failed_transaction_counts_no_lost_pages() {
    for end in ["ROLLBACK", "COMMIT"] {
        let steps = [run("INSERT INTO note VALUES (1)"), run(end)];
        let events = || after_a_lost_commit(&[], &steps).into_iter().chain([Begin(0, run("PRAGMA page_count"))]);
        check(|| events().collect(), None, Mutant::WholeFileAfterFailure);
    }
}

#[test]
fn a_backup_skips_no_page_of_a_lost_commit() {
    let retries = || (0..40).map(|_| Begin(0, Step::Backup(-1)));
    let events = || after_a_lost_commit(&[], &[Step::Backup(-1)]).into_iter().chain(retries()).collect();
    check(events, None, Mutant::BackupGetsBusy);
}

#[test]
fn a_full_text_index_waits_for_a_pending_commit_only_if_the_program_sees_a_violation() {
    let script = |verb: &str| {
        let insert = |verb: &str| format!("{verb} INTO words (rowid, text) VALUES (1, 'rent')");
        let set_up = ["CREATE VIRTUAL TABLE words USING fts5(text)", &insert("INSERT")].map(run);
        let mut events: Vec<Event> = set_up.into_iter().flat_map(|step| [Begin(1, step), Finish(1)]).collect();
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
