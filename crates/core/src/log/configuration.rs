//! The configuration in the log: which nodes vote, and which only receive entries (thesis, chapter 4).

use bytes::Bytes;
use prost::Message as _;

use crate::{Durability, NodeId};

/// The role of a node in a configuration. During a change, the configuration is *joint*: it has two *halves*, the old
/// and the new voters, and needs a majority of each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
#[doc(alias = "suffrage")]
pub enum Standing {
    /// The node votes. In a joint configuration, it votes in both halves.
    Voter = 1,
    /// The node receives the log but does not vote.
    Learner = 2,
    /// The node votes only in the new half.
    Incoming = 3,
    /// The node votes only in the old half. After the change, it is removed.
    Outgoing = 4,
    /// The node votes only in the old half. After the change, it is a learner.
    Demoting = 5,
}

/// A node in a configuration. The log never contains its address, which may change.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ConfiguredNode {
    /// The node's id.
    pub id: NodeId,
    /// The name for people. The voters of one half have different names.
    pub name: String,
    /// Whether the node keeps its data on disk or only in memory.
    pub durability: Durability,
    /// Whether the node votes.
    pub standing: Standing,
}

/// The nodes of a group, sorted by id. The list is empty only before the group exists.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Configuration {
    nodes: Vec<ConfiguredNode>,
    voters_wanted: Option<u32>,
    /// The names of the nodes that an operator has chosen as voters, sorted.
    chosen: Box<[String]>,
}

/// The most nodes of a configuration. The leader keeps a connection to each.
pub const NODES_MAX: usize = 64;

/// Why a Raft configuration (the set of voters and learners) was rejected as invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigurationError {
    #[error("the list of voters and learners cannot be decoded")]
    Malformed,
    #[error("node {0} stands in the configuration twice")]
    DuplicateId(NodeId),
    #[error("two voters of the configuration are named {0:?}: give each node its own name")]
    DuplicateName(String),
    #[error("the configuration has no voter")]
    NoVoter,
    #[error("the configuration has more than {NODES_MAX} nodes")]
    TooManyNodes,
    #[error("the voters differ in durability: give all the same storage, on disk or in memory (SLIMCLUSTER_DATA)")]
    MixedDurability,
}

impl Configuration {
    /// Checks the nodes and sorts them by id.
    pub fn new(mut nodes: Vec<ConfiguredNode>) -> Result<Self, ConfigurationError> {
        nodes.sort_by_key(|node| node.id);
        if let Some(pair) = nodes.windows(2).find(|pair| pair[0].id == pair[1].id) {
            return Err(ConfigurationError::DuplicateId(pair[0].id));
        }
        if nodes.len() > NODES_MAX {
            return Err(ConfigurationError::TooManyNodes);
        }
        let configuration = Configuration { nodes, ..Configuration::default() };
        let named = |id: NodeId| configuration.get(id).map_or("", |node| &node.name);
        let halves = [configuration.voters().collect::<Vec<_>>(), configuration.outgoing_voters().collect()];
        // The new half always needs a voter. The old half exists only in a joint configuration.
        for (half, is_needed) in halves.into_iter().zip([true, configuration.is_joint()]) {
            // Names must be unique only within each half, because a node that lost its disk replaces the voter of its
            // own name.
            let mut names: Vec<&str> = half.into_iter().map(named).collect();
            names.sort_unstable();
            if let Some(pair) = names.windows(2).find(|pair| pair[0] == pair[1]) {
                return Err(ConfigurationError::DuplicateName(pair[0].to_owned()));
            }
            if names.is_empty() && is_needed {
                return Err(ConfigurationError::NoVoter);
            }
        }
        // A majority in memory could commit entries that no disk has, so all voters must have the same durability.
        let mut voting = configuration.nodes.iter().filter(|node| node.standing != Standing::Learner);
        let durability = voting.next().map(|node| node.durability);
        if voting.any(|node| Some(node.durability) != durability) {
            return Err(ConfigurationError::MixedDurability);
        }
        Ok(configuration)
    }

    /// Sets how many voters the leader should keep. 0 means that it leaves them alone.
    #[must_use]
    pub fn with_voters_wanted(self, voters_wanted: u32) -> Self {
        Configuration { voters_wanted: Some(voters_wanted), ..self }
    }

    /// How many voters the leader should keep. The first configuration of a cluster does not say this, and means all
    /// its voters.
    pub fn voters_wanted(&self) -> usize {
        self.voters_wanted.map_or_else(|| self.voters().count(), |wanted| wanted as usize)
    }

    #[must_use]
    pub(crate) fn with_chosen_voters(self, mut chosen: Vec<String>) -> Self {
        chosen.sort_unstable();
        Configuration { chosen: chosen.into(), ..self }
    }

    /// The names of the nodes that an operator has chosen as voters, sorted. They vote whenever they can.
    pub fn chosen_voters(&self) -> &[String] {
        &self.chosen
    }

    /// A copy with other nodes, which says explicitly how many voters the leader should keep.
    pub fn edited(&self, edit: impl FnOnce(&mut Vec<ConfiguredNode>)) -> Result<Configuration, ConfigurationError> {
        let mut nodes = self.nodes.clone();
        edit(&mut nodes);
        let voters_wanted = Some(self.voters_wanted() as u32);
        Ok(Configuration { voters_wanted, chosen: self.chosen.clone(), ..Configuration::new(nodes)? })
    }

    /// The first step on the way to `next`, which is not joint. If other nodes vote there, this is a joint
    /// configuration (thesis 4.3), else it is `next` itself.
    pub(crate) fn towards(&self, next: &Configuration) -> Configuration {
        let was_voter = |id| self.is_voter(id);
        let mut nodes = next.nodes.clone();
        for node in &mut nodes {
            node.standing = match (was_voter(node.id), node.standing) {
                (true, Standing::Learner) => Standing::Demoting,
                (false, Standing::Voter) => Standing::Incoming,
                (_, standing) => standing,
            };
        }
        let removed = self.nodes.iter().filter(|node| was_voter(node.id) && !next.contains(node.id));
        nodes.extend(removed.map(|node| ConfiguredNode { standing: Standing::Outgoing, ..node.clone() }));
        nodes.sort_by_key(|node| node.id);
        Configuration { nodes, ..next.clone() }
    }

    /// The configuration that follows this joint one.
    pub(crate) fn settled(&self) -> Configuration {
        let mut settled = self.clone();
        settled.nodes.retain(|node| node.standing != Standing::Outgoing);
        for node in &mut settled.nodes {
            node.standing = match node.standing {
                Standing::Demoting => Standing::Learner,
                Standing::Incoming => Standing::Voter,
                standing => standing,
            };
        }
        settled
    }

    /// All nodes, sorted by id.
    pub fn nodes(&self) -> &[ConfiguredNode] {
        &self.nodes
    }

    /// The node with this id.
    pub fn get(&self, id: NodeId) -> Option<&ConfiguredNode> {
        self.nodes.binary_search_by_key(&id, |node| node.id).ok().map(|at| &self.nodes[at])
    }

    /// Whether this node is in the configuration, with any standing.
    pub fn contains(&self, id: NodeId) -> bool {
        self.get(id).is_some()
    }

    /// Whether the configuration has no nodes. This is so only before the group exists.
    pub fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }

    /// Whether a configuration change is under way.
    pub fn is_joint(&self) -> bool {
        self.nodes.iter().any(|n| matches!(n.standing, Standing::Incoming | Standing::Outgoing | Standing::Demoting))
    }

    /// The voters. In a joint configuration, these are the voters of the new half.
    pub fn voters(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.nodes.iter().filter(|n| matches!(n.standing, Standing::Voter | Standing::Incoming)).map(|n| n.id)
    }

    /// The digest depends on the nodes, and not on their votes. Ids are random, so XOR suffices.
    pub(crate) fn nodes_digest(&self) -> u64 {
        self.nodes.iter().fold(0, |digest, node| digest ^ node.id.0 as u64)
    }

    /// The nodes that only receive the log.
    pub fn learners(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.nodes.iter().filter(|node| node.standing == Standing::Learner).map(|node| node.id)
    }

    /// The voters of the old half. Only a joint configuration has any.
    pub fn outgoing_voters(&self) -> impl Iterator<Item = NodeId> + '_ {
        let joint = self.is_joint();
        self.nodes
            .iter()
            .filter(move |n| joint && !matches!(n.standing, Standing::Incoming | Standing::Learner))
            .map(|n| n.id)
    }

    /// Whether this node votes in any half.
    pub fn is_voter(&self, id: NodeId) -> bool {
        self.get(id).is_some_and(|node| node.standing != Standing::Learner)
    }

    /// Whether the nodes for which `is_among` is true can elect a leader.
    pub fn is_quorum(&self, is_among: impl Fn(NodeId) -> bool) -> bool {
        super::quorum::reached(self, is_among)
    }

    /// The encoding that is used in the log.
    pub fn encode(&self) -> Bytes {
        let nodes = self.nodes.iter().map(|node| NodeRecord {
            id: node.id.to_bytes().to_vec(),
            name: node.name.clone(),
            ephemeral: node.durability == Durability::Ephemeral,
            standing: node.standing as u32,
        });
        let (voters_wanted, chosen) = (self.voters_wanted, self.chosen.to_vec());
        ConfigurationRecord { nodes: nodes.collect(), voters_wanted, chosen }.encode_to_vec().into()
    }

    /// Decodes the form that `encode` returns.
    pub fn decode(bytes: &[u8]) -> Result<Self, ConfigurationError> {
        let record = ConfigurationRecord::decode(bytes).map_err(|_| ConfigurationError::Malformed)?;
        let nodes = record.nodes.into_iter().map(|node| {
            Some(ConfiguredNode {
                id: NodeId::from_bytes(node.id.try_into().ok()?),
                name: node.name,
                durability: if node.ephemeral { Durability::Ephemeral } else { Durability::Fsync },
                standing: match node.standing {
                    1 => Standing::Voter,
                    2 => Standing::Learner,
                    3 => Standing::Incoming,
                    4 => Standing::Outgoing,
                    5 => Standing::Demoting,
                    _ => return None,
                },
            })
        });
        let nodes = nodes.collect::<Option<Vec<_>>>().ok_or(ConfigurationError::Malformed)?;
        if record.chosen.len() > NODES_MAX {
            return Err(ConfigurationError::TooManyNodes);
        }
        let configuration = Configuration { voters_wanted: record.voters_wanted, ..Configuration::new(nodes)? };
        Ok(configuration.with_chosen_voters(record.chosen))
    }
}

#[derive(Clone, PartialEq, prost::Message)]
struct ConfigurationRecord {
    #[prost(message, repeated, tag = "1")]
    nodes: Vec<NodeRecord>,
    /// Absent in the first configuration of a cluster, because the cluster's uuid is a hash of its encoded form.
    #[prost(uint32, optional, tag = "2")]
    voters_wanted: Option<u32>,
    /// Releases up to 0.1.5 skip this field, so it raises no format version. No quorum depends on it.
    #[prost(string, repeated, tag = "3")]
    chosen: Vec<String>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct NodeRecord {
    #[prost(bytes = "vec", tag = "1")]
    id: Vec<u8>,
    #[prost(string, tag = "2")]
    name: String,
    #[prost(bool, tag = "3")]
    ephemeral: bool,
    #[prost(uint32, tag = "4")]
    standing: u32,
}
