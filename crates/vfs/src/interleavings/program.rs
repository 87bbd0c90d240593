//! Chooses the steps of a connection, as a program would that uses all features at once.

use std::collections::VecDeque;

use super::Random;
use super::checks::Observer;
use super::client::Order;
use super::sqlite::{OwnHook, Step};

/// Each table has pages of its own. An update of `checking` moves money to `savings`.
pub(super) const SCHEMA: &str = "
    CREATE TABLE checking (cents);
    CREATE TABLE savings (cents);
    CREATE TABLE name (name UNIQUE);
    CREATE TABLE note (name REFERENCES name (name) ON DELETE CASCADE DEFERRABLE INITIALLY DEFERRED);
    CREATE TABLE file (body);
    CREATE TABLE item (id INTEGER PRIMARY KEY, body);
    CREATE TRIGGER move AFTER UPDATE ON checking BEGIN UPDATE savings SET cents = cents + old.cents - new.cents; END;
    INSERT INTO checking VALUES (0);
    INSERT INTO savings VALUES (0);
    INSERT INTO file VALUES (zeroblob(1));
    WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 6) INSERT INTO item SELECT i, zeroblob(1500) FROM n";
/// Ends a query whose text is new, so that the node predicts no write.
pub(super) const NEW_TEXT: &str = "-- once";

const QUERIES: [&str; 6] = [
    "SELECT * FROM checking, savings",
    "SELECT * FROM checking",
    "SELECT * FROM savings",
    "SELECT name FROM name",
    "SELECT hex(body) FROM file",
    "SELECT id, length(body) FROM item",
];
const RARE_WRITES: [&str; 3] =
    ["PRAGMA incremental_vacuum", "CREATE INDEX IF NOT EXISTS i ON note (name)", "DROP INDEX IF EXISTS i"];
const WHOLE_FILE: [&str; 4] =
    ["PRAGMA integrity_check", "PRAGMA quick_check", "SELECT * FROM pragma_integrity_check", "PRAGMA page_count"];

/// The choices of one seed, and the state that all its connections share.
pub(super) struct Program {
    pub page_bytes: u64,
    pub auto_vacuum: u64,
    uses_confirm: bool,
    task: Bias,
    read: Bias,
    write: Bias,
    /// Makes each write differ from all others.
    stamp: u64,
    /// The name that the last write has used.
    name: u64,
    /// The transactions that have begun with the query of a writer.
    writers: u64,
}

/// Each seed prefers a few kinds of tasks, reads and writes, so that rare kinds meet each other in some seeds.
struct Bias([u64; 3]);

impl Bias {
    fn draw(random: &mut Random) -> Self {
        Bias([(); 3].map(|()| random.below(u64::MAX)))
    }

    fn below(&self, random: &mut Random, end: u64) -> u64 {
        if random.one_in(3) { random.below(end) } else { random.pick(&self.0) % end }
    }
}

/// The remaining orders of a connection's present task.
pub(super) type Plan = VecDeque<Order>;

impl Program {
    pub fn draw(random: &mut Random) -> Self {
        Program {
            page_bytes: random.pick(&[1_024, 4_096, 4_096, 4_096, 8_192]),
            auto_vacuum: random.pick(&[0, 0, 0, 1, 2]),
            uses_confirm: !random.one_in(3),
            task: Bias::draw(random),
            read: Bias::draw(random),
            write: Bias::draw(random),
            stamp: 0,
            name: 0,
            writers: 0,
        }
    }

    /// The next order that fits the state of the connection. `may_write` concerns only a new task.
    pub fn next(&mut self, random: &mut Random, connection: &Observer, plan: &mut Plan, may_write: bool) -> Order {
        let state = connection.state;
        // After a failure, a connection with its own trace hook refuses writes until its rollback.
        let has_own_trace = connection.hook == Some(OwnHook::Trace);
        if connection.has_failed && (has_own_trace || !random.one_in(4)) {
            // The reads beside an open cursor remain.
            plan.retain(|order| match order {
                Order::Perform(step) => state.has_cursor && (step.is_read() || *step == Step::Close),
                _ => true,
            });
            if state.is_in_transaction || has_own_trace && !plan.contains(&Order::Perform(Step::Close)) {
                plan.push_back(Order::Perform(Step::Close));
                return Order::Perform(run("ROLLBACK"));
            }
        }
        loop {
            let Some(order) = plan.pop_front() else {
                *plan = self.plan(random, connection, may_write);
                continue;
            };
            let fits = match &order {
                Order::Perform(Step::Open(_)) => !state.has_cursor,
                Order::Perform(Step::Fetch | Step::Close) => state.has_cursor,
                Order::Perform(Step::RunPrepared) => connection.prepared.is_some(),
                // With its own commit hook or progress handler, a program must take all rows of `RETURNING`, or use a
                // transaction. The same holds beside a cursor, because `integrity_check` has opened the temporary
                // database. After a failure, the library may have taken the trace hook back.
                Order::Perform(Step::FirstRow(_)) => {
                    (has_own_trace || connection.hook.is_none()) && !state.has_cursor || state.is_in_transaction
                }
                Order::Perform(Step::Run(sql)) if is_end(sql) => state.is_in_transaction,
                Order::EndConfirmed | Order::CancelConfirmed => connection.is_confirmed(),
                _ => true,
            };
            if fits {
                return order;
            }
        }
    }

    fn transfer(&mut self) -> Step {
        self.stamp += 1;
        Step::Run(format!("UPDATE checking SET cents = cents - {}", self.stamp))
    }

    /// A write that changes the result of most queries, or frees all names.
    pub fn news(&mut self, random: &mut Random) -> Step {
        if random.one_in(2) { self.transfer() } else { run("DELETE FROM name") }
    }

    /// A query about the tables that violations and transfers concern.
    pub fn lookup(&mut self) -> Step {
        self.stamp += 1;
        let query = "SELECT *, (SELECT group_concat(name) FROM name) FROM checking, savings";
        Step::Run(format!("{query} -- {} {NEW_TEXT}", self.stamp))
    }

    fn plan(&mut self, random: &mut Random, connection: &Observer, may_write: bool) -> Plan {
        let state = connection.state;
        if state.is_in_transaction || state.has_cursor {
            return [Step::Close, run("ROLLBACK")].map(Order::Perform).into();
        }
        let (mut steps, reads, writes) = match self.task.below(random, if may_write { 16 } else { 2 }) {
            0 => (vec![], 1 + random.below(2), 0),
            1 => (vec![run("BEGIN"), Step::Run(self.query(random))], 1 + random.below(2), 0),
            2 | 3 => (vec![], 0, 1),
            4 => (vec![Step::Open(self.query(random))], random.below(2), 1),
            // The program marks a row of its query as done, and may not be the first.
            5 | 6 => {
                (vec![Step::Open(self.query(random)), run(&format!("INSERT INTO name VALUES ({})", self.name))], 0, 0)
            }
            7..=10 => {
                let begin = random.pick(&["BEGIN IMMEDIATE", "BEGIN IMMEDIATE", "BEGIN", "SAVEPOINT s"]);
                (vec![run(begin)], random.below(2), random.below(3))
            }
            _ => (vec![run("BEGIN"), self.query_of_writer(random)], random.below(3), random.pick(&[1, 2, 2])),
        };
        let first = steps.len();
        steps.extend((0..reads).map(|_| self.read(random)));
        for _ in 0..writes {
            let place = if random.one_in(4) { first } else { steps.len() };
            steps.insert(place, self.write(random));
        }
        // An early end leaves the last step outside the transaction.
        let end = if steps.len() > first && random.one_in(6) { steps.len() - 1 } else { steps.len() };
        steps.insert(end, run(random.pick(&["COMMIT", "COMMIT", "COMMIT", "ROLLBACK", "ROLLBACK"])));
        // These come anywhere, so a cursor may also outlive its transaction.
        let mut others = vec![Step::Fetch];
        if first > 0 && random.one_in(8) {
            others.extend(["SAVEPOINT s", random.pick(&["ROLLBACK TO s", "RELEASE s"])].map(run));
        }
        for step in others {
            steps.insert(first + random.below((steps.len() - first) as u64 + 1) as usize, step);
        }
        if random.one_in(3) {
            steps.push(if may_write && random.one_in(2) { self.write(random) } else { self.read(random) });
        }
        // Only an open cursor keeps its version for this query.
        if steps.iter().any(|step| matches!(step, Step::Open(_))) {
            steps.push(self.lookup());
        }
        steps.extend([Step::Fetch, Step::Fetch, Step::Close]);
        if steps.contains(&Step::RunPrepared) {
            steps.insert(0, Step::Prepare(self.about_whole_file(random)));
        }
        let mut plan: Plan = steps.into_iter().map(Order::Perform).collect();
        if self.uses_confirm && random.one_in(2) {
            let (end, before_end) = match random.below(6) {
                0 => (Order::EndConfirmed, random.below(plan.len() as u64)),
                1 => (Order::CancelConfirmed, random.below(plan.len() as u64)),
                _ => (Order::EndConfirmed, 0),
            };
            plan.insert(plan.len() - before_end as usize, end);
            plan.push_front(Order::BeginConfirmed);
        }
        plan
    }

    fn query(&mut self, random: &mut Random) -> String {
        self.stamp += 1;
        format!("{} -- {} {NEW_TEXT}", random.pick(&QUERIES), self.stamp)
    }

    /// The node learns that this text leads to a write. The text changes, because one mere read undoes that lesson.
    fn query_of_writer(&mut self, random: &mut Random) -> Step {
        self.writers += 1;
        let number = self.writers / 24 + self.page_bytes + self.auto_vacuum;
        let query = format!("{} -- {number}", QUERIES[number as usize % QUERIES.len()]);
        if random.one_in(2) { Step::Open(query) } else { Step::Run(query) }
    }

    fn read(&mut self, random: &mut Random) -> Step {
        match self.read.below(random, 12) {
            0 | 1 => Step::RunPrepared,
            2 | 3 => Step::Run(self.about_whole_file(random)),
            4 => Step::Serialize,
            5 => Step::Backup(random.pick(&[5, -1])),
            6 => Step::ReadBlob,
            7 | 8 => Step::Open(self.query(random)),
            _ => Step::Run(self.query(random)),
        }
    }

    fn about_whole_file(&self, random: &mut Random) -> String {
        // With `auto_vacuum = FULL`, a lost second commit leaves free pages, which the plain database lacks.
        random.pick(&WHOLE_FILE[..if self.auto_vacuum == 1 { 3 } else { 4 }]).to_owned()
    }

    fn write(&mut self, random: &mut Random) -> Step {
        self.stamp += 1;
        let bytes = random.pick(&[10, 1_500, 9_000]) + self.stamp;
        // Writes that run at about the same time want the same name.
        let kind = self.write.below(random, 24);
        self.name += u64::from(matches!(kind, 7..=12) && random.one_in(2));
        let name = self.name;
        Step::Run(match kind {
            0..=2 => return self.transfer(),
            // The node knows these texts, and skips the linearizable read for them.
            3 => "UPDATE checking SET cents = cents + 1".to_owned(),
            4 => "INSERT INTO name VALUES (0)".to_owned(),
            5 => "INSERT OR IGNORE INTO name VALUES (0) RETURNING (SELECT cents FROM checking)".to_owned(),
            6 => return Step::WriteBlob(self.stamp as u8),
            7..=12 => format!("INSERT {} INTO name VALUES ({name})", random.pick(&["", "", "OR FAIL", "OR ROLLBACK"])),
            13 => format!("INSERT OR IGNORE INTO name VALUES ({name})"),
            14 => format!("INSERT INTO note VALUES ({name})"),
            15 => format!("DELETE FROM name WHERE name <= {name}"),
            16 | 17 => "DELETE FROM savings WHERE cents IS NULL".to_owned(),
            18 => format!("INSERT INTO item (body) VALUES (zeroblob({bytes}))"),
            19 => format!("UPDATE item SET body = zeroblob({bytes}) WHERE id = (SELECT max(id) FROM item)"),
            20 => "DELETE FROM item WHERE id = (SELECT min(id) FROM item)".to_owned(),
            21 => return run(random.pick(&RARE_WRITES)),
            _ => {
                let sql = random.pick(&[
                    format!("INSERT INTO item (body) VALUES (zeroblob({bytes})) RETURNING id"),
                    format!("INSERT INTO name VALUES ({name}) RETURNING name"),
                ]);
                return if random.one_in(2) { Step::FirstRow(sql) } else { Step::Run(sql) };
            }
        })
    }
}

fn run(sql: &str) -> Step {
    Step::Run(sql.to_owned())
}

fn is_end(sql: &str) -> bool {
    ["COMMIT", "ROLLBACK", "RELEASE"].iter().any(|word| sql.starts_with(word))
}
