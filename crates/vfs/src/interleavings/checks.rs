//! Follows the steps of one connection, and checks their results against the model.
//!
//! An *episode* lasts while SQLite holds a lock, so it reads one version: a statement, a transaction, or an open cursor
//! with all that runs beside it. Each result is *certain*, which means that it rests on committed data. Only a write
//! transaction within confirmed code has uncertain results, until it commits or that code is confirmed.

use libsqlite3_sys::{SQLITE_BUSY, SQLITE_CORRUPT, SQLITE_NOTADB};
use slimcluster_pages::CommitId;

use super::Verdict;
use super::model::{Model, Number};
use super::program::NEW_TEXT;
use super::sqlite::{DUMP, Outcome, OwnHook, State, Step, is_violation};
use crate::Cause;

pub(super) struct Observer {
    pub node: usize,
    pub hook: Option<OwnHook>,
    is_per_request: bool,
    /// The start of the last confirmed code.
    request: Start,
    /// The state before the running step.
    pub state: State,
    /// The last step has failed, and not by a constraint.
    pub has_failed: bool,
    pub prepared: Option<String>,
    episode: Episode,
    /// The first version that the running step has tried to commit.
    proposal: Option<Number>,
    /// Within confirmed code: its episodes that have ended.
    unconfirmed: Option<Vec<Episode>>,
}

/// The commits that a transaction must see.
#[derive(Clone, Default)]
struct Start {
    /// The place in the chain of the oldest version that is recent enough.
    floor: usize,
    /// The versions that were promised by then.
    promised: Vec<Number>,
}

impl Start {
    fn now(model: &Model) -> Self {
        Start { floor: model.chain.len() - 1, promised: model.promised.clone() }
    }
}

#[derive(Default)]
struct Episode {
    records: Vec<Record>,
    /// The first record of the latest transaction. An open cursor lets an episode have several transactions.
    first_of_transaction: usize,
    start: Start,
    /// The version on which its first commit builds.
    base: Option<Number>,
    /// It has begun with a query for which the node predicts no write.
    is_plain: bool,
    /// It may be a write transaction, and has begun within confirmed code.
    is_exposed: bool,
    /// The cluster has failed one of its steps, such as its commit. The program then trusts no uncertain read.
    has_failed: bool,
}

#[derive(Debug)]
struct Record {
    step: Step,
    /// `None` for a step that stands for the effect of a failure.
    outcome: Option<Outcome>,
    is_certain: bool,
}

impl Observer {
    pub fn new(node: usize, hook: Option<OwnHook>, is_per_request: bool) -> Self {
        Observer {
            node,
            hook,
            is_per_request,
            request: Start::default(),
            state: State::default(),
            has_failed: false,
            prepared: None,
            episode: Episode::default(),
            proposal: None,
            unconfirmed: None,
        }
    }

    pub fn is_confirmed(&self) -> bool {
        self.unconfirmed.is_some()
    }

    pub fn on_request(&mut self, model: &Model) {
        self.request = Start::now(model);
    }

    pub fn on_begin(&mut self, step: &Step, model: &Model) {
        if self.state.has_version {
            return;
        }
        let is_confirmed = self.is_confirmed();
        let is_of_transaction =
            self.state.is_in_transaction || matches!(step, Step::Run(sql) if sql == "BEGIN IMMEDIATE");
        let episode = &mut self.episode;
        episode.start = if is_confirmed && self.is_per_request { self.request.clone() } else { Start::now(model) };
        episode.is_plain = is_new_query(step);
        episode.is_exposed = is_confirmed && is_of_transaction && !episode.is_plain;
    }

    pub fn on_wait(&self, step: &Step) -> Verdict {
        if self.episode.is_plain && step.is_read() { Err("a query waits for no commit".to_owned()) } else { Ok(()) }
    }

    /// The running step has queued a commit on top of `parent`.
    pub fn on_proposal(&mut self, step: &Step, id: CommitId, parent: CommitId, model: &mut Model) -> Verdict {
        let parent = model.number_of(parent);
        let base = *self.episode.base.get_or_insert(parent);
        let (outcomes, plain) = model.replay(base, self.episode.steps().chain([step]));
        if !self.episode.agrees(&outcomes, |_| true) {
            return Err(self.episode.describe("a commit builds on the version that it has read", model));
        }
        let version = model.propose(id, parent, self.node, plain.image().unwrap());
        self.proposal.get_or_insert(version);
        Ok(())
    }

    pub fn on_end(&mut self, step: Step, outcome: Outcome, after: State, model: &mut Model) -> Verdict {
        if matches!(step, Step::Prepare(_) | Step::RunPrepared) && outcome.is_err() {
            self.prepared = None;
        }
        let before = std::mem::replace(&mut self.state, after);
        self.has_failed = outcome.is_err() && !is_violation(&outcome);
        self.check_error(&outcome, model)?;
        let is_commit = matches!(&step, Step::Run(sql) if sql == "COMMIT") && outcome.is_ok();
        // The VFS checks the request when a statement begins or has a row. A backup and the end of a query's rows are
        // neither, so they may still rest on a pending commit after the confirmed code has ended.
        let is_unseen = matches!(step, Step::Backup(_)) || step == Step::Fetch && outcome == Ok(String::new());
        let is_certain = !self.episode.is_exposed || !self.is_confirmed() && !is_unseen;
        if !before.is_in_transaction {
            self.episode.first_of_transaction = self.episode.records.len();
        }
        if self.has_failed {
            self.episode.has_failed |= outcome != Err(SQLITE_BUSY);
            self.episode.on_failure(before, after);
        } else if let Some(step) = self.as_on_plain_database(step, &outcome, before) {
            let has_result = step.is_read() || outcome != Ok(String::new());
            self.episode.records.push(Record { step, outcome: Some(outcome.clone()), is_certain });
            if is_commit {
                self.episode.make_certain(self.episode.first_of_transaction);
            }
            if has_result || is_commit {
                self.episode.check(model)?;
            }
        }
        if is_violation(&outcome) && self.hook != Some(OwnHook::Trace) {
            self.episode.promise(model);
        }
        // `OR ROLLBACK` has ended the transaction. A replay without the conflicting row must end it, too.
        if is_violation(&outcome) && before.is_in_transaction && !after.is_in_transaction {
            self.episode.add_unchecked([Step::Run("ROLLBACK".to_owned())]);
        }
        if !after.has_version {
            self.end_episode();
        }
        Ok(())
    }

    pub fn begin_confirmed(&mut self) {
        self.unconfirmed = Some(Vec::new());
    }

    pub fn end_confirmed(&mut self, outcome: &Outcome, model: &Model) -> Verdict {
        let mut ended = self.unconfirmed.take().unwrap_or_default();
        if outcome.is_err() {
            return Ok(());
        }
        ended.iter_mut().chain([&mut self.episode]).try_for_each(|episode| {
            episode.make_certain(0);
            episode.check(model)
        })
    }

    /// An error is one of the cluster, and says the truth about the step's commit.
    fn check_error(&mut self, outcome: &Outcome, model: &mut Model) -> Verdict {
        match (outcome, self.proposal.take()) {
            (Err(code), _) if matches!(code & 0xff, SQLITE_CORRUPT | SQLITE_NOTADB) => {
                Err("no false damage".to_owned())
            }
            (Ok(_), Some(version)) if !model.is_committed(version) => {
                Err("an acknowledged commit is durable".to_owned())
            }
            (Err(code), Some(version)) if Cause::of_code(*code) != Some(Cause::Unknown) => {
                model.versions[version].was_refused = true;
                if model.is_committed(version) { Err("true refusals".to_owned()) } else { Ok(()) }
            }
            _ => Ok(()),
        }
    }

    /// The step that gives the same result on a plain database, or `None` for a step without a result.
    fn as_on_plain_database(&mut self, step: Step, outcome: &Outcome, before: State) -> Option<Step> {
        match step {
            // After a failure, the VFS lets a driver's `ROLLBACK` succeed although SQLite has no transaction.
            Step::Run(sql) if sql == "ROLLBACK" && !before.is_in_transaction => None,
            Step::Prepare(sql) => {
                self.prepared = Some(sql);
                None
            }
            Step::RunPrepared => self.prepared.take().map(Step::Run),
            Step::Backup(_) if outcome.as_ref().is_ok_and(String::is_empty) => None,
            Step::Serialize | Step::Backup(_) => Some(Step::Run(DUMP.to_owned())),
            step => Some(step),
        }
    }

    /// A transaction that has no version yet stays open, with its savepoints.
    fn end_episode(&mut self) {
        let ended = std::mem::take(&mut self.episode);
        if self.state.is_in_transaction {
            let is_control = |step: &&Step| {
                let words = ["BEGIN", "SAVEPOINT", "RELEASE"];
                matches!(step, Step::Run(sql) if sql != "BEGIN IMMEDIATE" && words.iter().any(|it| sql.starts_with(it)))
            };
            self.episode.add_unchecked(ended.steps().filter(is_control).cloned());
        }
        if let Some(unconfirmed) = &mut self.unconfirmed {
            unconfirmed.push(ended);
        }
    }
}

impl Episode {
    fn steps(&self) -> impl Iterator<Item = &Step> {
        self.records.iter().map(|record| &record.step)
    }

    fn add_unchecked(&mut self, steps: impl IntoIterator<Item = Step>) {
        self.records.extend(steps.into_iter().map(|step| Record { step, outcome: None, is_certain: false }));
    }

    /// A failed step has no effect, but it may end the transaction and the cursor.
    fn on_failure(&mut self, before: State, after: State) {
        if before.has_cursor && !after.has_cursor {
            self.add_unchecked([Step::Close]);
        }
        if before.is_writing && !after.is_writing || before.is_in_transaction && !after.is_in_transaction {
            self.add_unchecked([Step::Run("ROLLBACK".to_owned())]);
        }
    }

    fn make_certain(&mut self, first: usize) {
        for record in &mut self.records[first..] {
            record.is_certain |= !self.has_failed;
        }
    }

    fn agrees(&self, outcomes: &[Outcome], counts: impl Fn(&Record) -> bool) -> bool {
        let mut pairs = self.records.iter().zip(outcomes).filter(|(record, _)| counts(record));
        pairs.all(|(record, plain)| record.outcome.as_ref().is_none_or(|outcome| outcome == plain))
    }

    /// One committed version that is recent enough gives all certain results. Any recent one gives all results.
    fn check(&self, model: &Model) -> Verdict {
        let replay = |version| model.replay(version, self.steps()).0;
        if !self.start.promised.is_empty() {
            self.check_promises(model)?;
        }
        let committed = model.chain[self.start.floor..].iter().map(|version| replay(*version));
        let mut are_certain_true = !self.records.iter().any(|record| record.is_certain && record.outcome.is_some());
        for outcomes in committed {
            if self.agrees(&outcomes, |_| true) {
                return Ok(());
            }
            are_certain_true |= self.agrees(&outcomes, |record| record.is_certain);
        }
        if !are_certain_true {
            return Err(self.describe("certain results come from a recent committed version", model));
        }
        if self.recent(model).rev().any(|version| self.agrees(&replay(version), |_| true)) {
            return Ok(());
        }
        Err(self.describe("all results come from one recent version", model))
    }

    /// All versions that are recent enough, whether they are committed or not.
    fn recent(&self, model: &Model) -> impl DoubleEndedIterator<Item = Number> {
        (0..model.versions.len()).filter(|it| model.includes(*it, model.chain[self.start.floor]))
    }

    fn check_promises(&self, model: &Model) -> Verdict {
        let keeps_promises = |version: &Number| {
            self.start.promised.iter().all(|it| model.versions[*it].was_lost || model.includes(*version, *it))
        };
        let gives_results = |version| self.agrees(&model.replay(version, self.steps()).0, |it| it.is_certain);
        if (0..model.versions.len()).rev().filter(keeps_promises).any(gives_results) {
            return Ok(());
        }
        Err(self.describe("other connections find the conflicting row", model))
    }

    /// The last step has violated a constraint. Other connections must now see the first version that causes that.
    fn promise(&self, model: &mut Model) {
        let is_cause = |version: &Number| model.replay(*version, self.steps()).0.last().is_some_and(is_violation);
        let causes: Vec<Number> = self.recent(model).filter(is_cause).collect();
        if causes.iter().all(|version| !model.is_committed(*version) && !model.versions[*version].was_lost) {
            model.promised.extend(causes.first());
        }
    }

    fn describe(&self, guarantee: &str, model: &Model) -> String {
        let Episode { records, start: Start { floor, promised }, .. } = self;
        let recent = &model.chain[*floor..];
        let plain = model.replay(recent[recent.len() - 1], self.steps()).0;
        format!("{guarantee}: versions {recent:?}, promised {promised:?}, {records:?}; the last one gives {plain:?}")
    }
}

fn is_new_query(step: &Step) -> bool {
    matches!(step, Step::Run(sql) | Step::Open(sql) if sql.ends_with(NEW_TEXT))
}
