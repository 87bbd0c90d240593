//! Runs the requests of one pipeline in their order, and writes their results. An error does not stop the later ones.

use std::collections::HashMap;

use slimcluster_script::split;

use super::error::SqlError;
use super::limits::Loan;
use super::statement::{Executor, Layout};
use super::wire::{Batch, Condition, ConditionKind, Endpoint, Pipeline, Request, RequestKind, Statement};

/// The memory of a stored statement, apart from its text.
const ENTRY_BYTES: usize = 64;

/// The texts that a client has stored in its stream, by their ids.
pub(super) struct StoredSql {
    texts: HashMap<i32, Box<str>>,
    loan: Loan,
}

pub(super) struct Run<'a> {
    pub executor: Executor<'a>,
    pub stored: &'a mut StoredSql,
}

impl StoredSql {
    pub fn new(loan: Loan) -> Self {
        StoredSql { texts: HashMap::new(), loan }
    }

    pub fn is_empty(&self) -> bool {
        self.texts.is_empty()
    }

    fn insert(&mut self, id: i32, sql: &str) -> Result<(), SqlError> {
        if self.texts.contains_key(&id) {
            return Err(SqlError::protocol(format!("the sql_id {id} is in use: close it first")));
        }
        if !self.loan.grow((sql.len() + ENTRY_BYTES) as u64) {
            return Err(SqlError::out_of_memory());
        }
        self.texts.insert(id, sql.into());
        Ok(())
    }

    fn remove(&mut self, id: i32) {
        if let Some(sql) = self.texts.remove(&id) {
            self.loan.shrink((sql.len() + ENTRY_BYTES) as u64);
        }
    }

    fn resolve<'a>(&'a self, sql: &'a Option<String>, id: Option<i32>) -> Result<&'a str, SqlError> {
        match (sql, id) {
            (Some(sql), None) => Ok(sql),
            (None, Some(id)) => {
                let missing = || SqlError::protocol(format!("the sql_id {id} is unknown: store its SQL first"));
                self.texts.get(&id).map(|sql| &**sql).ok_or_else(missing)
            }
            _ => Err(SqlError::protocol("give either `sql` or `sql_id`")),
        }
    }
}

impl Run<'_> {
    /// Writes all of the answer but its baton.
    pub fn all(&mut self, endpoint: Endpoint, pipeline: &Pipeline) {
        if endpoint == Endpoint::Cursor {
            for batch in pipeline.requests.iter().filter_map(|request| request.batch.as_ref()) {
                self.batch(batch, true);
            }
            return;
        }
        let mut is_closed = false;
        self.executor.answer.push(r#"{"results":["#);
        for (place, request) in pipeline.requests.iter().enumerate() {
            let start = self.executor.answer.push(if place == 0 { "" } else { "," }).len();
            self.executor.answer.push(r#"{"type":"ok","response":{"type":"#).push_value(&request.kind);
            let result =
                if is_closed { Err(SqlError::protocol("the stream is closed")) } else { self.request(request) };
            is_closed |= request.kind == RequestKind::Close;
            let answer = &mut *self.executor.answer;
            match result {
                Ok(()) => answer.push("}}"),
                Err(error) => {
                    answer.truncate(start);
                    answer.push(r#"{"type":"error","error":"#).push_value(&error).push("}")
                }
            };
        }
        self.executor.answer.push("],");
    }

    fn request(&mut self, request: &Request) -> Result<(), SqlError> {
        let Run { executor, stored } = self;
        let missing = |field| SqlError::protocol(format!("the request lacks its field `{field}`"));
        match request.kind {
            RequestKind::Execute => {
                let statement = request.stmt.as_ref().ok_or_else(|| missing("stmt"))?;
                executor.answer.push(r#","result":"#);
                self.execute(statement, Layout::Object)?;
            }
            RequestKind::Batch => self.batch(request.batch.as_ref().ok_or_else(|| missing("batch"))?, false),
            RequestKind::Sequence => {
                let start = executor.answer.len();
                for statement in split(stored.resolve(&request.sql, request.sql_id)?) {
                    executor.execute(statement.sql, &Statement::without_rows(), Layout::Object)?;
                    executor.answer.truncate(start);
                }
            }
            RequestKind::Describe => {
                executor.answer.push(r#","result":"#);
                executor.describe(stored.resolve(&request.sql, request.sql_id)?)?;
            }
            RequestKind::StoreSql => {
                let id = request.sql_id.ok_or_else(|| missing("sql_id"))?;
                stored.insert(id, request.sql.as_ref().ok_or_else(|| missing("sql"))?)?;
            }
            RequestKind::CloseSql => stored.remove(request.sql_id.ok_or_else(|| missing("sql_id"))?),
            RequestKind::GetAutocommit => {
                let is_autocommit = !executor.transaction.is_open(executor.connection);
                executor.answer.push(r#","is_autocommit":"#).push_value(&is_autocommit);
            }
            RequestKind::Close => executor.roll_back(),
        }
        Ok(())
    }

    fn batch(&mut self, batch: &Batch, is_cursor: bool) {
        // `None` for a step that was skipped.
        let mut outcomes: Vec<Option<Result<(), SqlError>>> = Vec::with_capacity(batch.steps.len());
        self.executor.answer.push(if is_cursor { "" } else { r#","result":{"step_results":["# });
        for (place, step) in batch.steps.iter().enumerate() {
            self.executor.answer.push(if is_cursor || place == 0 { "" } else { "," });
            let layout = if is_cursor { Layout::Lines(place) } else { Layout::Object };
            let outcome = match step.condition.as_ref().map_or(Ok(true), |condition| self.holds(condition, &outcomes)) {
                Ok(true) => Some(self.execute(&step.stmt, layout)),
                Ok(false) => None,
                Err(error) => Some(Err(error)),
            };
            let answer = &mut *self.executor.answer;
            match &outcome {
                Some(Err(error)) if is_cursor => {
                    answer.push(r#"{"type":"step_error","step":"#).push_value(&place);
                    answer.push(r#","error":"#).push_value(error).push("}\n");
                }
                Some(Err(_)) | None if !is_cursor => {
                    answer.push("null");
                }
                _ => {}
            }
            outcomes.push(outcome);
        }
        if !is_cursor {
            let errors: Vec<_> = outcomes.iter().map(|outcome| outcome.as_ref()?.as_ref().err()).collect();
            self.executor.answer.push(r#"],"step_errors":"#).push_value(&errors).push("}");
        }
    }

    fn execute(&mut self, statement: &Statement, layout: Layout) -> Result<(), SqlError> {
        self.executor.execute(self.stored.resolve(&statement.sql, statement.sql_id)?, statement, layout)
    }

    fn holds(&self, condition: &Condition, outcomes: &[Option<Result<(), SqlError>>]) -> Result<bool, SqlError> {
        let invalid = || SqlError::protocol("a condition lacks a field, or names a step that is not an earlier one");
        let outcome = || condition.step.and_then(|step| outcomes.get(step as usize)).ok_or_else(invalid);
        let parts = || -> Result<Vec<bool>, SqlError> {
            condition.conds.as_ref().ok_or_else(invalid)?.iter().map(|part| self.holds(part, outcomes)).collect()
        };
        Ok(match condition.kind {
            ConditionKind::Ok => matches!(outcome()?, Some(Ok(()))),
            ConditionKind::Error => matches!(outcome()?, Some(Err(_))),
            ConditionKind::Not => !self.holds(condition.cond.as_ref().ok_or_else(invalid)?, outcomes)?,
            ConditionKind::And => !parts()?.contains(&false),
            ConditionKind::Or => parts()?.contains(&true),
            ConditionKind::IsAutocommit => !self.executor.transaction.is_open(self.executor.connection),
        })
    }
}
