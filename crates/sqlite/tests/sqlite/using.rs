//! Statements, queries, commands and events.

use std::collections::BTreeMap;
use std::sync::{Condvar, Mutex};

use serde::{Deserialize, Serialize};
use slimcluster::StateEvent;
use slimcluster_sqlite::{Command, Error, SqlError, SqlErrorKind, Statement, Transaction, Value};

use super::*;

#[derive(Serialize, Deserialize)]
struct Withdraw(i64);

#[derive(Debug, PartialEq, Serialize)]
struct Withdrawn(i64);

impl StateEvent for Withdrawn {}

impl Command for Withdraw {
    const NAME: &'static str = "withdraw";
    type Reply = i64;

    fn apply(self, tx: &mut Transaction<'_>) -> Result<i64, SqlError> {
        tx.emit(Withdrawn(self.0));
        let left = tx.query_one("UPDATE accounts SET cents = cents - ? RETURNING cents", [self.0])?;
        if left == 13 { Err(SqlError::refusal("unlucky")) } else { Ok(left) }
    }
}

pub fn kind(error: Error) -> SqlErrorKind {
    if let Error::Sql(error) = error { error.kind } else { panic!("{error}") }
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_on_one_node_are_read_on_another() {
    #[derive(Debug, PartialEq, Deserialize)]
    struct Account {
        name: Option<String>,
        cents: u32,
        rich: bool,
        tags: Vec<String>,
    }

    let cluster = cluster_of(3, builder).await;
    let (one, other) = (&cluster[0], &cluster[1]);
    let insert = "INSERT INTO accounts (name, cents) VALUES (?, ?) RETURNING id";
    let inserted = one.execute(insert, ("Ann'); --", 5)).await.unwrap();
    assert_eq!((inserted.changes, inserted.last_insert_rowid, inserted.returned.one()), (1, 1, Ok(1)));
    assert_eq!(one.local().query_one::<i64>("SELECT count(*) FROM accounts", ()).await, Ok(1));

    let both = [Statement::new(insert, ("Bo", 1)).unwrap(), Statement::new(insert, ("Bo", 2)).unwrap()];
    let error = other.transaction(both).await.unwrap_err();
    assert_eq!(error.to_string(), "statement 2: UNIQUE constraint failed: accounts.name");
    let all = r#"SELECT *, cents > 1 AS rich, '["a"]' AS tags FROM accounts"#;
    let ann = Account { name: Some("Ann'); --".to_owned()), cents: 5, rich: true, tags: vec!["a".to_owned()] };
    assert_eq!(other.query::<Account>(all, ()).await.unwrap(), [ann]);
    assert_eq!(other.query_one::<Vec<u8>>("SELECT ?", [&b"ab"[..]]).await.unwrap(), b"ab");
    let map = other.query_one::<BTreeMap<String, Value>>("SELECT NULL AS a", ()).await.unwrap();
    assert_eq!(map, [("a".to_owned(), Value::Null)].into());
    assert_eq!(other.query_one("SELECT $2, $1", (1, 2)).await, Ok((2, 1)));
    assert_eq!(other.query_one("SELECT $1, $0", (1, 2)).await, Ok((2, 1)));
    assert_eq!(kind(other.query::<()>("SELECT $2, ?", (1, 2)).await.unwrap_err()), SqlErrorKind::Invalid);
    assert_eq!(kind(other.query::<()>(r#"SELECT "nmae" FROM accounts"#, ()).await.unwrap_err()), SqlErrorKind::Invalid);
    assert_eq!(other.query_optional::<i64>("SELECT 1 WHERE 0", ()).await, Ok(None));

    assert_eq!(kind(other.query::<i64>("SELECT name FROM accounts", ()).await.unwrap_err()), SqlErrorKind::Mismatch);
    assert_eq!(kind(other.query::<()>("DELETE FROM accounts", ()).await.unwrap_err()), SqlErrorKind::NotAllowed);
    assert_eq!(kind(other.query::<()>("SELECT ?", [u64::MAX]).await.unwrap_err()), SqlErrorKind::Invalid);
    let endless = "WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM c) SELECT n FROM c";
    assert_eq!(kind(other.query::<i64>(endless, ()).await.unwrap_err()), SqlErrorKind::Limit);
    let mut stream = other.stream::<i64>(endless, ()).await.unwrap();
    for expected in 1..50_000 {
        assert_eq!(stream.next().await, Ok(Some(expected)));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_command_that_succeeds_has_changes_and_events() {
    let cluster = cluster_of(3, || builder().command::<Withdraw>()).await;
    let (one, other) = (&cluster[0], &cluster[2]);
    one.execute("INSERT INTO accounts (cents) VALUES (20)", ()).await.unwrap();
    assert_eq!(one.submit(Withdraw(1)).await, Ok(19));
    let (before, mut events) =
        other.query_and_subscribe::<i64, Withdrawn>("SELECT cents FROM accounts", ()).await.unwrap();
    assert_eq!(before, [19]);
    let withdraw = async {
        assert_eq!(kind(one.submit(Withdraw(6)).await.unwrap_err()), SqlErrorKind::Refusal);
        assert_eq!(kind(one.submit(Withdraw(50)).await.unwrap_err()), SqlErrorKind::Constraint);
        assert_eq!(one.submit(Withdraw(19)).await, Ok(0));
    };
    let (emptied, ()) = tokio::join!(other.wait_for::<i64>("SELECT id FROM accounts WHERE cents = 0", ()), withdraw);
    assert_eq!(emptied, Ok(1));
    assert_eq!(*events.next().await.unwrap(), Withdrawn(19));
}

/// Hangs until the test lets it end.
#[derive(Serialize, Deserialize)]
struct Slow;

static MAY_END: (Mutex<bool>, Condvar) = (Mutex::new(false), Condvar::new());

impl Command for Slow {
    const NAME: &'static str = "slow";
    type Reply = u8;

    fn apply(self, _: &mut Transaction<'_>) -> Result<u8, SqlError> {
        drop(MAY_END.1.wait_while(MAY_END.0.lock().unwrap(), |may_end| !*may_end));
        Ok(7)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_sql_harms_only_sql() {
    let cluster = cluster_of(3, || builder().command::<Slow>()).await;
    for db in cluster.iter() {
        db.migrated().await.unwrap();
        db.local().query::<i64>("SELECT 1", ()).await.unwrap();
    }
    let (guard, term) = (cluster.node(1).lock("held").acquire().await.unwrap(), cluster.node(0).status().term);
    // This takes longer than a lock lasts without a renewal.
    assert!(cluster[0].submit(Slow).await.is_err_and(|error| kind(error) == SqlErrorKind::Limit));
    cluster[0].execute("DELETE FROM accounts", ()).await.unwrap();
    assert!(guard.is_held());
    cluster.node(2).lock("other").acquire().await.unwrap();
    assert_eq!(cluster[2].local().query_one::<i64>("SELECT count(*) FROM accounts", ()).await, Ok(0));
    assert!(cluster.nodes().all(|node| node.status().term == term && node.why_not_ready().is_none()));
    *MAY_END.0.lock().unwrap() = true;
    MAY_END.1.notify_all();
    assert_eq!(cluster[0].within(HANG).submit(Slow).await, Ok(7));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_migration_waits_for_the_last_node_and_a_command_does_not() {
    static IS_NEW: Mutex<bool> = Mutex::new(false);
    let build = || match *IS_NEW.lock().unwrap() {
        true => builder().migration(2, "ALTER TABLE accounts ADD note").command::<Withdraw>(),
        false => builder(),
    };
    let mut cluster = cluster_of(3, build).await;
    cluster[0].execute("INSERT INTO accounts (cents) VALUES (20)", ()).await.unwrap();
    *IS_NEW.lock().unwrap() = true;
    for node in 0..3 {
        if node > 0 {
            let error = cluster[0].query::<()>("SELECT note FROM accounts", ()).await.unwrap_err().to_string();
            assert!(error.contains("a migration waits until all nodes"), "{error}");
            assert_eq!(cluster[0].submit(Withdraw(1)).await, Ok(20));
            assert!(!cluster.node(0).status().problems.iter().any(|problem| problem.kind.stops_writes()));
        }
        cluster.restart(node).await.unwrap();
        cluster.ready().await.unwrap();
        cluster[node].within(HANG).execute("UPDATE accounts SET cents = cents + 1", ()).await.unwrap();
    }
    cluster[0].migrated().await.unwrap();
    assert_eq!(cluster[0].submit(Withdraw(1)).await, Ok(20));
    assert_eq!(cluster[1].query_one::<i64>("SELECT count(*) FROM _slimcluster_migrations", ()).await, Ok(2));
}
