//! The *label* of an on-disk state machine: a small file beside its state, with its last applied command, its files and
//! any known damage.
//!
//! The disaster recovery command `slimcluster recover` must check that each on-disk state machine agrees with the log
//! (rule 55), but cannot interpret every state machine's files. So the node keeps the necessary facts in the label.
//!
//! A label is one frame (see `frame.rs`) with the magic `slimlabl`, version 1 and a Protobuf body. `Label` describes
//! the fields of the body. A log position is a nested message with the term in field 1 and the index in field 2.
//!
//! The node updates the label when it opens, fsyncs or closes the state, before it imports an image, and when it finds
//! damage. An *image* is a full copy of the state from another node, and may be ahead of this node's log. The node
//! writes `NAME.label.new`, and renames it to `NAME.label`.
//!
//! A node needs no label to run, and a damaged label is treated as missing. Release 0.1.2 neither reads nor writes
//! labels. So they need no new format version, and a label may be missing or outdated.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::path::Path;

use prost::Message as _;
use slimcluster_core::machine::disk::DiskError;
use slimcluster_core::{Index, LogId, Term};

use crate::files::{open, rename};
use crate::fsync::sync_all;
use crate::{MachineFiles, disk_error, frame};

const MAGIC: [u8; 8] = *b"slimlabl";
/// A label must fit into one frame (a block with a checksum) of 1 MiB. So it lists no files if the state has more than
/// this many.
const FILES_MAX: usize = 128;
const REASON_CHARACTERS_MAX: usize = 1_000;

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Label {
    /// The last command of the state when the label was written. All later ones came from the node's own log.
    #[prost(message, required, tag = "1")]
    pub last: Position,
    /// `last` is that of an image, and the machine has not opened it yet.
    #[prost(bool, tag = "2")]
    pub is_image: bool,
    /// If the state is unusable, the reason.
    #[prost(string, optional, tag = "3")]
    pub damage: Option<String>,
    /// The names of the state machine's files, so that a missing file is noticed. Empty, numbered, temporary and
    /// `*.note` files are left out. A *numbered* file has a digit in its name, such as `journal-7`, and the state
    /// machine may delete it at any time. With more than 128 names, the list is empty.
    #[prost(string, repeated, tag = "4")]
    pub files: Vec<String>,
    /// One message for each disaster recovery since the state was last opened: the position at which the recovered log
    /// ended (field 1), and the new term (field 2).
    #[prost(message, repeated, tag = "5")]
    pub lost: Vec<LostEntries>,
    /// A command of the machine that these files belong to, while `last` names none. A removed machine and a later
    /// one may have the same name, and so the same folder.
    #[prost(message, optional, tag = "6")]
    pub first: Option<Position>,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(crate) struct Position {
    #[prost(uint64, tag = "1")]
    term: u64,
    #[prost(uint64, tag = "2")]
    index: u64,
}

/// Describes the entries that a recovery has lost: those after the entry `after`, with a term below `below_term`.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(crate) struct LostEntries {
    #[prost(message, required, tag = "1")]
    pub after: Position,
    #[prost(uint64, tag = "2")]
    pub below_term: u64,
}

impl Label {
    /// Returns `None` if the file is missing or damaged.
    pub fn read(files: &MachineFiles) -> io::Result<Option<Label>> {
        let mut bytes = Vec::new();
        match open(File::options().read(true), &files.label()) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            file => file?.take(frame::FILE_BYTES_MAX as u64).read_to_end(&mut bytes)?,
        };
        // Encoding the body again checks magic, length and checksum in one comparison.
        let is_framed = |body: &&[u8]| frame::encode(MAGIC, body).is_ok_and(|frame| frame == bytes);
        Ok(bytes.get(frame::HEADER_BYTES..).filter(is_framed).and_then(|body| Label::decode(body).ok()))
    }

    /// Any command of the machine that the files belong to.
    pub fn known_command(&self) -> Option<LogId> {
        Some(LogId::from(self.last)).filter(|last| *last != LogId::default()).or(self.first.map(LogId::from))
    }

    pub fn write(&self, files: &MachineFiles) -> io::Result<()> {
        let new = files.label().with_extension("label.new");
        let mut file = File::create(&new)?;
        file.write_all(&frame::encode(MAGIC, &self.encode_to_vec()).map_err(io::Error::other)?)?;
        sync_all(&file)?;
        rename(&new, &files.label())?;
        files.sync()
    }
}

/// Keeps the label of a running machine up to date. Drop it after the machine, and before the lock of the folder.
pub struct Labeller {
    files: MachineFiles,
    label: Label,
    /// The label on the disk. `None` if that is missing or unknown.
    written: Option<Label>,
    /// The last command of the state, while the state is open.
    open_at: Option<LogId>,
}

impl Labeller {
    pub fn new(files: MachineFiles) -> Result<Self, DiskError> {
        let written = Label::read(&files).map_err(|error| disk_error(&files.label(), &error))?;
        Ok(Labeller { files, label: written.clone().unwrap_or_default(), written, open_at: None })
    }

    /// Fails if the state has a command that a recovery has lost.
    pub fn on_opened(&mut self, last: LogId) -> Result<(), DiskError> {
        // Only a recovery that came after the state's last command can have lost it.
        let later = self.label.lost.iter().filter(|lost| last.term.0 < lost.below_term);
        // The state is beyond the end of that recovery's log, by term or by index.
        if let Some(end) = later.map(|lost| LogId::from(lost.after)).find(|end| last > *end || last.index > end.index) {
            return Err(DiskError::Damaged(format!(
                "it includes entry {}, which the log lacks: the cluster was recovered after entry {}. Recover from \
                 another node, or restore a backup",
                last.index, end.index
            )));
        }
        self.on_applied(last);
        // An empty state needs no label before its first command.
        if last != LogId::default() || self.written.is_some() {
            // A state must be readable on a full disk. The next sync writes the label.
            let _ = self.on_synced();
        }
        Ok(())
    }

    /// Names a command of this machine, before the empty files get it.
    pub fn before_first_batch(&mut self, first: LogId) -> Result<(), DiskError> {
        self.label.last = Position::default();
        self.label.first = Some(first.into());
        self.write()
    }

    pub fn on_applied(&mut self, last: LogId) {
        self.open_at = Some(last);
    }

    /// A snapshot must not count before this has succeeded, or the state would seem too old for it.
    pub fn on_synced(&mut self) -> Result<(), DiskError> {
        let Some(last) = self.open_at.map(Position::from) else { return Ok(()) };
        let folder = self.files.folder();
        let found = files_in(folder).map_err(|error| disk_error(folder, &error))?;
        let is_lasting = |(name, bytes): &(String, u64)| *bytes > 0 && !is_transient(name);
        let mut files: Vec<_> = found.into_iter().filter(is_lasting).map(|(name, _)| name).collect();
        if files.len() > FILES_MAX {
            files.clear();
        }
        // A machine does not read its whole state when it opens, so a new start does not disprove damage.
        let is_same_state = self.label.last == last && last != Position::default();
        let damage = if is_same_state { self.label.damage.take() } else { None };
        let first = self.label.first.filter(|_| last == Position::default());
        self.label = Label { last, damage, files, first, ..Label::default() };
        self.write()
    }

    /// An image may be ahead of the log. So it must not replace the state before this has succeeded.
    pub fn before_import(&mut self, last: LogId) -> Result<(), DiskError> {
        self.open_at = None;
        self.label = Label { last: last.into(), is_image: true, ..Label::default() };
        self.write()
    }

    pub fn on_damage(&mut self, reason: &str) {
        self.label.first = self.label.known_command().map(Position::from);
        // The state is given up. If it was not open, its last command is unknown, and the label gets the default.
        self.label.last = self.open_at.take().unwrap_or_default().into();
        self.label.damage = Some(reason.chars().take(REASON_CHARACTERS_MAX).collect());
        // The repair must begin even if the label cannot be written.
        let _ = self.write();
    }

    /// Writes the label if it has changed. A temporary machine, whose files are deleted when it ends, needs none.
    fn write(&mut self) -> Result<(), DiskError> {
        if self.written.as_ref() != Some(&self.label) && !self.files.is_temporary {
            // After a failed write, the label on the disk is unknown.
            self.written = None;
            self.label.write(&self.files).map_err(|error| disk_error(&self.files.label(), &error))?;
            self.written = Some(self.label.clone());
        }
        Ok(())
    }
}

impl Drop for Labeller {
    /// A machine may delete files when it closes, and these must not count as missing.
    fn drop(&mut self) {
        if self.open_at.is_some() && self.written.is_some() {
            self.label.files.retain(|name| self.files.folder().join(name).exists());
            // A drop cannot report a failure.
            let _ = self.write();
        }
    }
}

/// A machine deletes numbered and temporary files at any time, so their absence proves nothing.
fn is_transient(name: &str) -> bool {
    name.contains(|letter: char| letter.is_ascii_digit()) || name.ends_with(".new") || name.contains(".tmp")
}

/// The relative path and the size of each file below `folder`, sorted. A missing folder has none.
pub(crate) fn files_in(folder: &Path) -> io::Result<Vec<(String, u64)>> {
    let mut files = Vec::new();
    let mut paths = vec![folder.to_owned()];
    while let Some(path) = paths.pop() {
        let looked = fs::metadata(&path).and_then(|metadata| {
            // Links within the folder could form a cycle.
            if metadata.is_dir() && (path == folder || !path.is_symlink()) {
                return fs::read_dir(&path)?.try_for_each(|entry| entry.map(|entry| paths.push(entry.path())));
            }
            files.push((path.strip_prefix(folder).unwrap_or(&path).display().to_string(), metadata.len()));
            Ok(())
        });
        // Another thread of the machine may delete files meanwhile.
        crate::machine_files::unless_missing(looked)?;
    }
    // A `.note` file holds only hints that a machine can do without, so it says nothing about the state.
    files.retain(|(name, _)| !name.ends_with(".note"));
    files.sort();
    Ok(files)
}

impl From<LogId> for Position {
    fn from(id: LogId) -> Self {
        Position { term: id.term.0, index: id.index.0 }
    }
}

impl From<Position> for LogId {
    fn from(position: Position) -> Self {
        LogId::new(Term(position.term), Index(position.index))
    }
}
