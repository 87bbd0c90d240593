//! Decides how the leader should change the configuration next. It makes one change at a time.
//!
//! A voter counts as gone only if neither Raft nor the list of members hears of it. Voters that are gone never reduce
//! the number of voters: they stay until another node can take their place. Only a voter that stops and never returns
//! may ask for its removal without a replacement.

use std::time::Duration;

use crate::peers::message::{Change, ChangeRefusal};
use crate::raft::{Configuration, ConfigurationError, ConfiguredNode, NODES_MAX, Standing};
use crate::sorted::VecMap;
use crate::{Durability, NodeId};

/// A node that comes back without its data replaces the voter of its own name after this time.
const NAMESAKE_AFTER: Duration = Duration::from_secs(10);

/// What the leader knows about a node that is in the configuration or wants to join.
#[derive(Clone, Debug)]
pub(super) struct Known {
    pub(super) name: String,
    pub(super) durability: Durability,
    pub(super) may_vote: bool,
    pub(super) liveness: Liveness,
    /// The node answers, and its disk keeps up with the commits.
    pub(super) is_caught_up: bool,
    pub(super) intent: Intent,
}

/// What a node has said about its near future.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Intent {
    Stays,
    /// The node stops, and comes back with its data.
    Restarts,
    /// The node has asked to give up its place.
    Leaves,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Liveness {
    /// The node answers the leader.
    Here,
    /// The node does not answer the leader, but other members still hear of it.
    Doubtful,
    SilentFor(Duration),
    /// The node said that it will not return.
    Left,
}

pub(super) struct View<'a> {
    pub(super) configuration: &'a Configuration,
    pub(super) is_committed: bool,
    pub(super) has_new_leader: bool,
    /// The leader.
    pub(super) own: NodeId,
    pub(super) known: VecMap<NodeId, Known>,
    /// Any other node may take the place of a voter that is gone for this time.
    pub(super) replace_after: Duration,
}

/// The next change, and what the leader does or waits for, in words.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Plan {
    pub(super) next: Option<Configuration>,
    pub(super) outlook: Option<String>,
}

enum Step {
    Nothing,
    Wait(String),
    Change(Configuration, String),
}

impl View<'_> {
    pub(super) fn plan(&self) -> Plan {
        let steps = [Self::rename, Self::let_in, Self::drop_learners, Self::demote, Self::replace, Self::promote];
        let mut outlook = None;
        for step in steps {
            match step(self) {
                Step::Nothing => {}
                Step::Wait(text) => drop(outlook.get_or_insert(text)),
                Step::Change(next, text) => return Plan { next: Some(next), outlook: Some(text) },
            }
        }
        Plan { next: None, outlook }
    }

    /// The configuration that fulfils a wish, or `None` if it is fulfilled or must wait.
    pub(super) fn fulfil(&self, change: &Change) -> Result<Option<Configuration>, ChangeRefusal> {
        let wanted = self.configuration.voters_wanted();
        match *change {
            Change::KeepVoters(voters) if voters as usize > NODES_MAX => {
                Err(never(format!("{voters} voters are wanted, but a cluster has at most {NODES_MAX} nodes")))
            }
            Change::KeepVoters(voters) => {
                let next = self.configuration.clone().with_voters_wanted(voters);
                Ok(Some(next).filter(|next| next != self.configuration))
            }
            Change::Voters(ref voters) => self.with_voters(voters),
            Change::Lead(_) => Ok(None),
            Change::DoWithout(node) => self.do_without(node),
            Change::Remove(node) if !self.configuration.contains(node) => Ok(None),
            Change::Remove(node) => {
                let next = self.filled(Some(node), wanted.max(1), |_| true).map_err(|_| {
                    never(format!(
                        "{} is the last voter: without it, the cluster would have no leader",
                        self.name(node)
                    ))
                })?;
                self.workable(next)
            }
            Change::Replace(node) if !self.configuration.is_voter(node) => Ok(None),
            Change::Replace(node) if self.heirs(Some(node)).next().is_none() => self.without_heir(node),
            Change::Replace(node) => self.with_heir(node),
        }
    }

    fn with_voters(&self, voters: &[NodeId]) -> Result<Option<Configuration>, ChangeRefusal> {
        for &id in voters.iter().filter(|id| !self.configuration.is_voter(**id)) {
            let name = self.name(id);
            if !self.configuration.contains(id) {
                return Err(never(format!("the node {id} is not part of the cluster any more")));
            } else if !self.works(id) {
                return Err(ChangeRefusal {
                    reason: format!("{name} has not caught up with the leader"),
                    may_pass: true,
                });
            } else if self.heirs(None).all(|(heir, _)| heir != id) {
                let reason =
                    format!("{name} cannot vote: it never votes, is stopping, or has another storage or program");
                return Err(ChangeRefusal { reason, may_pass: true });
            }
        }
        let standing = |id| if voters.contains(&id) { Standing::Voter } else { Standing::Learner };
        let next =
            self.configuration.edited(|nodes| nodes.iter_mut().for_each(|node| node.standing = standing(node.id)));
        let wanted = if self.configuration.voters_wanted() == 0 { 0 } else { voters.len() as u32 };
        let next = next.map_err(|error| never(error.to_string()))?.with_voters_wanted(wanted);
        if next == *self.configuration { Ok(None) } else { self.workable(next) }
    }

    /// A learner takes the vote of a node that stops. A node that comes back stays as a learner.
    fn with_heir(&self, node: NodeId) -> Result<Option<Configuration>, ChangeRefusal> {
        let voters = self.voters().count();
        let next = self.filled(Some(node), voters, |_| true).ok().filter(|next| next.voters().count() >= voters);
        let stays = self.configuration.get(node).filter(|_| self.intent(node) == Intent::Restarts);
        let learner = stays.map(|node| ConfiguredNode { standing: Standing::Learner, ..node.clone() });
        next.and_then(|next| next.edited(|nodes| nodes.extend(learner)).ok())
            .map_or(Ok(None), |next| self.workable(next))
    }

    /// If voters that never come back kept their votes, the rest would soon be no majority.
    fn without_heir(&self, node: NodeId) -> Result<Option<Configuration>, ChangeRefusal> {
        let is_in_memory = self.voters().all(|voter| voter.durability == Durability::Ephemeral);
        // Another node with a disk may only restart. And with fixed voters, nothing would fill the place again.
        let goes = |id: NodeId| id == node || is_in_memory && self.intent(id) == Intent::Leaves;
        let may_shrink = is_in_memory || self.intent(node) == Intent::Leaves && self.configuration.voters_wanted() > 0;
        match self.configuration.edited(|nodes| nodes.retain(|node| !goes(node.id))) {
            Ok(next) if may_shrink => self.workable(next),
            _ => Err(never(format!("no other node can take the place of {}", self.name(node)))),
        }
    }

    fn workable(&self, next: Configuration) -> Result<Option<Configuration>, ChangeRefusal> {
        self.check_majority(&next).map_err(|reason| ChangeRefusal { reason, may_pass: true })?;
        Ok(Some(next))
    }

    /// Whether the node may still run.
    pub(super) fn is_present(&self, id: NodeId) -> bool {
        self.liveness(id) <= Liveness::Doubtful
    }

    /// A store may run under a new name, for example in a recreated container. Operators know the node by that name,
    /// and the old one must become free.
    fn rename(&self) -> Step {
        let nodes = self.configuration.nodes();
        let running = nodes.iter().filter_map(|node| Some((node.id, self.known.get(&node.id)?.name.as_str())));
        let mut renamed: VecMap<NodeId, &str> = running.filter(|(id, name)| self.name(*id) != *name).collect();
        // All nodes change together, because two may have exchanged their names. A node waits if its name stays taken.
        let taken = |renamed: &VecMap<NodeId, &str>| {
            let name_of = |id| renamed.get(&id).copied().unwrap_or_else(|| self.name(id));
            let is_taken = |id: &NodeId| nodes.iter().any(|other| other.id != *id && name_of(other.id) == name_of(*id));
            renamed.keys().copied().find(is_taken)
        };
        while let Some(id) = taken(&renamed) {
            renamed.remove(&id);
        }
        let Some((&first, name)) = renamed.iter().next() else { return Step::Nothing };
        let next = self.configuration.edited(|nodes| {
            for node in nodes {
                node.name = renamed.get(&node.id).copied().unwrap_or(&node.name).to_owned();
            }
        });
        self.change(next, format!("{} is now named {name}", self.name(first)))
    }

    /// New nodes become learners.
    fn let_in(&self) -> Step {
        let is_new =
            |(id, known): &(&NodeId, &Known)| !self.configuration.contains(**id) && known.liveness == Liveness::Here;
        let mut waits = Step::Nothing;
        for (&id, known) in self.known.iter().filter(is_new) {
            let is_namesake =
                |node: &&ConfiguredNode| node.name == known.name && self.liveness(node.id) <= Liveness::Doubtful;
            if let Some(namesake) = self.configuration.nodes().iter().find(is_namesake) {
                let name = &known.name;
                let other = namesake.id;
                waits = Step::Wait(format!(
                    "a new node is named {name:?} like {other}, which may still run: give each node its own name \
                     (SLIMCLUSTER_NAME)"
                ));
                continue;
            }
            if self.configuration.nodes().len() >= NODES_MAX {
                return Step::Wait(format!("{} must wait: a cluster has at most {NODES_MAX} nodes", known.name));
            }
            let name = known.name.clone();
            let durability = known.durability;
            let node = ConfiguredNode { id, name, durability, standing: Standing::Learner };
            if let Ok(next) = self.configuration.edited(|nodes| nodes.push(node)) {
                // Without a majority, the new node would only get data that a recovery makes void.
                return self.change(Ok(next), format!("{} joins as a learner", known.name));
            }
        }
        waits
    }

    fn drop_learners(&self) -> Step {
        let is_gone = |node: &&ConfiguredNode| {
            node.standing == Standing::Learner && self.liveness(node.id) >= Liveness::SilentFor(self.replace_after)
        };
        let Some(gone) = self.configuration.nodes().iter().find(is_gone) else { return Step::Nothing };
        match self.configuration.edited(|nodes| nodes.retain(|node| node.id != gone.id)) {
            Ok(next) => Step::Change(next, format!("{} is gone, and had no vote", gone.name)),
            Err(_) => Step::Nothing,
        }
    }

    /// Takes the vote from surplus voters, first from those that do not work, last from the leader.
    fn demote(&self) -> Step {
        let wanted = self.configuration.voters_wanted();
        let mut voters: Vec<&ConfiguredNode> = self.voters().collect();
        if wanted == 0 || voters.len() <= wanted {
            return Step::Nothing;
        }
        voters
            .sort_by_key(|node| (!self.works(node.id), self.liveness(node.id), node.id != self.own, node.name.clone()));
        let surplus = &voters[wanted..];
        let names: Vec<&str> = surplus.iter().map(|node| node.name.as_str()).collect();
        let next = self.configuration.edited(|nodes| {
            let is_surplus = |node: &&mut ConfiguredNode| surplus.iter().any(|surplus| surplus.id == node.id);
            nodes.iter_mut().filter(is_surplus).for_each(|node| node.standing = Standing::Learner);
        });
        self.change(next, format!("{} voters are enough: {} gives up its vote", wanted, names.join(", ")))
    }

    /// Replaces a voter that is gone.
    fn replace(&self) -> Step {
        if self.configuration.voters_wanted() == 0 {
            return Step::Nothing;
        }
        let mut gone: Vec<&ConfiguredNode> =
            self.voters().filter(|node| self.liveness(node.id) > Liveness::Doubtful).collect();
        gone.sort_by_key(|node| std::cmp::Reverse(self.liveness(node.id)));
        let mut waits = Step::Nothing;
        for voter in gone {
            let after = |heir: &Known| {
                let is_namesake = heir.name == voter.name;
                if is_namesake { NAMESAKE_AFTER.min(self.replace_after) } else { self.replace_after }
            };
            let is_due = |heir: &Known| self.liveness(voter.id) >= Liveness::SilentFor(after(heir));
            if let Ok(next) = self.filled(Some(voter.id), self.configuration.voters_wanted(), is_due)
                && next.voters().count() >= self.voters().count()
            {
                return self.change(Ok(next), format!("{} is gone: another node takes its place", voter.name));
            }
            let soonest =
                self.heirs(Some(voter.id)).map(|(_, heir)| (after(heir), heir)).min_by_key(|(after, _)| *after);
            let text = match soonest {
                None => format!("{} does not answer: start another node, which will take its place", voter.name),
                Some((_, heir)) if is_due(heir) => {
                    format!("{} takes the place of {} once it has caught up", heir.name, voter.name)
                }
                Some((after, heir)) => {
                    let heir = &heir.name;
                    let name = &voter.name;
                    let after = after.as_secs();
                    format!("{heir} takes the place of {name} if that does not answer for {after} s")
                }
            };
            if let Step::Nothing = waits {
                waits = Step::Wait(text);
            }
        }
        waits
    }

    /// Gives missing votes to learners.
    fn promote(&self) -> Step {
        let wanted = self.configuration.voters_wanted();
        let voters = self.voters().count();
        if voters >= wanted {
            return Step::Nothing;
        }
        match self.filled(None, wanted, |_| true) {
            Ok(next) if next.voters().count() > voters => {
                self.change(Ok(next), "learners that have caught up become voters".to_owned())
            }
            _ if self.heirs(None).next().is_some() => {
                Step::Wait(format!("{voters} of {wanted} voters: another node becomes one when it has caught up"))
            }
            _ => Step::Wait(format!("{voters} of {wanted} voters: start another node")),
        }
    }

    /// The configuration without the node `removed`. Learners that have caught up and are `fit` become voters until
    /// there are `wanted` voters.
    fn filled(
        &self,
        removed: Option<NodeId>,
        wanted: usize,
        fit: impl Fn(&Known) -> bool,
    ) -> Result<Configuration, ConfigurationError> {
        let old = removed.and_then(|removed| self.configuration.get(removed)).map(|node| &node.name);
        let remaining = self.voters().filter(|voter| Some(voter.id) != removed);
        let mut names: Vec<&String> = remaining.map(|voter| &voter.name).collect();
        let mut learners: Vec<(NodeId, &Known)> = self.heirs(removed).collect();
        learners.sort_by_key(|(_, heir)| (Some(&heir.name) != old, &heir.name));
        let mut heirs = Vec::new();
        for (id, heir) in learners.into_iter().filter(|(_, heir)| heir.is_caught_up && fit(heir)) {
            // A node that came back without its data waits until it can take the place of its old self.
            if names.len() < wanted && !names.contains(&&heir.name) {
                names.push(&heir.name);
                heirs.push(id);
            }
        }
        self.configuration.edited(|nodes| {
            nodes.retain(|node| Some(node.id) != removed);
            let is_heir = |node: &&mut ConfiguredNode| heirs.contains(&node.id);
            nodes.iter_mut().filter(is_heir).for_each(|node| node.standing = Standing::Voter);
        })
    }

    /// The learners that may become voters.
    pub(super) fn heirs(&self, instead_of: Option<NodeId>) -> impl Iterator<Item = (NodeId, &Known)> {
        let durability = self.voters().next().map(|node| node.durability);
        let learners = self.configuration.nodes().iter().filter(|node| node.standing == Standing::Learner);
        let known = learners.filter_map(|node| Some((node.id, self.known.get(&node.id)?)));
        known.filter(move |(id, known)| {
            let is_fit = known.may_vote && known.liveness == Liveness::Here && Some(known.durability) == durability;
            is_fit && known.intent == Intent::Stays && Some(*id) != instead_of
        })
    }

    fn voters(&self) -> impl Iterator<Item = &ConfiguredNode> {
        self.configuration.nodes().iter().filter(|node| node.standing == Standing::Voter)
    }

    pub(super) fn liveness(&self, id: NodeId) -> Liveness {
        self.known.get(&id).map_or(Liveness::Doubtful, |known| known.liveness)
    }

    pub(super) fn intent(&self, id: NodeId) -> Intent {
        self.known.get(&id).map_or(Intent::Stays, |known| known.intent)
    }

    pub(super) fn name(&self, id: NodeId) -> &str {
        self.configuration.get(id).map_or("", |node| &node.name)
    }

    /// Whether the node can commit entries now.
    pub(super) fn works(&self, id: NodeId) -> bool {
        id == self.own || self.known.get(&id).is_some_and(|known| known.is_caught_up)
    }

    /// If most voters of a configuration do not work, it can commit nothing, not even the next change.
    fn check_majority(&self, next: &Configuration) -> Result<(), String> {
        let silent = |id: &NodeId| !self.works(*id);
        let voters = next.voters().count();
        let silent = next.voters().filter(silent).collect::<Vec<_>>();
        if 2 * silent.len() < voters {
            return Ok(());
        }
        let names = silent.iter().filter_map(|id| next.get(*id)).map(|node| node.name.as_str());
        let names = names.collect::<Vec<_>>().join(", ");
        Err(format!(
            "{names} would be {} of {voters} voters, and cannot commit now: the cluster would stop",
            silent.len()
        ))
    }

    fn change(&self, next: Result<Configuration, ConfigurationError>, text: String) -> Step {
        match next.map_err(|error| error.to_string()).and_then(|next| self.check_majority(&next).map(|()| next)) {
            Ok(next) => Step::Change(next, text),
            Err(reason) => Step::Wait(reason),
        }
    }
}

pub(super) fn never(reason: String) -> ChangeRefusal {
    ChangeRefusal { reason, may_pass: false }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HERE: Liveness = Liveness::Here;

    fn silent(seconds: u64) -> Liveness {
        Liveness::SilentFor(Duration::from_secs(seconds))
    }

    /// Describes nodes by id, name, standing (`None`: wants to join) and liveness. Node 1 leads.
    struct Case {
        configuration: Configuration,
        known: VecMap<NodeId, Known>,
    }

    fn case(nodes: &[(u128, &str, Option<Standing>, Liveness)]) -> Case {
        let durability = Durability::Fsync;
        let configured = nodes.iter().filter_map(|&(id, name, standing, _)| {
            Some(ConfiguredNode { id: NodeId(id), name: name.to_owned(), durability, standing: standing? })
        });
        let known = nodes.iter().map(|&(id, name, _, liveness)| {
            // A node that said goodbye still answers for a while.
            let is_caught_up = matches!(liveness, HERE | Liveness::Left);
            (
                NodeId(id),
                Known {
                    name: name.to_owned(),
                    durability,
                    may_vote: true,
                    liveness,
                    is_caught_up,
                    intent: Intent::Stays,
                },
            )
        });
        Case { configuration: Configuration::new(configured.collect()).unwrap(), known: known.collect() }
    }

    impl Case {
        fn view(&self) -> View<'_> {
            let replace_after = Duration::from_secs(60);
            View {
                configuration: &self.configuration,
                is_committed: true,
                has_new_leader: false,
                own: NodeId(1),
                known: self.known.clone(),
                replace_after,
            }
        }

        /// The voters and learners after the next change, or what the leader waits for.
        fn next(&self) -> String {
            match self.view().plan() {
                Plan { next: Some(next), .. } => text(&next),
                Plan { next: None, outlook } => outlook.unwrap_or_else(|| "nothing".to_owned()),
            }
        }

        fn wanted(mut self, voters: u32) -> Self {
            self.configuration = self.configuration.with_voters_wanted(voters);
            self
        }
    }

    fn text(configuration: &Configuration) -> String {
        let ids = |ids: Vec<NodeId>| ids.iter().map(|id| id.0.to_string()).collect::<Vec<_>>().join(" ");
        format!("{} | {}", ids(configuration.voters().collect()), ids(configuration.learners().collect()))
    }

    const VOTER: Option<Standing> = Some(Standing::Voter);
    const LEARNER: Option<Standing> = Some(Standing::Learner);

    #[test]
    fn a_complete_cluster_stays_as_it_is() {
        assert_eq!(case(&[(1, "a", VOTER, HERE), (2, "b", VOTER, HERE), (3, "c", LEARNER, HERE)]).next(), "nothing");
    }

    #[test]
    fn a_new_node_becomes_a_learner_unless_its_name_is_taken() {
        let with = |id, name, liveness| {
            let voters = [(1, "a", VOTER, HERE), (2, "b", VOTER, HERE), (3, "c", VOTER, liveness)];
            case(&[&voters[..], &[(id, name, None, HERE)]].concat()).next()
        };
        assert_eq!(with(4, "d", HERE), "1 2 3 | 4");
        assert_eq!(with(4, "c", silent(1)), "1 2 3 | 4");
        assert!(with(4, "c", HERE).contains("give each node its own name"));
    }

    #[test]
    fn a_voter_is_replaced_when_it_has_been_silent_for_long_enough() {
        let with = |name, liveness| {
            let voters = [(1, "a", VOTER, HERE), (2, "b", VOTER, HERE), (3, "c", VOTER, liveness)];
            case(&[&voters[..], &[(4, name, LEARNER, HERE)]].concat()).next()
        };
        assert_eq!(with("d", silent(59)), "d takes the place of c if that does not answer for 60 s");
        assert_eq!(with("d", silent(60)), "1 2 4 | ");
        assert!(with("c", silent(9)).contains("for 10 s"));
        assert_eq!(with("c", silent(10)), "1 2 4 | ");
        assert_eq!(with("d", Liveness::Left), "1 2 4 | ");
    }

    #[test]
    fn a_voter_that_is_gone_keeps_its_vote_until_another_node_can_have_it() {
        let voters = [(1, "a", VOTER, HERE), (2, "b", VOTER, HERE), (3, "c", VOTER, silent(600))];
        assert_eq!(case(&voters).next(), "c does not answer: start another node, which will take its place");
        let mut late = case(&[&voters[..], &[(4, "d", LEARNER, HERE)]].concat());
        late.known.get_mut(&NodeId(4)).unwrap().is_caught_up = false;
        assert_eq!(late.next(), "d takes the place of c once it has caught up");
        late.known.get_mut(&NodeId(4)).unwrap().may_vote = false;
        assert!(late.next().contains("start another node"));
    }

    #[test]
    fn learners_that_are_gone_are_dropped() {
        let with = |liveness| case(&[(1, "a", VOTER, HERE), (2, "b", LEARNER, liveness)]).next();
        assert_eq!([with(silent(59)), with(silent(60)), with(Liveness::Left)], ["nothing", "1 | ", "1 | "]);
    }

    #[test]
    fn the_number_of_voters_follows_the_wish() {
        let five = [(1, "e", VOTER), (2, "b", VOTER), (3, "c", VOTER), (4, "d", VOTER), (5, "a", VOTER)];
        let with = |liveness: [Liveness; 5]| {
            let nodes =
                five.iter().zip(liveness).map(|(&(id, name, standing), liveness)| (id, name, standing, liveness));
            case(&nodes.collect::<Vec<_>>()).wanted(3)
        };
        assert_eq!(with([HERE; 5]).next(), "1 2 5 | 3 4", "the leader stays, then the names decide");
        assert_eq!(with([HERE, silent(1), HERE, HERE, HERE]).next(), "1 3 5 | 2 4");
        assert_eq!(with([HERE; 5]).wanted(0).next(), "nothing");
        let growing = case(&[(1, "a", VOTER, HERE), (2, "b", LEARNER, HERE), (3, "c", LEARNER, HERE)]);
        assert_eq!(growing.wanted(3).next(), "1 2 3 | ");
        assert_eq!(case(&[(1, "a", VOTER, HERE)]).wanted(3).next(), "1 of 3 voters: start another node");
    }

    #[test]
    fn wishes_are_fulfilled_or_refused_with_a_reason() {
        let three = case(&[(1, "a", VOTER, HERE), (2, "b", VOTER, HERE), (3, "c", VOTER, silent(5))]);
        let fulfil = |case: &Case, change| {
            case.view().fulfil(&change).map(|next| next.map(|next| text(&next))).map_err(|refusal| refusal.reason)
        };
        assert_eq!(fulfil(&three, Change::Remove(NodeId(3))), Ok(Some("1 2 | ".to_owned())));
        assert_eq!(fulfil(&three, Change::Remove(NodeId(9))), Ok(None));
        let refused = fulfil(&three, Change::Remove(NodeId(2))).unwrap_err();
        assert_eq!(refused, "c would be 1 of 2 voters, and cannot commit now: the cluster would stop");
        assert_eq!(fulfil(&three, Change::KeepVoters(3)), Ok(Some("1 2 3 | ".to_owned())), "now it is in the log");
        assert!(fulfil(&three, Change::KeepVoters(65)).unwrap_err().contains("at most 64"));
        assert!(fulfil(&three, Change::Replace(NodeId(2))).unwrap_err().contains("no other node"));
        assert!(fulfil(&case(&[(1, "a", VOTER, HERE)]), Change::Remove(NodeId(1))).unwrap_err().contains("last voter"));

        let spare = case(&[(1, "a", VOTER, HERE), (2, "b", VOTER, HERE), (3, "c", LEARNER, HERE)]);
        assert_eq!(fulfil(&spare, Change::Replace(NodeId(2))), Ok(Some("1 3 | ".to_owned())));
        assert_eq!(fulfil(&spare, Change::Remove(NodeId(2))), Ok(Some("1 3 | ".to_owned())));
        assert_eq!(fulfil(&spare, Change::Remove(NodeId(3))), Ok(Some("1 2 | ".to_owned())));
    }

    impl Case {
        fn after(&self, change: Change) -> String {
            match self.view().fulfil(&change) {
                Ok(next) => next.map_or("nothing".to_owned(), |next| text(&next)),
                Err(refusal) => refusal.reason,
            }
        }

        fn with(mut self, id: u128, change: impl FnOnce(&mut Known)) -> Self {
            change(self.known.get_mut(&NodeId(id)).unwrap());
            self
        }
    }

    #[test]
    fn an_operator_names_the_voters() {
        let nodes =
            [(1, "a", VOTER, HERE), (2, "b", VOTER, silent(5)), (3, "c", LEARNER, HERE), (4, "d", LEARNER, HERE)];
        let voters = |ids: &[u128]| Change::Voters(ids.iter().copied().map(NodeId).collect());
        assert_eq!(case(&nodes).after(voters(&[1, 3, 4])), "1 3 4 | 2");
        assert_eq!(case(&nodes).after(voters(&[4])), "4 | 1 2 3");
        assert_eq!(case(&nodes).wanted(2).after(voters(&[1, 2])), "nothing");
        let wanted = |case: Case| case.view().fulfil(&voters(&[4])).unwrap().unwrap().voters_wanted();
        assert_eq!((wanted(case(&nodes)), wanted(case(&nodes).wanted(0))), (1, 0));
        assert!(case(&nodes).after(voters(&[2, 3])).ends_with("the cluster would stop"));
        assert!(case(&nodes).after(voters(&[9])).contains("not part of the cluster"));
        assert!(case(&nodes).after(voters(&[])).contains("no voter"));
        assert!(case(&nodes).with(3, |c| c.may_vote = false).after(voters(&[3])).starts_with("c cannot vote"));
        assert!(case(&nodes).with(3, |c| c.is_caught_up = false).after(voters(&[3])).starts_with("c has not caught"));
    }

    #[test]
    fn a_voter_that_restarts_gives_its_vote_to_a_learner_that_stays() {
        let nodes = [(1, "c", VOTER, HERE), (2, "a", LEARNER, HERE), (3, "b", LEARNER, HERE)];
        let restarts = |known: &mut Known| known.intent = Intent::Restarts;
        assert_eq!(case(&nodes).with(1, restarts).after(Change::Replace(NodeId(1))), "2 | 1 3");
        assert_eq!(case(&nodes).with(1, restarts).with(2, restarts).after(Change::Replace(NodeId(1))), "3 | 1 2");
    }

    #[test]
    fn no_node_joins_or_gets_a_vote_if_the_voters_could_not_commit() {
        let lost = [(1, "a", VOTER, HERE), (2, "b", VOTER, silent(1)), (3, "c", VOTER, silent(1))];
        assert!(case(&[&lost[..], &[(4, "d", None, HERE)]].concat()).next().ends_with("the cluster would stop"));
        let with_learner = case(&[&lost[..], &[(4, "d", LEARNER, HERE)]].concat());
        assert!(with_learner.after(Change::Replace(NodeId(1))).ends_with("the cluster would stop"));
    }

    #[test]
    fn a_stop_moves_votes_only_if_the_majority_needs_it() {
        let with = |third| {
            case(&[
                (1, "a", VOTER, HERE),
                (2, "b", VOTER, HERE),
                (3, "c", VOTER, third),
                (4, "d", LEARNER, HERE),
                (5, "e", LEARNER, HERE),
            ])
        };
        let stop = |case: Case| case.after(Change::DoWithout(NodeId(2)));
        let stops = |known: &mut Known| known.intent = Intent::Leaves;
        let without_learners = case(&[(1, "a", VOTER, HERE), (2, "b", VOTER, HERE)]).with(2, stops);
        assert_eq!(without_learners.after(Change::Replace(NodeId(2))), "1 | ");
        assert!(without_learners.wanted(0).after(Change::Replace(NodeId(2))).starts_with("no other node"));
        assert_eq!(stop(with(HERE)), "the cluster does not need b");
        assert_eq!(stop(with(silent(1))), "1 4 5 | 2 3");
        assert_eq!(stop(with(HERE).with(3, stops)), "1 4 5 | 2 3");
        assert_eq!(stop(with(HERE).with(3, |c| c.is_caught_up = false)), "1 3 4 | 2 5");
        assert_eq!(stop(with(silent(1)).with(4, stops)), "1 2 5 | 3 4");
        assert_eq!(stop(with(silent(1)).with(4, stops).with(5, |e| e.is_caught_up = false)), "nothing");
        assert!(stop(with(silent(1)).with(4, stops).with(5, stops)).starts_with("no other node"));
        assert_eq!(stop(with(silent(1)).wanted(0)), "the cluster does not need b");
    }

    #[test]
    fn nodes_get_their_new_names_unless_these_are_taken() {
        let renamed = |names: [&str; 3]| {
            let mut case = case(&[(1, "a", VOTER, HERE), (2, "b", VOTER, HERE), (3, "c", VOTER, HERE)]);
            case.known.values_mut().zip(names).for_each(|(known, name)| known.name = name.to_owned());
            let next = case.view().plan().next.unwrap_or(case.configuration);
            next.nodes().iter().map(|node| node.name.as_str()).collect::<String>()
        };
        let runs = [["x", "y", "z"], ["b", "a", "c"], ["b", "c", "c"], ["x", "c", "c"]];
        assert_eq!(runs.map(renamed), ["xyz", "bac", "abc", "xbc"]);
    }

    #[test]
    fn a_taken_name_keeps_no_other_node_out() {
        let voters = [(1, "a", VOTER, HERE), (2, "b", VOTER, HERE), (3, "c", VOTER, HERE)];
        let next = case(&[&voters[..], &[(4, "c", None, HERE), (5, "e", None, HERE)]].concat()).next();
        assert_eq!(next, "1 2 3 | 5");
    }

    #[test]
    fn votes_move_although_other_nodes_come_back_or_leave() {
        let text = |case: &Case, change| case.view().fulfil(&change).unwrap().map(|next| text(&next)).unwrap();
        // c has crashed and came back as 4 without its data. b wants to leave, and e could take its place.
        let nodes = [
            (1, "a", VOTER, HERE),
            (2, "b", VOTER, HERE),
            (3, "c", VOTER, silent(5)),
            (4, "c", LEARNER, HERE),
            (5, "e", LEARNER, HERE),
        ];
        assert_eq!(text(&case(&nodes), Change::Replace(NodeId(2))), "1 3 5 | 4");
        assert_eq!(text(&case(&nodes).wanted(0), Change::Replace(NodeId(2))), "1 3 5 | 4");
        assert_eq!(text(&case(&nodes), Change::Remove(NodeId(2))), "1 3 5 | 4");
        // Two nodes leave at the same time. Both still vote for the changes.
        let nodes = [(1, "a", VOTER, HERE), (2, "b", VOTER, Liveness::Left), (3, "c", VOTER, Liveness::Left)];
        assert_eq!(text(&case(&nodes), Change::Remove(NodeId(2))), "1 3 | ");
    }
}
