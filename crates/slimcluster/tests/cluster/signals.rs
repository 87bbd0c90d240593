//! SIGTERM stops the node cleanly. The signal goes to the whole process, so each test has its own.

use std::os::unix::process::ExitStatusExt as _;
use std::process::Command;

use crate::common::within;
use slimcluster::MemoryNetwork;
use slimcluster::prelude::*;
use slimcluster_harness::ran_in_own_process;

#[tokio::test]
async fn sigterm_stops_the_node_in_order() {
    if ran_in_own_process() {
        return;
    }
    let network = MemoryNetwork::new();
    let builder = |port| {
        Cluster::builder("test")
            .node_name(format!("n{port}"))
            .transport(network.port(port))
            .seeds(["127.0.0.1:1"])
            .membership(Swim::local())
    };
    // The first node to start installs the signal handlers.
    let stopped = builder(1).start().await.unwrap();
    let other = builder(2).handle_signals(false).start().await.unwrap();
    crate::common::alive(&other, 2).await;
    let mut events = other.events();
    let status = Command::new("kill").arg(std::process::id().to_string()).status().unwrap();
    assert!(status.success());
    within("the end", stopped.stopped()).await;
    // The stopped node has announced that it will be back.
    let restarting = |kind| match kind {
        EventKind::StatusChanged(member) if member.restarting => Some(member.name),
        _ => None,
    };
    assert_eq!(crate::common::event(&mut events, "a farewell", restarting).await, "n1");
    assert!(!other.is_stopped(), "a node that was told not to care goes on");
}

#[tokio::test]
async fn a_second_signal_ends_the_wait_for_running_jobs() {
    if ran_in_own_process() {
        return;
    }
    let node = Cluster::builder("test").node_name("n").transport(MemoryNetwork::new().port(1));
    let cluster = node.job_grace_period(std::time::Duration::MAX).start().await.unwrap();
    let kill = || assert!(Command::new("kill").arg(std::process::id().to_string()).status().unwrap().success());
    let worker = cluster.defer_shutdown();
    let has_begun = tokio::spawn(cluster.stopping());
    kill();
    within("the request", worker.requested()).await;
    tokio::task::yield_now().await;
    assert!(!has_begun.is_finished());
    kill();
    within("the end", cluster.stopped()).await;
}

/// The test runs itself in another process, which gets the signal.
#[tokio::test]
async fn a_signal_ends_the_process_again_after_the_node_has_stopped() {
    let Ok(signal) = std::env::var("SIGNAL_AFTER_THE_STOP") else {
        let mut again = Command::new(std::env::current_exe().unwrap());
        let ended = again
            .args(["ends_the_process_again", "--nocapture"])
            .env("SIGNAL_AFTER_THE_STOP", "-TERM")
            .output()
            .unwrap();
        assert!(String::from_utf8_lossy(&ended.stdout).contains("the node has stopped"), "{ended:?}");
        return assert_eq!(ended.status.signal(), Some(15), "{ended:?}");
    };
    let network = MemoryNetwork::new();
    let start = |port| Cluster::builder("test").node_name("n").transport(network.port(port)).start();
    let kill = || {
        assert!(Command::new("kill").args([signal.clone(), std::process::id().to_string()]).status().unwrap().success())
    };
    start(1).await.unwrap().shutdown().await;
    let second = start(2).await.unwrap();
    kill();
    within("the end of the node", second.stopped()).await;
    println!("the node has stopped");
    kill();
    within("the end of the process", std::future::pending::<()>()).await;
}
