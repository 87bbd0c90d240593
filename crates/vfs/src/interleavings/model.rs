//! Every version that a transaction has tried to commit, as a plain SQLite database, and the chain of committed ones.

use slimcluster_pages::CommitId;

use super::Verdict;
use super::sqlite::{Outcome, Sqlite, Step};

/// The place of a version in [`Model::versions`].
pub(super) type Number = usize;

pub(super) struct Model {
    pub versions: Vec<Version>,
    /// The committed versions, in their order.
    pub chain: Vec<Number>,
    /// The versions that have caused a violation of a constraint. Later queries must see them, unless they are lost.
    pub promised: Vec<Number>,
}

pub(super) struct Version {
    id: CommitId,
    parent: Number,
    node: usize,
    image: Vec<u8>,
    /// Its node has given it up. The log may still accept it.
    pub was_lost: bool,
    /// Its program was told that it is not committed.
    pub was_refused: bool,
}

impl Model {
    pub fn new(id: CommitId, image: Vec<u8>) -> Self {
        let first = Version { id, parent: 0, node: 0, image, was_lost: false, was_refused: false };
        Model { versions: vec![first], chain: vec![0], promised: Vec::new() }
    }

    pub fn number_of(&self, id: CommitId) -> Number {
        self.versions.iter().position(|version| version.id == id).expect("a transaction has proposed each version")
    }

    pub fn is_committed(&self, version: Number) -> bool {
        self.chain.contains(&version)
    }

    /// Whether `version` is `ancestor`, or builds on it.
    pub fn includes(&self, mut version: Number, ancestor: Number) -> bool {
        while version > ancestor {
            version = self.versions[version].parent;
        }
        version == ancestor
    }

    /// Runs the steps on a copy of a version. Returns their outcomes, and the database after them.
    pub fn replay<'a>(&self, version: Number, steps: impl Iterator<Item = &'a Step>) -> (Vec<Outcome>, Sqlite) {
        let mut plain = Sqlite::of_image(&self.versions[version].image);
        (steps.map(|step| plain.perform(step)).collect(), plain)
    }

    pub fn propose(&mut self, id: CommitId, parent: Number, node: usize, image: Vec<u8>) -> Number {
        self.versions.push(Version { id, parent, node, image, was_lost: false, was_refused: false });
        self.versions.len() - 1
    }

    /// All nodes have this last commit. `image` reads their file.
    pub fn on_applied(&mut self, head: CommitId, image: impl FnOnce() -> Vec<u8>) -> Verdict {
        let head = self.number_of(head);
        let last = self.chain[self.chain.len() - 1];
        if head == last {
            return Ok(());
        }
        if !self.includes(head, last) {
            return Err(format!("one chain of commits: version {head} follows version {last}"));
        }
        self.chain = (0..=head).filter(|version| self.includes(head, *version)).collect();
        if let Some(refused) = self.chain.iter().find(|version| self.versions[**version].was_refused) {
            return Err(format!("true refusals: version {refused} is committed"));
        }
        let [found, expected] = [&image(), &self.versions[head].image].map(|image| Sqlite::of_image(image).dump());
        if found == expected { Ok(()) } else { Err(format!("true commits: the file has {found}, and not {expected}")) }
    }

    /// The next writer of this node would build on `latest`. So the node has lost its other uncommitted versions.
    pub fn on_latest(&mut self, node: usize, latest: CommitId) {
        let latest = self.number_of(latest);
        for version in 0..self.versions.len() {
            let is_kept = self.is_committed(version) || self.includes(latest, version);
            self.versions[version].was_lost |= self.versions[version].node == node && !is_kept;
        }
    }
}
