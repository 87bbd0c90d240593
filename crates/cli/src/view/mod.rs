//! Fetches the nodes' responses to `GET /cluster`, and judges the cluster's health from them. `status`, `members` and
//! `tasks` format them for the terminal.
//!
//! A *view* is the response of one node. Some facts are known only to the node that they concern, so most functions
//! also take `all`: the views of all nodes that responded.

mod members;
mod status;
mod tasks;

use serde::{Deserialize, Serialize};

use crate::deployment::MachineView;
use crate::node::{Failure, Node, encode};
use crate::tables::Tables;
use crate::top;
pub use tasks::{outlook_of_run, tasks, tasks_as_json};

/// The answer to `GET /cluster`. Fields that a later version adds are ignored.
#[derive(Debug, Deserialize)]
pub struct ClusterView {
    cluster_id: String,
    node: NodeView,
    /// The release of the library.
    version: Option<String>,
    role: String,
    term: u64,
    leader: Option<String>,
    #[serde(default)]
    leader_seconds: Option<u64>,
    pub commit: u64,
    applied: u64,
    /// Why the node is waiting or has stopped. `None` if it works.
    waiting: Option<String>,
    #[serde(default)]
    problems: Vec<ProblemView>,
    /// How many more voters may fail, according to the leader.
    tolerates: Option<usize>,
    /// The availability zones whose loss would cost the majority.
    critical_zones: Option<Vec<String>>,
    /// A sentence about corruption that the node has found in its data.
    damage: Option<String>,
    #[serde(default)]
    drained: bool,
    #[serde(default)]
    tasks: Vec<TaskView>,
    #[serde(default)]
    machines: Vec<MachineView>,
    #[serde(default)]
    voters: Vec<String>,
    #[serde(default)]
    voter_ids: Vec<String>,
    #[serde(default)]
    learners: Vec<String>,
    #[serde(default)]
    autopilot: AutopilotView,
    #[serde(default)]
    log: SizeView,
    snapshot: Option<SizeView>,
    receiving: Option<ReceivingView>,
    /// The names of the cluster keys: the one that encrypts, all that are accepted, and those that peers have used
    /// lately.
    key: Option<String>,
    #[serde(default)]
    keys_accepted: Vec<String>,
    #[serde(default)]
    keys_heard: Vec<String>,
    #[serde(default)]
    members: Vec<MemberView>,
    /// The objects of extensions, such as databases and backup targets.
    #[serde(default)]
    pub tables: Tables,
}

/// The result of `status`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Health {
    Good,
    /// The asked node takes writes, but some node reports a problem.
    AtRisk,
    /// The asked node takes no writes.
    Failing,
}

#[derive(Debug, Deserialize)]
struct ProblemView {
    kind: String,
    text: String,
    remedy: String,
    stops_writes: bool,
}

#[derive(Debug, Default, Deserialize)]
struct SizeView {
    bytes: u64,
}

/// The progress of a snapshot that the node is receiving: `bytes` of `of` bytes.
#[derive(Debug, Deserialize)]
struct ReceivingView {
    bytes: u64,
    of: u64,
}

#[derive(Debug, Deserialize)]
struct TaskView {
    name: String,
    state: String,
    failures: u64,
    last_error: Option<String>,
    schedule: Option<ScheduleView>,
}

#[derive(Debug, Deserialize, Serialize)]
struct ScheduleView {
    cron: String,
    last_run: Option<String>,
    next_run: Option<String>,
    /// How far the node's clock has jumped backwards since the last run.
    set_back_seconds: Option<u64>,
    late: Option<LateView>,
}

/// How long a due time has waited for its run, and why, as far as the node can tell.
#[derive(Debug, Deserialize, Serialize)]
struct LateView {
    seconds: u64,
    reason: String,
}

/// The leader's automatic choice of the voters.
#[derive(Debug, Default, Deserialize)]
struct AutopilotView {
    /// How many voters the leader keeps. With 0, it does not change them.
    target: usize,
    /// The voters that an operator has chosen.
    #[serde(default)]
    chosen: Vec<String>,
    /// The leader's next change of the voters, as a sentence.
    next: Option<String>,
}

#[derive(Debug, Deserialize)]
struct NodeView {
    id: String,
    name: String,
    zone: Option<String>,
}

#[derive(Debug, Deserialize)]
struct MemberView {
    id: String,
    name: String,
    address: String,
    http: Option<String>,
    /// The address of the member's separate port for operators, if it has one.
    ops: Option<String>,
    build: Option<String>,
    state: String,
}

impl ClusterView {
    pub fn fetch(node: &Node) -> Result<ClusterView, Failure> {
        node.get("/cluster")
    }

    /// The term and the name of this node, if it leads.
    pub fn leads(&self) -> Option<(u64, &str)> {
        (self.role == "leader").then_some((self.term, &self.node.name))
    }

    /// Fetches the views of the other members through `node`, which has given this one. Returns this view first, and
    /// then those that arrived.
    pub fn fetch_others(self, node: &Node) -> Vec<ClusterView> {
        self.with_views(node, "/cluster/nodes")
    }

    /// Like [`ClusterView::fetch_others`], but asks only the leader, so that a silent follower causes no wait.
    pub fn fetch_leader(self, node: &Node) -> Vec<Self> {
        let Some(leader) = &self.leader else { return vec![self] };
        let path = format!("/cluster/nodes?name={}", encode(leader));
        self.with_views(node, &path)
    }

    fn with_views(self, node: &Node, path: &str) -> Vec<Self> {
        // Release 0.1.8 has the views only in the stream of its dashboard.
        let mut views: Vec<Self> = node.get(path).ok().or_else(|| top::current_views(node)).unwrap_or_default();
        views.retain(|view| view.node.id != self.node.id);
        views.insert(0, self);
        views
    }

    fn votes(&self, member: &MemberView) -> bool {
        self.voter_ids.contains(&member.id)
    }

    /// The other members that should answer. One without an HTTP server may be built without the code for that.
    fn others(&self) -> impl Iterator<Item = &MemberView> {
        let has_server = |member: &MemberView| member.ops.is_some() || member.http.is_some();
        let serving = self.members.iter().filter(move |member| member.id != self.node.id && has_server(member));
        serving.filter(|member| matches!(&*member.state, "alive" | "suspect"))
    }

    /// The other members that should be among `all`, but are not.
    fn unresponsive(&self, all: &[ClusterView]) -> Vec<&MemberView> {
        self.others().filter(|member| all.iter().all(|view| view.node.id != member.id)).collect()
    }

    pub fn has_unresponsive_members(&self, all: &[ClusterView]) -> bool {
        !self.unresponsive(all).is_empty()
    }

    /// How many more voters may fail. `None` if there is no quorum.
    fn tolerated_failures(&self, all: &[ClusterView]) -> Option<usize> {
        // The votes may have moved while this node was down, so the voters that it knows prove nothing.
        self.leader.as_ref()?;
        if let Some(tolerated_failures) = self.tolerates {
            // While this node reports that there is no quorum, the leader's earlier number no longer holds.
            return self.problems.iter().all(|problem| problem.kind != "no_quorum").then_some(tolerated_failures);
        }
        // The leader has not said it, so count the living voters. A node that came back with an empty disk is a
        // learner, and must not count for its former self, which is still a voter.
        let is_alive = |name: &&String| {
            !self.learners.contains(name)
                && self.members.iter().any(|one| one.name == **name && one.state == "alive" && self.votes(one))
        };
        // Subtract the majority from the living voters. With fewer than that, there is no quorum.
        let tolerated_failures = self.voters.iter().filter(is_alive).count().checked_sub(self.voters.len() / 2 + 1)?;
        // Gossip needs seconds to notice a crash. Meanwhile, the operator must not stop the next voter.
        let unresponsive_voters =
            self.unresponsive(all).iter().filter(|member| member.state == "alive" && self.votes(member)).count();
        Some(tolerated_failures.saturating_sub(unresponsive_voters))
    }

    /// `all` has the views of all nodes that answer.
    pub fn health(&self, all: &[ClusterView]) -> Health {
        let has_problem = |view: &ClusterView| view.waiting.is_some() || !view.problems.is_empty();
        // With all of its n voters, a cluster tolerates (n - 1) / 2 failures.
        let lacks_a_voter =
            || self.voters.len() > 1 && self.tolerated_failures(all) != Some((self.voters.len() - 1) / 2);
        if self.waiting.is_some() || self.problems.iter().any(|problem| problem.stops_writes) {
            Health::Failing
        } else if has_problem(self) || all.iter().any(has_problem) || lacks_a_voter() {
            Health::AtRisk
        } else {
            Health::Good
        }
    }

    /// Each problem of this node with its remedy.
    fn problem_lines(&self) -> Vec<String> {
        let problems = self.problems.iter().map(|ProblemView { text, remedy, .. }| format!("{text}. {remedy}"));
        // A node without problems may still be waiting, for example for its peers. Show that reason instead.
        problems.chain(self.waiting.clone().filter(|_| self.problems.is_empty())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ANSWER: &str = r#"{"cluster_id": "counter", "node": {"id": "0a", "name": "n1"}, "role": "follower", "term": 7,
        "leader": "n2", "commit": 12, "applied": 11, "waiting": null, "feature": 1, "leader_seconds": 734, "voters": ["n1", "n2"],
        "voter_ids": ["0a", "0b"],
        "tasks": [{"name": "report", "state": "runs", "failures": 1, "last_error": "no disk"}],
        "log": {"first": 5, "last": 12, "bytes": 4718592}, "snapshot": null, "receiving": null, "members": [
        {"id": "0a", "name": "n1", "address": "127.0.0.1:60001", "http": "127.0.0.1:8081", "state": "alive"},
        {"id": "0b", "name": "n2", "address": "127.0.0.1:60002", "http": null, "state": "suspect"}]}"#;

    #[test]
    fn a_new_node_with_the_name_of_a_voter_does_not_count() {
        let view = serde_json::from_str(&ANSWER.replace("suspect", "alive")).expect("an answer");
        let view = ClusterView { voter_ids: vec!["0a".to_owned(), "0c".to_owned()], ..view };
        assert!(view.status(&[]).contains("no quorum"));
        assert_eq!(view.members(&[]).matches("yes").count(), 1);
    }

    #[test]
    fn a_cluster_in_one_line() {
        let view: ClusterView = serde_json::from_str(ANSWER).expect("an answer");
        let expected = "counter · 1/2 alive · leader n2 (term 7, 12m) · no quorum · commit 12 · max lag 1\n\
            seen by n1, follower, applied 11, log 4.5 MiB, snapshot none\n\
            tasks: 1 running\n\
            a voter is missing: `slimcluster members` shows which one. Start it, and stop no other\n";
        assert_eq!(view.status(std::slice::from_ref(&view)), expected);
        let healed = view.members.into_iter().map(|member| MemberView { state: "alive".to_owned(), ..member });
        let view = ClusterView { members: healed.collect(), ..view };
        assert!(view.status(&[]).contains(" · quorum OK · tolerates no failure · commit 12 · max lag 1\n"));
    }

    #[test]
    fn a_node_with_an_empty_disk_does_not_count_as_its_former_self() {
        let successor = r#""dead"}, {"id": "0c", "name": "n2", "address": "", "http": null, "state": "alive""#;
        let view: ClusterView = serde_json::from_str(&ANSWER.replace(r#""suspect""#, successor)).expect("an answer");
        assert!(ClusterView { learners: vec!["n2".to_owned()], ..view }.status(&[]).contains("no quorum"));
    }

    #[test]
    fn a_voter_that_does_not_answer_is_no_reserve() {
        let status = |http: &str| {
            let third =
                format!(r#""alive"}}, {{"id": "0c", "name": "n3", "address": "", "http": {http}, "state": "alive""#);
            let view: ClusterView = serde_json::from_str(&ANSWER.replace(r#""suspect""#, &third)).expect("an answer");
            let [voters, voter_ids] = [["n1", "n2", "n3"], ["0a", "0b", "0c"]].map(|it| it.map(str::to_owned).into());
            ClusterView { voters, voter_ids, ..view }.status(&[])
        };
        assert!(status("null").contains("tolerates 1 failure"));
        assert!(status(r#""127.0.0.1:8083""#).contains("quorum OK · tolerates no failure"));
    }

    #[test]
    fn the_leader_knows_best_what_the_cluster_tolerates() {
        let view = |tolerates: usize, problems: &str| -> ClusterView {
            let fields = format!(r#""tolerates": {tolerates}, "problems": [{problems}]"#);
            let answer = ANSWER.replace(r#""feature": 1"#, &fields).replace(r#"["n1", "n2"]"#, r#"["n1", "n2", "n3"]"#);
            serde_json::from_str(&answer).expect("an answer")
        };
        let problem = |kind: &str, stops: bool| {
            format!(r#"{{"kind": "{kind}", "text": "it hurts", "remedy": "Rest", "stops_writes": {stops}}}"#)
        };
        let (sound, weak) = (view(1, ""), view(0, &problem("voter_behind", false)));
        assert!(sound.status(&[]).contains("tolerates 1 failure") && sound.health(&[]) == Health::Good);
        assert!(weak.status(&[]).contains("tolerates no failure") && weak.status(&[]).ends_with("\nit hurts. Rest\n"));
        assert_eq!([weak.health(&[]), sound.health(&[weak])], [Health::AtRisk; 2]);
        let stuck = view(0, &problem("no_quorum", true));
        assert!(stuck.status(&[]).contains("no quorum") && stuck.health(&[]) == Health::Failing);
    }

    #[test]
    fn a_node_without_a_leader_claims_no_quorum() {
        let answer = ANSWER.replace("suspect", "alive").replace(r#""leader": "n2""#, r#""leader": null"#);
        let view: ClusterView = serde_json::from_str(&answer).expect("an answer");
        assert!(view.status(&[]).contains("2/2 alive · no leader (term 7) · no quorum ·"));
    }

    #[test]
    fn the_status_says_what_a_swap_waits_for() {
        let fields = r#""learners": ["n3"], "autopilot": {"target": 2, "next": "n3 waits"}"#;
        let view: ClusterView = serde_json::from_str(&ANSWER.replace(r#""feature": 1"#, fields)).expect("an answer");
        assert!(view.status(std::slice::from_ref(&view)).contains("\nnext: n3 waits\n"));
    }

    #[test]
    fn zones_and_the_choice_are_shown() {
        let view = |zones: &str| -> ClusterView {
            let fields = format!(r#""critical_zones": {zones}, "autopilot": {{"target": 2, "chosen": ["n1", "n3"]}}"#);
            let answer = ANSWER.replace(r#""feature": 1"#, &fields).replace(r#""n1"}"#, r#""n1", "zone": "a"}"#);
            serde_json::from_str(&answer).expect("an answer")
        };
        assert!(view("[]").status(&[]).contains("\nzones: survives the loss of any zone\n"));
        assert!(view(r#"["a", "b"]"#).status(&[]).contains("\nzones: does not survive the loss of zone a or b\n"));
        let without_zone = serde_json::from_str(ANSWER).expect("an answer");
        assert!(view(r#"["a"]"#).status(&[without_zone]).contains("of zone a; the voter n1 has no zone\n"));
        let expected = "voters: n1 in a, n2 (the leader keeps 2)\nlearners: none\nchosen: n1, n3\n";
        assert_eq!(view("null").voters(&[view("null")]), expected);
    }

    #[test]
    fn a_node_that_waits_says_for_what() {
        let answer = ANSWER.replace(r#""leader": "n2""#, r#""leader": null"#);
        let answer = answer.replace(r#""waiting": null"#, r#""waiting": "1 of 3: n3\u001b[2J""#);
        let view: ClusterView = serde_json::from_str(&answer).expect("an answer");
        assert!(view.status(&[]).contains("no leader (term 7)"));
        assert!(view.status(&[]).ends_with("\n1 of 3: n3\u{fffd}[2J\n"));
    }

    #[test]
    fn the_progress_of_a_snapshot() {
        let answer = ANSWER.replace(r#""snapshot": null"#, r#""snapshot": {"index": 9, "bytes": 1048576}"#);
        let answer =
            answer.replace(r#""receiving": null"#, r#""receiving": {"index": 90, "bytes": 524288, "of": 3145728}"#);
        let view: ClusterView = serde_json::from_str(&answer).expect("an answer");
        let status = view.status(&[]);
        assert!(status.contains(", snapshot 1.0 MiB\n"), "{status}");
        assert!(status.ends_with("\nreceiving a snapshot: 0.5 MiB of 3.0 MiB\n"), "{status}");
    }

    #[test]
    fn the_keys_while_one_takes_the_place_of_another() {
        let keys = r#""key": null, "keys_accepted": ["none", "8b0c21de"], "keys_heard": ["none"]"#;
        let answer = ANSWER.replace(r#""feature": 1"#, keys);
        let view: ClusterView = serde_json::from_str(&answer).expect("an answer");
        assert!(view.status(&[]).ends_with("\nkey: none, accepted: none, 8b0c21de, heard in the last minute: none\n"));
    }

    #[test]
    fn members_in_columns() {
        let view: ClusterView = serde_json::from_str(ANSWER).expect("an answer");
        let table = "\
NAME         STATE    VOTES  ADDRESS          HTTP            ID  BUILD  VERSIONS
n1           alive    yes    127.0.0.1:60001  127.0.0.1:8081  0a  -      -
n2 (leader)  suspect  yes    127.0.0.1:60002  -               0b  -      -
";
        assert_eq!(view.members(&[]), table);
        let drained = ClusterView { drained: true, ..serde_json::from_str(ANSWER).expect("an answer") };
        assert!(view.members(&[drained]).contains("\nn1           alive, drained  yes "));
    }

    #[test]
    fn each_node_says_its_own_release() {
        let all = [("0a", "0.1.9"), ("0b", "0.1.8")].map(|(id, version)| {
            let view = serde_json::from_str(&ANSWER.replacen("0a", id, 1)).expect("an answer");
            ClusterView { version: Some(version.to_owned()), ..view }
        });
        assert!(all[0].status(&all).contains("\nslimcluster: 0.1.8 on n2 · 0.1.9 on n1\n"));
        assert!(all[0].status(&all[..1]).contains("\nslimcluster: 0.1.9 on n1 · unknown on n2\n"));
    }

    #[test]
    fn a_deployment_shows_builds_and_versions() {
        let view = |lowest_usable: u32, text: &str| -> ClusterView {
            let machines = format!(
                r#""machines": [{{"name": "flags", "in_force": 1, "lowest_usable": {lowest_usable}, "text": "{text}",
                "nodes": [{{"id": "0a", "version": 2}}, {{"id": "0b", "version": 1}}]}}]"#
            );
            let answer = ANSWER.replace(r#""feature": 1"#, &machines);
            let answer = answer.replace(r#""state": "alive""#, r#""state": "alive", "build": "1.5\u001b""#);
            serde_json::from_str(&answer.replace(r#""http": null"#, r#""ops": "127.0.0.1:9092""#)).expect("an answer")
        };
        let own = view(1, "you can go back");
        let status = own.status(&[]);
        assert!(
            status.contains("\nbuilds: 1.5\u{fffd} on n1 · unnamed on n2\nmachine flags: you can go back\n"),
            "{status}"
        );
        assert!(own.status(&[view(2, "you cannot")]).contains("\nmachine flags: you cannot\n"));
        let members = own.members(&[]);
        assert!(members.contains("0a  1.5\u{fffd}   flags 2 (1 in force)\n"), "{members}");
        assert!(members.ends_with("127.0.0.1:9092  0b  -      flags 1\n"), "{members}");
    }

    #[test]
    fn each_task_is_shown_where_it_runs() {
        let here: ClusterView = serde_json::from_str(ANSWER).expect("an answer");
        let there = ANSWER.replace(r#""name": "n1"}"#, r#""name": "n2"}"#).replace(r#""runs""#, r#""waits""#);
        let there: ClusterView = serde_json::from_str(&there).expect("an answer");
        let table = "\
TASK    STATE  NODE  FAILURES  LAST ERROR
report  runs   n1    1         no disk
";
        let all = [there, here];
        assert_eq!(tasks(&all), table);
        let listed = tasks_as_json(&all);
        assert_eq!([&listed[0]["node"], &listed[1]["node"], &listed[1]["state"]], ["n2", "n1", "runs"]);
    }

    /// The view of a node with these tasks. The leader is n2.
    fn with_tasks(node: &str, tasks: serde_json::Value) -> ClusterView {
        let mut view: serde_json::Value = serde_json::from_str(ANSWER).expect("an answer");
        view["node"]["name"] = node.into();
        view["role"] = if node == "n2" { "leader" } else { "follower" }.into();
        view["tasks"] = tasks;
        serde_json::from_value(view).expect("an answer")
    }

    #[test]
    fn a_late_schedule_is_shown_with_the_best_known_reason() {
        use serde_json::{Value, json};
        let report = |state: &str, late: Value| {
            let schedule = json!({ "cron": "@daily", "next_run": "tomorrow", "late": late });
            json!([{ "name": "report", "state": state, "failures": 0, "schedule": schedule }])
        };
        let late = |reason: &str| json!({ "seconds": 130, "reason": reason });
        let follower = || with_tasks("n1", report("waits", late("a guess")));
        let leader = |tasks| with_tasks("n2", tasks);
        for (all, line, run) in [
            (vec![follower()], "report is 2m late: a guess\n", "as soon as possible, if it has this job"),
            (
                vec![follower(), leader(json!([]))],
                "report is 2m late: the leader n2 has no such job\n",
                "but the leader n2 has no such job",
            ),
            (
                vec![follower(), leader(report("runs", late("it hangs")))],
                "report is 2m late: it hangs\n",
                "but the job is late: it hangs",
            ),
        ] {
            assert!(tasks(&all).ends_with(&format!("late\n{line}")), "{}", tasks(&all));
            assert!(all[0].status(&all).contains(&format!(", 1 late\n{line}")), "{}", all[0].status(&all));
            assert!(outlook_of_run(&all, "report").contains(run), "{}", outlook_of_run(&all, "report"));
            assert_eq!(tasks_as_json(&all)[0]["schedule"]["late"], late("a guess"));
        }
        let not_yet_due = [with_tasks("n1", report("waits", Value::Null)), leader(json!([]))];
        assert!(tasks(&not_yet_due).ends_with("-\nreport will not run: the leader n2 has no such job\n"));
        // Only the follower is behind.
        let sound = [follower(), leader(report("runs", Value::Null))];
        assert!(tasks(&sound).ends_with("tomorrow\n") && !sound[0].status(&sound).contains("late"));
        assert_eq!(outlook_of_run(&sound, "report"), "the leader runs it as soon as possible");
    }
}
