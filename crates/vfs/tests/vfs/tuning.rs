//! The settings and functions that save work.

use slimcluster_vfs::direct::schema_may_have_changed;

use super::*;

#[tokio::test]
async fn a_stable_plan_does_not_depend_on_a_parameter() {
    for (is_stable, expected) in [(false, "SEARCH"), (true, "SCAN")] {
        let copies = copies_with(1, Options::default().stable_query_plans(is_stable), |_, node| node).await;
        let db = connect(&copies[0]);
        run(&db, "CREATE TABLE t (a TEXT COLLATE NOCASE, b); CREATE INDEX by_a ON t (a)");
        let explain = "EXPLAIN QUERY PLAN SELECT b FROM t WHERE a LIKE ?";
        let plan: String = db.query_row(explain, ["ab%"], |row| row.get(3)).unwrap();
        assert!(plan.starts_with(expected), "{plan}");
    }
}

/// The answer concerns all databases of the process, so other tests must not run in it.
#[tokio::test]
async fn only_a_new_schema_makes_a_pool_check_its_connections() {
    if slimcluster_harness::ran_in_own_process() {
        return;
    }
    let copies = copies(2).await;
    let (pooled, remote) = (connect(&copies[0]), connect(&copies[1]));
    run(&remote, &fill(1));
    let catch_up = || count(&connect(&copies[0]));
    catch_up();
    run(&pooled, "PRAGMA slimcluster_same_schema");
    let opened = Instant::now();
    count(&pooled);

    run(&remote, &fill(100));
    assert_eq!(catch_up(), 101);
    assert!(!schema_may_have_changed(opened.elapsed() / 2));

    // The first connection of another pool, on another node's copy.
    run(&connect(&copies[1]), "PRAGMA slimcluster_same_schema");
    assert!(!schema_may_have_changed(opened.elapsed()));

    run(&remote, "ALTER TABLE t ADD b");
    catch_up();
    assert!(schema_may_have_changed(opened.elapsed()));
    assert_eq!(cause(pooled.execute_batch("PRAGMA slimcluster_same_schema")), Some(Cause::Interrupted));
}
