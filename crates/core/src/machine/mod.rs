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
//!   rising after a disaster recovery. See [`crate::format`] and [`crate::recovery`].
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
//!   Such an entry also converts a log of release 0.1.0, as [`crate::format`] describes. The leader writes one for a
//!   node that must not hold up the others; see [`Builds`].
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
//! Reading order: `state_machine`, `typed`, `host`, `session`, `to_apply`, `fenced` (commands submitted through a
//! hold), `journal`, `builds` (finds the nodes that must not hold up the others, for `group/incompatible_nodes.rs`),
//! `sample`, `comparison` and `reproduction`. The bytes are in `encoding`, `codec` and `reply`, which `decode_monitor`
//! and `scan` check. `nesting` and `guarded_state` keep those checks within the stack and the memory.
//!
//! In the code, `mutant!` marks a deliberate bug for mutation tests, and is off in normal builds. `sometimes` only
//! counts a rare situation for the simulator.

mod admission;
mod builds;
mod catalog;
mod codec;
mod comparison;
mod decode_monitor;
pub mod disk;
mod encoding;
mod entry;
mod fenced;
mod guarded_state;
mod host;
mod journal;
mod lock;
mod nesting;
mod outcome;
mod readable;
mod replicated;
mod reply;
mod reproduction;
mod sample;
mod scan;
mod session;
mod slice;
mod snapshot;
mod state_machine;
mod to_apply;
mod typed;
mod usage;
mod versions;

#[cfg(test)]
mod tests;

pub use builds::{Builds, LIBRARY};
pub use catalog::{CATALOG, CatalogCommand, CatalogMachine, CatalogReply, LISTED_MAX};
pub use codec::{
    CODEC_HUMAN_READABLE, CODEC_JSON, CODEC_MESSAGE_PACK, CODEC_USER_MIN, Codec, CodecError, Json, MessagePack,
    check_command,
};
pub(crate) use codec::{encode_message_pack, read_plain_message_pack, write_message_pack};
pub use comparison::{Difference, StateComparison, Verdict};
pub use encoding::Encoding;
pub(crate) use encoding::open_state;
pub use entry::{EntryError, MachineEntry, SessionEntry};
pub use fenced::{CODEC_FENCED, Fences, fenced_prefix};
pub(crate) use fenced::{is_refusal, unwrap as unwrap_fenced};
pub use host::Host;
pub use journal::{Journal, Missed, Place, StateEvent, event_name};
pub use lock::is_within_apply;
pub use nesting::declare_stack;
pub use outcome::{Applied, CommandOutcome, CommandStatus, Unblocked, Waiting};
pub use readable::ReadableCommands;
pub(crate) use readable::is_engine_free;
pub use replicated::{BUILT_IN, REGISTERS_WITHIN};
pub(crate) use reply::encode_message_pack_reply;
pub use reply::{decode_reply, encode_reply, failure_of_reply, reply_or_failure};
pub use reproduction::Doubts;
pub use sample::{NewSample, Sample, Sampled};
pub use session::{REPLIES_BYTES_MAX, SESSIONS_MAX, WINDOW_NUMBERS};
pub use slice::Budget;
pub use snapshot::{EncodedState, NewSnapshot, ReadBack, Written, last_commands_on_disk, version_of_snapshot};
pub use state_machine::{ApplyContext, StateMachine};
pub use to_apply::ToApply;
pub use typed::{Command, Machine, MachineError, Typed};
pub use versions::Versions;
