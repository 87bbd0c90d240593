//! The output of `slimcluster status`, which `top` shows too.
//!
//! A *view* is one node's response to `GET /cluster`, and `all` has the views of all nodes that responded.

use super::tasks::task_counts;
use super::{ClusterView, Health, ReceivingView};
use crate::deployment::{self, MachineView};
use crate::node::Node;
use crate::text::{age, mebibytes, number, printable};

fn long_work(all: &[ClusterView]) -> String {
    all.iter().map(|view| view.tables.long_work(&view.node.name)).collect()
}

impl ClusterView {
    /// A line for each import, `VACUUM` and backup that runs in the cluster of `node`, as far as the nodes answer.
    pub fn fetch_long_work(node: &Node) -> String {
        long_work(&ClusterView::fetch(node).map(|view| view.fetch_others(node)).unwrap_or_default())
    }

    /// For each state machine, the view that is strictest about a downgrade.
    fn machines<'a>(&'a self, all: &'a [ClusterView]) -> Vec<&'a MachineView> {
        self.machines.iter().map(|own| own.strictest(all.iter().flat_map(|view| &view.machines))).collect()
    }

    /// Returns one line about the cluster, one about this node, a few about builds and tasks, and another one for each
    /// problem. `all` has the views of all nodes that answer.
    pub fn status(&self, all: &[ClusterView]) -> String {
        let expected = self.members.iter().filter(|member| member.state != "left").count();
        let alive = self.members.iter().filter(|member| member.state == "alive").count();
        let mut parts = vec![printable(&self.cluster_id), format!("{alive}/{expected} alive")];
        let known = self.leader_seconds.map_or_else(String::new, |seconds| format!(", {}", age(seconds)));
        parts.push(match &self.leader {
            Some(name) => format!("leader {} (term {}{known})", printable(name), self.term),
            None => format!("no leader (term {})", self.term),
        });
        if !self.voters.is_empty() {
            parts.extend(match self.tolerated_failures(all) {
                None => vec!["no quorum".to_owned()],
                Some(0) => vec!["quorum OK".to_owned(), "tolerates no failure".to_owned()],
                Some(1) => vec!["quorum OK".to_owned(), "tolerates 1 failure".to_owned()],
                Some(tolerated_failures) => {
                    vec!["quorum OK".to_owned(), format!("tolerates {tolerated_failures} failures")]
                }
            });
        }
        // The lag is the distance from the highest commit index to the slowest node's applied index.
        let commit = all.iter().map(|view| view.commit).max().unwrap_or(self.commit);
        let applied = all.iter().map(|view| view.applied).min().unwrap_or(self.applied);
        parts.extend([
            format!("commit {}", number(commit)),
            format!("max lag {}", number(commit - applied.min(commit))),
        ]);
        let mut text = format!(
            "{}\nseen by {}, {}, applied {}, log {}, snapshot {}\n",
            parts.join(" · "),
            printable(&self.node.name),
            printable(&self.role),
            number(self.applied),
            mebibytes(self.log.bytes),
            self.snapshot.as_ref().map_or_else(|| "none".to_owned(), |snapshot| mebibytes(snapshot.bytes)),
        );
        // A zone is critical if its loss would cost the majority.
        text += &match self.critical_zones.as_deref() {
            None => String::new(),
            Some([]) => "zones: survives the loss of any zone\n".to_owned(),
            Some(zones) => {
                let nodes = all.iter().map(|view| &view.node);
                let unknown = nodes.filter(|node| node.zone.is_none() && self.voters.contains(&node.name));
                let unknown: String = unknown.map(|node| format!("; the voter {} has no zone", node.name)).collect();
                printable(&format!("zones: does not survive the loss of zone {}{unknown}", zones.join(" or "))) + "\n"
            }
        };
        // Without a learner, no vote can move, and the problems below say what is missing.
        if !self.learners.is_empty() {
            text += &next_change(all);
        }
        let expected = self.members.iter().filter(|member| member.state != "left");
        let version = |id: &str| all.iter().find(|view| view.node.id == id)?.version.as_deref();
        text += &deployment::releases(expected.clone().map(|member| (&*member.name, version(&member.id))));
        text += &deployment::builds(expected.map(|member| (&*member.name, member.build.as_deref())));
        text += &deployment::downgrade_lines(&self.machines(all));
        text += &task_counts(all);
        text += &self.tables.backups();
        text += &long_work(all);
        let own = self.problem_lines();
        text.extend(own.iter().map(|line| printable(line) + "\n"));
        // If no node reports a problem, the only other cause of a risk is a missing voter.
        if self.health(all) == Health::AtRisk
            && all.iter().all(|view| view.problem_lines().is_empty())
            && own.is_empty()
        {
            text += "a voter is missing: `slimcluster members` shows which one. Start it, and stop no other\n";
        }
        let voters_wanted = self.autopilot.target;
        if self.voters.len() == 1 && voters_wanted <= 1 {
            text += "one voter survives no failure: for failover, run three nodes and `slimcluster voters 3`\n";
        }
        if self.drained {
            text += "drained: restart this node to use it again\n";
        }
        for other in all.iter().filter(|other| other.node.name != self.node.name) {
            // All nodes repeat what the leader says about the voters.
            let is_new = |line: &String| !own.contains(line) || other.waiting.is_some();
            let reasons =
                other.problem_lines().into_iter().filter(is_new).chain(other.drained.then(|| "drained".to_owned()));
            text.extend(reasons.map(|why| printable(&format!("{}: {why}", other.node.name)) + "\n"));
        }
        for (name, damage) in all.iter().filter_map(|view| Some((&view.node.name, view.damage.as_ref()?))) {
            text += &(printable(&format!("{name}: {damage}")) + "\n");
        }
        let unresponsive: Vec<&str> = self.unresponsive(all).iter().map(|member| &*member.name).collect();
        if !unresponsive.is_empty() {
            text +=
                &format!("no answer from {}: lag and tasks are unknown there\n", printable(&unresponsive.join(", ")));
        }
        if let Some(ReceivingView { bytes, of }) = &self.receiving {
            text += &format!("receiving a snapshot: {} of {}\n", mebibytes(*bytes), mebibytes(*of));
        }
        // These are the short names of the cluster keys, for a key rotation. "Heard" are those that peers have used.
        if self.key.is_some() || self.keys_accepted.len() > 1 {
            let list = |keys: &[String]| if keys.is_empty() { "-".to_owned() } else { printable(&keys.join(", ")) };
            let accepted = list(&self.keys_accepted);
            let heard = list(&self.keys_heard);
            let key = self.key.as_deref().map_or("none".to_owned(), printable);
            text += &format!("key: {key}, accepted: {accepted}, heard in the last minute: {heard}\n");
        }
        text
    }
}

/// A line about the change that the leader makes or waits for, if there is one.
pub(super) fn next_change(all: &[ClusterView]) -> String {
    let next = all.iter().find_map(|view| view.autopilot.next.as_deref());
    next.map_or_else(String::new, |next| format!("next: {}\n", printable(next)))
}
