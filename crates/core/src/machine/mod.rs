//! The user's state machines, and the host that applies every committed command to them at most once.
//!
//! # Terms
//!
//! * The *host* is the type [`Host`], which runs the state machines of one node. It is not a computer.
//! * A *machine* is a state machine. A *machine on disk* keeps its state in files instead of memory.
//! * A *run* is a sequence of consecutive log entries of one term, kind and machine.
//! * A *session* deduplicates the commands of one process, so that a retry is not applied twice.
//! * An *announcement* is a log entry in which a node says which commands of a machine its build can read.
//! * *Admission* is the check that all nodes have announced that they can read a command.
//! * A *fence* names the lock or leadership that the sender of a command must still have when it is applied.
//! * A *deadline* is a timer of a machine, in log time.
//! * The *version in force* of a machine is the lowest `StateMachine::VERSION` that a node has announced.
//! * The *built-in machine* is the library's own state machine for locks and keys. Every node has it.
//! * An *era* is the format version of the log, with the *recovery base*: an offset that keeps ids and fencing tokens
//!   rising after a disaster recovery. See [`crate::log::format`] and [`crate::log::recovery`].
//! * A *generation* counts the starts of a node's process.
//! * Apply *halts* if it must not continue. The node reports the reason, and skips no entry.
//!
//! # How entries are applied
//!
//! A user writes a [`StateMachine`]: plain serde types and one method. [`Typed`] puts it behind a lock that apply and
//! readers share, and hides its types behind the trait [`Machine`]. The [`Host`] of a group gets the committed log
//! entries and applies them in slices. A machine gets the commands of a run in one call ([`ToApply`]), and locks once
//! for them. The effect of an entry depends only on the entry and the replicated state:
//!
//! * *Command*: the host looks up the command in its session, which remembers the applied commands of one process. A
//!   command of an unknown session is never applied. A command is not applied if it was applied before, or if its owner
//!   no longer waits for it. A copy of an applied command gets the same reply, if the reply is still kept. During a
//!   deployment, a command that some node cannot read yet is refused. So is a command whose fence no longer holds.
//! * *Session*: opens a session for one process start of one node, or closes a session.
//! * *Machine*: says which commands of a state machine a node can read. The first such entry gives the machine its id.
//!   Such an entry also converts a log of release 0.1.0, as [`crate::log::format`] describes. The leader writes one for
//!   a node that must not hold up the others; see [`Builds`].
//! * *Noop*, *Configuration*: nothing to apply.
//!
//! Apply never skips an entry, because replicas would then differ silently. It waits at a command for a machine that
//! the application has not registered yet. It halts at a command that it cannot decode or that makes the machine panic.
//!
//! A machine on disk gets its commands from the host, too, but applies them later; see [`disk`]. Thousands
//! of databases need no announcement each, because `catalog` lists them.
//!
//! A reply that cannot be encoded does not halt apply: the caller gets the reason in its place.
//!
//! From time to time, the host takes a [`Sample`] of the states, which the nodes compare.
//!
//! A machine may emit events. Its [`Journal`] keeps the latest ones for subscribers.
//!
//! The replicated state (sessions, names, machines) can be serialised. The same log gives the same bytes on every
//! replica, provided that the user's `Serialize` has a fixed order (a `BTreeMap`, not a `HashMap`).
//!
//! Deliberately absent: a clock (log time comes with the entry), retries (a command that fails halts apply), and a
//! query type (readers borrow the state).
//!
//! | Folder | Subject |
//! |---|---|
//! | `typed` | A user's state machine, behind a lock and a trait without its types |
//! | `host` | Applies the log, deduplicates commands, and writes snapshots |
//! | `builds` | Which node can read which commands, during a deployment |
//! | `encoding` | The bytes of commands, replies and states |
//! | `checks` | Whether a state loads, and is the same on all nodes |
//! | `disk` | Machines that keep their state in files |
//!
//! In the code, `mutant!` marks a deliberate bug for mutation tests, and is off in normal builds. `sometimes` only
//! counts a rare situation for the simulator.

mod builds;
mod catalog;
mod checks;
pub mod disk;
mod encoding;
mod host;
mod typed;

#[cfg(test)]
mod tests;

pub use builds::builds::{Builds, LIBRARY};
pub use builds::entry::{EntryError, MachineEntry, SessionEntry};
pub use builds::format_needed::format_raised_by;
pub use builds::readable::ReadableCommands;
pub use builds::versions::Versions;
pub use catalog::{CATALOG, CatalogCommand, CatalogMachine, CatalogReply, LISTED_MAX};
pub use checks::comparison::{Difference, StateComparison, Verdict};
pub use checks::loadability::{Decision, Finding, Loadability};
pub use checks::reproduction::Doubts;
pub use checks::sample::{NewSample, Sample, Sampled};
pub use encoding::codec::{
    CODEC_HUMAN_READABLE, CODEC_JSON, CODEC_MESSAGE_PACK, CODEC_USER_MIN, Codec, CodecError, Json, MessagePack,
    check_command,
};
pub(crate) use encoding::codec::{encode_message_pack, read_plain_message_pack, write_message_pack};
pub use encoding::encoding::Encoding;
pub(crate) use encoding::encoding::open_state;
pub use encoding::nesting::declare_stack;
pub(crate) use encoding::reply::encode_message_pack_reply;
pub use encoding::reply::{decode_reply, encode_reply, failure_of_reply, reply_or_failure};
pub use host::host::Host;
pub use host::outcome::{Applied, CommandOutcome, CommandStatus, Unblocked, Waiting};
pub use host::replicated::{BUILT_IN, REGISTERS_WITHIN};
pub use host::session::{REPLIES_BYTES_MAX, SESSIONS_MAX, WINDOW_NUMBERS};
pub use host::slice::Budget;
pub use host::snapshot::{EncodedState, NewSnapshot, Written, last_commands_on_disk, version_of_snapshot};
pub use typed::fenced::{CODEC_FENCED, Fences, fenced_prefix};
pub(crate) use typed::fenced::{is_refusal, unwrap as unwrap_fenced};
pub use typed::journal::{Journal, Missed, Place, StateEvent, event_name};
pub use typed::lock::is_within_apply;
pub use typed::state_machine::{ApplyContext, StateMachine};
pub use typed::to_apply::ToApply;
pub use typed::typed::{Command, Machine, MachineError, Typed};
