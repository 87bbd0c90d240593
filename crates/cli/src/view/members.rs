//! The output of `slimcluster members` and `slimcluster voters`.
//!
//! A *view* is one node's response to `GET /cluster`, and `all` has the views of all nodes that responded.

use super::status::next_change;
use super::{ClusterView, MemberView};
use crate::deployment;
use crate::text::{printable, table};

impl ClusterView {
    /// `all` has the views of all nodes that answer, because only a node itself knows that it is drained.
    pub fn members(&self, all: &[ClusterView]) -> String {
        let row = |member: &MemberView| {
            let is_leader = self.leader.as_ref() == Some(&member.name);
            let name = member.name.clone() + if is_leader { " (leader)" } else { "" };
            let is_replacement = |other: &MemberView| other.name == member.name && other.state == "alive";
            let vote = match &member.name {
                // Another node has taken its place.
                _ if member.state != "alive" && self.members.iter().any(is_replacement) => "-",
                // "no" is a learner, and "-" a member that is neither voter nor learner.
                _ if self.votes(member) => "yes",
                name if self.learners.contains(name) => "no",
                _ => "-",
            };
            let http = member.http.as_deref().or(member.ops.as_deref()).unwrap_or("-").to_owned();
            let is_drained = all.iter().any(|view| view.drained && view.node.name == member.name);
            let state = member.state.clone() + if is_drained { ", drained" } else { "" };
            let build = member.build.clone().unwrap_or_else(|| "-".to_owned());
            let versions = deployment::versions_of(&member.id, &self.machines);
            [name, state, vote.to_owned(), member.address.clone(), http, member.id.clone(), build, versions]
        };
        table(["NAME", "STATE", "VOTES", "ADDRESS", "HTTP", "ID", "BUILD", "VERSIONS"], self.members.iter().map(row))
    }

    /// The voters, and what the leader will do next.
    pub fn voters(&self, all: &[ClusterView]) -> String {
        let with_zone = |name: &String| {
            let zone = all.iter().find(|view| view.node.name == *name).and_then(|view| view.node.zone.as_ref());
            printable(&zone.map_or_else(|| name.clone(), |zone| format!("{name} in {zone}")))
        };
        let list = |names: &[String]| match names {
            [] => "none".to_owned(),
            names => names.iter().map(with_zone).collect::<Vec<_>>().join(", "),
        };
        // The "autopilot" is the leader's automatic choice of voters.
        let chosen_by_operator = match &self.autopilot.chosen[..] {
            [] => String::new(),
            names => format!("chosen: {}\n", printable(&names.join(", "))),
        };
        let target = match self.autopilot.target {
            0 => "the leader does not change them automatically".to_owned(),
            target => format!("the leader keeps {target}"),
        };
        let next = next_change(all);
        format!(
            "voters: {} ({target})\nlearners: {}\n{chosen_by_operator}{next}",
            list(&self.voters),
            list(&self.learners)
        )
    }
}
