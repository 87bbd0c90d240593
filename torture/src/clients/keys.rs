//! The keys of the cluster, over HTTP.

use serde_json::Value;
use torture_node::{Entry, Key, Outcome, Store, record};

use super::Http;
use super::registers::{Registers, Version, WATCH_TIME};

impl Registers for Http {
    fn place(&self) -> (usize, Store) {
        (self.node, Store::Keys)
    }

    fn get(&mut self, key: Key) -> Result<Option<Version>, Outcome> {
        let answer = self.send("GET", &format!("/v1/kv/r{key}"), "")?;
        let revision = answer.headers().get("x-revision").and_then(|it| it.to_str().ok()?.parse().ok());
        Ok((answer.status() == 200).then(|| revision.zip(answer.body().parse().ok()).expect("a version")))
    }

    fn put(&mut self, key: Key, value: u32, if_revision: Option<u64>) -> Result<u64, Outcome> {
        let query = match if_revision {
            None => String::new(),
            Some(0) => "?if_revision=absent".to_owned(),
            Some(revision) => format!("?if_revision={revision}"),
        };
        let answer = self.send("PUT", &format!("/v1/kv/r{key}{query}"), &value.to_string())?;
        let revision = answer.body().parse::<Value>().expect("JSON")["revision"].as_u64();
        match answer.status().as_u16() {
            200 => Ok(revision.expect("a revision")),
            _ if if_revision.is_some_and(|it| it != revision.unwrap_or(0)) => {
                Err(Outcome::NotCommitted(answer.into_body()))
            }
            _ => Err(Outcome::unexpected(format!("a conflict, although {query:?} holds"))),
        }
    }

    fn changes_after(&mut self, revision: u64) -> Vec<Version> {
        let mut changes = Vec::new();
        for line in self.lines(&format!("/v1/watch?prefix=r&from={revision}"), WATCH_TIME) {
            if line == "event: compacted" {
                record(&Entry::Unexpected(format!("n{} has lost the changes after {revision}", self.node)));
            }
            let data: Value = line.strip_prefix("data: ").and_then(|data| data.parse().ok()).unwrap_or_default();
            changes.extend(data["revision"].as_u64().zip(data["value"].as_str().and_then(|it| it.parse().ok())));
        }
        changes
    }
}
