//! Runs quick queries on the thread of their caller. Two changes of the thread take ten times as long as a query by
//! key.

use std::collections::HashSet;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use slimcluster::WallTime;
use xxhash_rust::xxh3::xxh3_64;

use super::reader::{Reader, Source};
use crate::sql::results::Limit;
use crate::{Rows, Value, lock};

/// A query is quick if it has taken less than this time on the pool.
const QUICK: Duration = Duration::from_micros(200);
/// After this time on the caller's thread, it begins anew on the pool.
const TIME_MAX: Duration = Duration::from_millis(1);
/// The caller's stack may be small, and SQLite cannot interrupt one step with a large value.
const INPUT_BYTES_MAX: usize = 1_024;
const QUERIES_MAX: usize = 1_024;
const IDLE_READERS_MAX: usize = 8;
/// Few of these connections exist, and a page that they lack costs as much as the rest of a query.
const CACHE_KIB: i32 = 16 << 10;

pub(crate) struct Quick {
    source: Source,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The hashes of the texts. A full set begins anew.
    queries: HashSet<u64>,
    idle: Vec<Reader>,
}

impl Quick {
    pub fn new(source: Source) -> Self {
        Quick { source, state: Mutex::default() }
    }

    /// Returns `None` if the query must run on the pool. That also reports all errors.
    pub fn query(&self, now: WallTime, sql: &str, params: &[Value]) -> Option<Rows> {
        if sql.len() + params.iter().map(Value::size).sum::<usize>() > INPUT_BYTES_MAX {
            return None;
        }
        let hash = xxh3_64(sql.as_bytes());
        let idle = Some(lock(&self.state)).filter(|state| state.queries.contains(&hash))?.idle.pop();
        let mut reader = idle.unwrap_or_else(|| Reader::new(&self.source, CACHE_KIB));
        let began = Instant::now();
        let rows = reader.read(now, TIME_MAX, None, |view| view.query(sql, params, Limit::Whole)).ok();
        let is_quick = rows.is_some() && began.elapsed() < TIME_MAX;
        let mut state = lock(&self.state);
        if !is_quick {
            state.queries.remove(&hash);
        }
        if state.idle.len() < IDLE_READERS_MAX {
            state.idle.push(reader);
        }
        rows
    }

    /// The query has taken this time on the pool.
    pub fn learn(&self, sql: &str, time: Duration) {
        if time < QUICK {
            let queries = &mut lock(&self.state).queries;
            if queries.len() >= QUERIES_MAX {
                queries.clear();
            }
            queries.insert(xxh3_64(sql.as_bytes()));
        }
    }
}
