//! The JSON of `GET /cluster`: everything that this node knows about itself and its cluster. The CLI and the dashboard
//! read it. Each `*View` type is one JSON object, copied from the node's status.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::metrics::Table;
use crate::services::tasks::Progress;
use crate::status::state_name;
use crate::{Cluster, MachineVersions, Member, NodeVersion, Problem, Role};

/// The JSON of `GET /cluster`. Tools read it, so the names must not change.
#[derive(Serialize)]
pub(super) struct ClusterView {
    cluster_id: String,
    /// The version of this crate.
    version: &'static str,
    /// The name of the application's build.
    build: Option<String>,
    machines: Vec<MachineView>,
    node: NodeView,
    role: &'static str,
    term: u64,
    leader: Option<String>,
    /// The seconds since the election of the leader.
    leader_seconds: Option<u64>,
    /// The last log index that this node knows as committed, and the last one that it has applied.
    commit: u64,
    applied: u64,
    /// Why this node is waiting or has stopped. `None` if it works.
    waiting: Option<String>,
    problems: Vec<ProblemView>,
    /// How many more voters may fail, if a leader has said it.
    tolerates: Option<usize>,
    /// The zones whose loss would stop the cluster, if a leader has said it and voters have zones.
    #[serde(skip_serializing_if = "Option::is_none")]
    critical_zones: Option<Vec<String>>,
    /// A sentence about corruption that this node has found in its data.
    #[serde(skip_serializing_if = "Option::is_none")]
    damage: Option<String>,
    /// An operator has drained this node.
    drained: bool,
    tasks: Vec<TaskView>,
    voters: Vec<String>,
    learners: Vec<String>,
    /// A node that has lost its data has the name of a voter, but not its id.
    voter_ids: Vec<String>,
    autopilot: AutopilotView,
    log: LogView,
    snapshot: Option<SnapshotView>,
    receiving: Option<ReceivingView>,
    /// The names of the cluster keys: the one that encrypts, all that are accepted, and those that peers have used in
    /// the last minute.
    key: Option<String>,
    keys_accepted: Vec<String>,
    keys_heard: Vec<String>,
    members: Vec<MemberView>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    tables: Vec<TableView>,
}

/// The objects of one extension, such as its queues or databases, each as a named row of numbers.
#[derive(Serialize)]
struct TableView {
    name: &'static str,
    title: &'static str,
    columns: Vec<&'static str>,
    rows: Vec<RowView>,
}

#[derive(Serialize)]
struct RowView {
    name: String,
    values: Vec<u64>,
}

#[derive(Serialize)]
struct ProblemView {
    kind: &'static str,
    text: String,
    remedy: &'static str,
    stops_writes: bool,
}

/// The versions of one state machine: the one that the cluster uses (`in_force`), and the one in each node's build.
#[derive(Serialize)]
struct MachineView {
    name: String,
    in_force: u32,
    /// The lowest version that can still read the data.
    lowest_usable: u32,
    /// Whether a downgrade to an earlier version is possible.
    can_go_back: bool,
    /// The same in one sentence.
    text: String,
    nodes: Vec<NodeVersionView>,
}

#[derive(Serialize)]
struct NodeVersionView {
    id: String,
    name: String,
    version: Option<u32>,
}

#[derive(Serialize)]
struct TaskView {
    name: String,
    /// `waits` for its turn on this node, `runs`, `failed` and begins again soon, or `done`.
    state: &'static str,
    failures: u64,
    last_error: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    schedule: Option<ScheduleView>,
}

#[derive(Serialize)]
struct ScheduleView {
    cron: String,
    /// Due times in the zone of the schedule, as RFC 3339.
    last_run: Option<String>,
    next_run: Option<String>,
    /// How far the date of this node went back since the last run.
    set_back_seconds: Option<u64>,
    late: Option<LateView>,
}

/// How long a due time has waited for its run, and why, as far as this node can tell.
#[derive(Serialize)]
struct LateView {
    seconds: u64,
    reason: String,
}

/// The leader's automatic choice of the voters.
#[derive(Serialize)]
struct AutopilotView {
    /// How many voters the leader keeps. 0: it leaves them alone.
    target: usize,
    /// The names that an operator has chosen as voters.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    chosen: Vec<String>,
    /// The leader's next change of the voters, or the reason why it waits. Only the leader knows that.
    next: Option<String>,
}

#[derive(Serialize)]
struct LogView {
    first: u64,
    last: u64,
    bytes: u64,
}

#[derive(Serialize)]
struct SnapshotView {
    index: u64,
    bytes: u64,
}

/// The progress of a snapshot that this node is receiving: `bytes` of `of` bytes.
#[derive(Serialize)]
struct ReceivingView {
    index: u64,
    bytes: u64,
    of: u64,
}

#[derive(Serialize)]
struct NodeView {
    id: String,
    name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    zone: Option<String>,
}

#[derive(Serialize)]
pub(super) struct MemberView {
    id: String,
    name: String,
    address: String,
    http: Option<String>,
    /// The address of the member's separate port for operators, if it has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    ops: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    build: Option<String>,
    state: &'static str,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    tags: BTreeMap<String, String>,
}

impl ClusterView {
    pub(super) fn of(cluster: &Cluster) -> Self {
        let status = cluster.status();
        let view = cluster.shared().view();
        ClusterView {
            cluster_id: cluster.cluster_id().to_owned(),
            version: env!("CARGO_PKG_VERSION"),
            build: status.build.clone(),
            machines: status.machines.iter().map(MachineView::of).collect(),
            node: NodeView {
                id: cluster.node_id().to_string(),
                name: cluster.node_name().to_owned(),
                zone: cluster.shared().settings().zone.clone(),
            },
            role: match status.role {
                Role::Leader => "leader",
                Role::Follower => "follower",
                Role::Candidate => "candidate",
                Role::Learner => "learner",
                Role::None => "none",
            },
            term: status.term.0,
            commit: status.commit_index.0,
            applied: status.applied_index.0,
            waiting: status.waiting().map(str::to_owned),
            problems: status.problems.into_iter().map(ProblemView::of).collect(),
            tolerates: status.tolerates,
            critical_zones: status.critical_zones,
            drained: cluster.shared().is_drained(),
            tasks: cluster.all_tasks().map(|(name, progress)| TaskView::of(cluster, &name, progress)).collect(),
            leader_seconds: status.leader.as_ref().map(|leader| leader.since.elapsed().unwrap_or_default().as_secs()),
            leader: status.leader.map(|leader| leader.name),
            voters: status.voters,
            voter_ids: view.configuration.voters().map(|id| id.to_string()).collect(),
            learners: status.learners,
            damage: status.damage,
            autopilot: AutopilotView {
                target: status.voters_wanted,
                chosen: view.configuration.chosen_voters().to_vec(),
                next: status.next_change,
            },
            log: LogView { first: status.log.first.0, last: status.log.last.0, bytes: status.log.bytes },
            snapshot: status.snapshot.map(|kept| SnapshotView { index: kept.index.0, bytes: kept.bytes }),
            receiving: status.receiving.map(|one| ReceivingView { index: one.index.0, bytes: one.bytes, of: one.of }),
            key: status.key,
            keys_accepted: status.keys_accepted,
            keys_heard: status.keys_heard,
            members: members(cluster),
            tables: cluster.tables().map(|(table, rows)| TableView::of(&table, rows)).collect(),
        }
    }
}

/// The members, without departed ones that a new node of the same name has replaced.
fn members(cluster: &Cluster) -> Vec<MemberView> {
    let view = cluster.shared().view();
    let is_replaced = |member: &Member| {
        // A node that announced a restart may have come back with a new id. A voter or learner is always listed,
        // because it still counts for Raft.
        let is_gone = (!member.is_present() || member.restarting) && !view.configuration.contains(member.id);
        is_gone
            && view.members.iter().any(|other| other.id != member.id && other.name == member.name && other.is_present())
    };
    view.members.iter().filter(|member| !is_replaced(member)).map(MemberView::of).collect()
}

impl TableView {
    fn of(table: &Table, rows: BTreeMap<String, Vec<u64>>) -> Self {
        let columns = table.columns.iter().map(|column| column.name).collect();
        let rows = rows.into_iter().map(|(name, values)| RowView { name, values }).collect();
        TableView { name: table.name, title: table.title, columns, rows }
    }
}

impl ProblemView {
    fn of(problem: Problem) -> Self {
        let stops_writes = problem.kind.stops_writes();
        ProblemView { kind: problem.name(), remedy: problem.remedy(), text: problem.text, stops_writes }
    }
}

impl MachineView {
    fn of(machine: &MachineVersions) -> Self {
        let MachineVersions { in_force, lowest_usable, can_go_back, .. } = *machine;
        let node = |NodeVersion { id, name, version }: &NodeVersion| NodeVersionView {
            id: id.to_string(),
            name: name.clone(),
            version: *version,
        };
        let name = machine.name.clone();
        let nodes = machine.nodes.iter().map(node).collect();
        MachineView { name, in_force, lowest_usable, can_go_back, text: machine.to_string(), nodes }
    }
}

impl TaskView {
    fn of(cluster: &Cluster, name: &str, progress: Progress) -> Self {
        let late = cluster.lateness(name, &progress);
        let late = late.map(|late| LateView { seconds: late.overdue.as_secs(), reason: late.reason });
        let Progress { stage, failures, last_error, times, set_back, .. } = progress;
        // Only a schedule has due times (`times`). `runs_of` reads its last and next run from the key-value store.
        let schedule = times.map(|times| {
            let [last_run, next_run] = cluster.runs_of(name, &times).map(|run| times.show(run?));
            let set_back_seconds = set_back.map(|time| time.as_secs());
            ScheduleView { cron: times.expression().to_owned(), last_run, next_run, set_back_seconds, late }
        });
        TaskView { name: name.to_owned(), state: stage.name(), failures, last_error, schedule }
    }
}

impl MemberView {
    pub(super) fn of(member: &Member) -> Self {
        MemberView {
            id: member.id.to_string(),
            name: member.name.clone(),
            address: member.address.to_string(),
            http: member.http.clone(),
            ops: member.ops.clone(),
            build: member.build.clone(),
            state: state_name(member.state),
            tags: member.tags.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    /// Other tests have healthy nodes, which never show these fields.
    #[test]
    fn the_rare_fields_keep_their_names() {
        let mut view = ClusterView::of(&Cluster::new(Arc::new(crate::driver::shared()), Arc::default()));
        view.damage = Some("a snapshot".to_owned());
        view.receiving = Some(ReceivingView { index: 1, bytes: 2, of: 3 });
        let tags = BTreeMap::from([("zone".to_owned(), "a".to_owned())]);
        let [id, name, address] = [const { String::new() }; 3];
        let [ops, build] = ["n1:9090", "1.2"].map(|text| Some(text.to_owned()));
        view.members = vec![MemberView { id, name, address, http: None, ops, build, state: "alive", tags }];
        let json = serde_json::json!(view);
        assert_eq!(json["damage"], "a snapshot");
        assert_eq!(["index", "bytes", "of"].map(|field| &json["receiving"][field]), [1, 2, 3]);
        assert_eq!(json["members"][0]["tags"]["zone"], "a");
        assert_eq!(["ops", "build"].map(|field| &json["members"][0][field]), ["n1:9090", "1.2"]);
    }
}
