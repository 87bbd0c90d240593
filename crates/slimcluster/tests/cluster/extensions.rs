//! Extensions, their variables and their problems.

use std::io;
use std::sync::{Arc, Mutex};

use slimcluster::discovery::BoxFuture;
use slimcluster::{Cluster, ClusterBuilder, Error, Extension, MemoryNetwork, Problem, ProblemKind, Result, StartError};

use super::common::{status, within};

/// Records its steps. Its name decides what it does.
#[derive(Clone, Default)]
struct Probe {
    name: &'static str,
    steps: Arc<Mutex<Vec<String>>>,
    node: Arc<Mutex<Option<Cluster>>>,
}

impl Extension for Probe {
    fn variables(&self) -> &[&'static str] {
        std::slice::from_ref(&self.name)
    }

    fn start_node(&self, node: ClusterBuilder) -> BoxFuture<'_, Result<Cluster>> {
        self.steps.lock().unwrap().push(format!("start {}", self.name));
        Box::pin(async {
            if self.name == "twice" {
                node.clone().start().await?.shutdown().await;
            }
            Ok(node.start().await?)
        })
    }

    fn attach(&self, cluster: Cluster) -> BoxFuture<'_, Result<()>> {
        self.steps.lock().unwrap().push(format!("attach {}", self.name));
        *self.node.lock().unwrap() = Some(cluster);
        Box::pin(async { if self.name == "fails" { Err(io::Error::other("no").into()) } else { Ok(()) } })
    }
}

fn node(more: &[(&str, &str)]) -> ClusterBuilder {
    let all = [more, &[("CLUSTER", "c"), ("NAME", "n1"), ("NODES", "1"), ("EPHEMERAL", "yes")]].concat();
    let value = |name: &str| all.iter().find(|(short, _)| name == format!("SLIMCLUSTER_{short}"));
    let node = Cluster::from_variables(|name| value(name).map(|(_, value)| (*value).to_owned())).unwrap();
    node.transport(MemoryNetwork::new().port(1)).handle_signals(false)
}

#[tokio::test]
async fn extensions_start_in_order_attach_once_and_do_not_keep_the_node() {
    let probe = Probe { name: "plain", ..Probe::default() };
    let cluster = node(&[]).with(Probe { name: "twice", ..probe.clone() }).with(probe.clone()).start().await.unwrap();
    let expected = ["start twice", "start plain", "start plain", "attach twice", "attach plain"];
    assert_eq!(*probe.steps.lock().unwrap(), expected);
    let seen = probe.node.lock().unwrap().take().unwrap();
    assert_eq!(seen.node_id(), cluster.node_id());
    drop(cluster);
    within("the stop", seen.stopped()).await;
}

#[tokio::test]
async fn a_failed_start_keeps_its_error_and_leaves_nothing_running() {
    let probe = Probe { name: "fails", ..Probe::default() };
    let error = node(&[]).with(probe.clone()).start().await.unwrap_err();
    assert!(matches!(error, StartError::Extension(error) if matches!(*error, Error::Io(_))));
    assert!(probe.node.lock().unwrap().take().unwrap().is_stopped());
    let error = node(&[("SEEDS", "n2")]).with(probe).start().await.unwrap_err();
    assert!(matches!(error, StartError::Option { option: "SLIMCLUSTER_SEEDS", .. }), "{error}");
}

#[tokio::test]
async fn a_target_for_backups_stops_the_start_unless_an_extension_claims_it() {
    let without_place = node(&[("BACKUP_KEY", "1")]).start().await.unwrap();
    assert!(without_place.status().problems.iter().any(|problem| problem.kind == ProblemKind::NoBackups));
    for (place, name, is_refused) in [("/b", "other", true), ("/b", "SLIMCLUSTER_BACKUP", false), (" ", "other", false)]
    {
        let started = node(&[("BACKUP", place)]).with(Probe { name, ..Probe::default() }).start().await;
        assert_eq!(started.is_err_and(|it| it.to_string().contains("slimcluster_backup::start")), is_refused);
    }
}

#[tokio::test]
async fn problems_of_one_custom_kind_end_separately_and_their_metric_falls_to_zero() {
    let cluster = node(&[]).start().await.unwrap();
    let mut shown = Vec::from(["a", "b"].map(|text| cluster.show_problem(Problem::custom("own\"", text, "Act"))));
    for (texts, value) in [(&["a. Act", "b. Act"][..], 1), (&["a. Act"], 1), (&[], 0)] {
        status(&cluster, "the problems", |it| it.problems.iter().map(Problem::to_string).eq(texts.iter().copied()))
            .await;
        assert!(cluster.metrics().to_string().contains(&format!(r#"slimcluster_problem{{kind="own\""}} {value}"#)));
        shown.pop();
    }
}
