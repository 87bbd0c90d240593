//! Reads, writes, conditional writes and watches, for both stores of keys.

use std::time::Duration;

use fastrand::Rng;
use torture_node::{Access, Call, Entry, Key, Outcome, Store, is_control, now, record};

use super::values::{all_keys, new_value, random_key};

/// A watch moves to another node after this time.
pub const WATCH_TIME: Duration = Duration::from_millis(700);

/// A revision and its value.
pub type Version = (u64, u32);

/// One store on one node.
pub trait Registers {
    fn place(&self) -> (usize, Store);
    fn get(&mut self, key: Key) -> Result<Option<Version>, Outcome>;
    /// Returns the new revision. A missing key has the revision 0.
    fn put(&mut self, key: Key, value: u32, if_revision: Option<u64>) -> Result<u64, Outcome>;
    fn changes_after(&mut self, revision: u64) -> Vec<Version>;
}

pub fn access(registers: &mut dyn Registers, may_write: bool, rng: &mut Rng) {
    let key = random_key(rng);
    if may_write && rng.bool() {
        write(registers, key, None);
    } else if let Ok(found) = read(registers, key)
        && may_write
    {
        write(registers, key, Some(found));
    }
}

/// Continues after the last revision that any node has sent. The first one is that of a write.
pub fn watch(registers: &mut dyn Registers, last: &mut Option<u64>) {
    let Some(after) = last.or_else(|| write(registers, all_keys().end - 1, None)) else { return };
    let changes = registers.changes_after(after + u64::from(is_control()));
    *last = Some(changes.last().map_or(after, |&(revision, _)| revision));
    record(&Entry::Watched { store: registers.place().1, after, changes, at: now() });
}

pub fn read_all(registers: &mut dyn Registers) -> crate::Result<()> {
    for key in all_keys() {
        read(registers, key).map_err(|outcome| format!("{:?}: {outcome:?}", registers.place()))?;
    }
    Ok(())
}

fn read(registers: &mut dyn Registers, key: Key) -> Result<Option<Version>, Outcome> {
    let (node, store) = registers.place();
    let start = now();
    let found = registers.get(key)?;
    let call = Call::Read(found.map(|(_, value)| value));
    let outcome = Outcome::Committed;
    record(&Entry::Access(Access { node, store, key, call, outcome, revision: None, time: start..now() }));
    Ok(found)
}

fn write(registers: &mut dyn Registers, key: Key, expected: Option<Option<Version>>) -> Option<u64> {
    let (node, store) = registers.place();
    let value = new_value();
    let call = expected.map_or(Call::Write(value), |found| Call::Swap(found.map(|(_, value)| value), value));
    let start = now();
    let answer = registers.put(key, value, expected.map(|found| found.map_or(0, |(revision, _)| revision)));
    let revision = answer.as_ref().ok().copied();
    let outcome = answer.err().unwrap_or(Outcome::Committed);
    record(&Entry::Access(Access { node, store, key, call, outcome, revision, time: start..now() }));
    revision
}
