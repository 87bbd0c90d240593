//! The fast path for short queries: they run inline, on the thread of their caller. Switching to a pool thread and back
//! takes ten times as long as a lookup by primary key.
//!
//! A query text qualifies once it has been fast on the pool. If an inline run takes too long or fails, the query runs
//! again on the pool, and must qualify again. So a slow query blocks the caller's runtime only briefly.

use std::collections::HashSet;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use slimcluster::WallTime;
use xxhash_rust::xxh3::xxh3_64;

use super::reader::{Reader, Source};
use crate::sql::results::Limit;
use crate::{Rows, Value, lock};

/// A query qualifies if it has taken less than this time on the pool.
const FAST_BELOW: Duration = Duration::from_micros(200);
/// An inline run is cancelled after this time.
const TIME_MAX: Duration = Duration::from_millis(1);
/// The limit for the SQL and its parameters. The caller's stack may be small, and SQLite cannot interrupt one step with
/// a large value.
const INPUT_BYTES_MAX: usize = 1_024;
const QUERIES_MAX: usize = 1_024;
const IDLE_READERS_MAX: usize = 8;
/// The page cache is large, because few of these connections exist, and one miss costs as much as the rest of a query.
const CACHE_KIB: i32 = 16 << 10;

pub(crate) struct InlineQueries {
    source: Source,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The hashes of the qualified query texts. The set is cleared when it is full.
    queries: HashSet<u64>,
    /// The read-only connections that no inline query uses now.
    idle: Vec<Reader>,
}

impl InlineQueries {
    pub fn new(source: Source) -> Self {
        InlineQueries { source, state: Mutex::default() }
    }

    /// Returns `None` if the query must run on the pool. That includes all errors, which the pool then reports.
    pub fn query(&self, now: WallTime, sql: &str, params: &[Value]) -> Option<Rows> {
        if sql.len() + params.iter().map(Value::size).sum::<usize>() > INPUT_BYTES_MAX {
            return None;
        }
        let hash = xxh3_64(sql.as_bytes());
        let idle = {
            let mut state = lock(&self.state);
            if !state.queries.contains(&hash) {
                return None;
            }
            state.idle.pop()
        };
        let mut reader = idle.unwrap_or_else(|| Reader::new(&self.source, CACHE_KIB));
        let began = Instant::now();
        // `None` means that no waiting task can cancel the query, so only `TIME_MAX` ends it early.
        let rows = reader.read(now, TIME_MAX, None, |view| view.query(sql, params, Limit::Whole)).ok();
        let is_fast = rows.is_some() && began.elapsed() < TIME_MAX;
        let mut state = lock(&self.state);
        if !is_fast {
            state.queries.remove(&hash);
        }
        if state.idle.len() < IDLE_READERS_MAX {
            state.idle.push(reader);
        }
        rows
    }

    /// Records that a query has taken this time on the pool.
    pub fn record_pool_time(&self, sql: &str, time: Duration) {
        if time < FAST_BELOW {
            let queries = &mut lock(&self.state).queries;
            if queries.len() >= QUERIES_MAX {
                queries.clear();
            }
            queries.insert(xxh3_64(sql.as_bytes()));
        }
    }
}
