//! Every version of the file that a transaction has tried to commit, and the chain of the committed ones.

use std::collections::BTreeMap;
use std::rc::Rc;

use slimcluster_core::Index;
use slimcluster_core::base::situations::{Situation, sometimes_if};
use slimcluster_pages::{Kind, PageError};

use crate::checkers::{Verdict, Violation};

/// The pages of the file.
pub(super) type Content = Vec<Page>;
pub(super) type Page = Rc<[u8]>;

/// The first bytes of the file. The default stands for the empty file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Header {
    /// SQLite's change counter, which is the place in the chain. A lost commit and the next one have the same.
    pub counter: usize,
    /// Names the version. Only the checks use it.
    pub id: usize,
}

impl Header {
    pub const BYTES: usize = 8;

    pub fn from_bytes(bytes: [[u8; 4]; 2]) -> Self {
        let [counter, id] = bytes.map(|word| u32::from_le_bytes(word) as usize);
        Header { counter, id }
    }

    pub fn to_bytes(self) -> [[u8; 4]; 2] {
        [self.counter, self.id].map(|word| (word as u32).to_le_bytes())
    }
}

pub struct Model {
    /// A read that begins now must find this counter. A caller knows that it is committed.
    pub(super) floor: usize,
    /// Damage has hidden the version of some replica, so a caller may be the first to know of a commit.
    pub(super) has_gaps: bool,
    versions: Vec<Version>,
    chain: Vec<Header>,
    /// The version that a replica had after the command at each index.
    heads: BTreeMap<Index, Header>,
}

#[derive(Default)]
struct Version {
    parent: Header,
    content: Content,
    is_hidden: bool,
    error: Option<PageError>,
}

impl Default for Model {
    fn default() -> Self {
        Model {
            floor: 0,
            has_gaps: false,
            versions: vec![Version::default()],
            chain: vec![Header::default()],
            heads: BTreeMap::new(),
        }
    }
}

impl Model {
    /// The header for the next call of [`Model::propose`].
    pub(super) fn header_after(&self, parent: Header) -> Header {
        Header { counter: parent.counter + 1, id: self.versions.len() }
    }

    pub(super) fn propose(&mut self, parent: Header, content: Content, kind: Kind) {
        self.versions.push(Version { parent, content, is_hidden: kind != Kind::Ordinary, error: None });
    }

    pub(super) fn content(&self, header: Header) -> Result<Content, Violation> {
        Ok(self.version(header)?.content.clone())
    }

    pub(super) fn last(&self) -> Header {
        self.chain[self.chain.len() - 1]
    }

    /// A replica has this version after the command at `index`.
    pub(super) fn on_applied(&mut self, index: Index, head: Header) -> Verdict {
        self.commit(head)?;
        let earlier = self.heads.range(..=index).next_back().filter(|(_, other)| other.counter > head.counter);
        let later = self.heads.range(index..).next().filter(|(_, other)| other.counter < head.counter);
        if let Some((at, other)) = earlier.or(later) {
            return Err(Violation::of("equal pages", format!("{head:?} after entry {index}, {other:?} after {at}")));
        }
        self.heads.insert(index, head);
        Ok(())
    }

    /// A transaction reads a version that must be committed. A linearizable one has begun at `floor`.
    pub(super) fn on_read(&mut self, header: Header, floor: Option<usize>) -> Verdict {
        if !self.is_committed(header) {
            return Err(Violation::of("committed reads", format!("{header:?} is read, and no replica has it")));
        }
        let Some(floor) = floor else { return Ok(()) };
        if header.counter < floor {
            return Err(Violation::of("transactions in real time", format!("{header:?} is read after commit {floor}")));
        }
        self.floor = self.floor.max(header.counter);
        Ok(())
    }

    /// A transaction shows these pages, whether from the store or from its own cache. Apart from the header, one
    /// committed version must have them all.
    pub(super) fn on_shown_rows(&self, pages: &BTreeMap<usize, Page>) -> Verdict {
        let has_pages = |header: &Header| {
            let content = &self.versions[header.id].content;
            pages.iter().all(|(number, page)| {
                let start = if *number == 0 { Header::BYTES } else { 0 };
                content.get(*number).is_some_and(|committed| committed[start..] == page[start..])
            })
        };
        if self.chain.iter().rev().any(has_pages) {
            return Ok(());
        }
        let detail = format!("no committed version has the pages {:?}", pages.keys());
        Err(Violation::of("a shown row is committed", detail))
    }

    /// A writer builds on a version that may be pending.
    pub(super) fn on_built_upon(&self, header: Header) -> Verdict {
        let Version { is_hidden, error, .. } = self.version(header)?;
        let is_pending = !self.is_committed(header);
        sometimes_if(is_pending, Situation::PendingCommitRead);
        if is_pending && (*is_hidden || error.is_some()) {
            let detail = format!("a writer reads {header:?}; hidden: {is_hidden}, error: {error:?}");
            return Err(Violation::of("no hidden or lost commit is seen", detail));
        }
        Ok(())
    }

    /// A commit has succeeded, which was called at `floor`. An empty one has the header that it has read.
    pub(super) fn on_acknowledged(&mut self, header: Header, floor: usize) -> Verdict {
        if self.has_gaps {
            self.commit(header)?;
        }
        self.on_read(header, Some(floor))
    }

    pub(super) fn on_failed(&mut self, header: Header, error: PageError) -> Verdict {
        self.versions[header.id].error = Some(error);
        if self.is_committed(header) { self.check_not_refused(header) } else { Ok(()) }
    }

    /// Adds a version and its ancestors to the chain.
    fn commit(&mut self, mut header: Header) -> Verdict {
        let mut added = Vec::new();
        while header.counter >= self.chain.len() {
            self.check_not_refused(header)?;
            added.push(header);
            header = self.version(header)?.parent;
        }
        if !self.is_committed(header) {
            let detail = format!("both {header:?} and {:?} are committed", self.chain[header.counter]);
            return Err(Violation::of("one chain of commits", detail));
        }
        self.chain.extend(added.into_iter().rev());
        Ok(())
    }

    fn check_not_refused(&self, header: Header) -> Verdict {
        let error = self.version(header)?.error.as_ref();
        sometimes_if(error.is_some(), Situation::UnknownCommitHappened);
        match error {
            None | Some(PageError::Unknown(_)) => Ok(()),
            Some(error) => Err(Violation::of("true refusals", format!("{header:?} is committed despite {error:?}"))),
        }
    }

    fn is_committed(&self, header: Header) -> bool {
        self.chain.get(header.counter) == Some(&header)
    }

    fn version(&self, header: Header) -> Result<&Version, Violation> {
        let fits = |version: &&Version| header.counter == version.parent.counter + usize::from(header.id > 0);
        let version = self.versions.get(header.id).filter(fits);
        version.ok_or_else(|| Violation::of("true pages", format!("no transaction has committed {header:?}")))
    }
}
