//! The interface for users: a state machine, and the context that `apply` gets.

use std::cell::{Cell, RefCell};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;
use xxhash_rust::xxh3::xxh3_64;

use super::journal::{LostEvent, StateEvent, UntypedEvent};
use crate::base::random::Random;
use crate::log::format::{Era, FORMAT_RAISED, LogFormat};
use crate::machine::encoding::encoding::Encoding;
use crate::{CommandId, Index, LogTime, MachineId, RunHeader, Term, WallTime};

/// A replicated state: every node applies the same commands in the same order.
///
/// `apply` must be deterministic: a function of the state, the command and the context. It must not read a clock, draw
/// unseeded random numbers, perform I/O, or depend on the order of a `HashMap`. A panic in `apply` happens on every
/// node. It halts apply, and the node reports the reason. No command is ever skipped. The nodes compare their states,
/// and report the problem `replicas_differ` if `apply` has not kept these rules.
///
/// ```
/// # mod slimcluster { pub use slimcluster_core::{LogTime, machine::{ApplyContext, StateMachine}}; }
/// use std::collections::BTreeMap;
///
/// use serde::{Deserialize, Serialize};
/// use slimcluster::{ApplyContext, StateMachine};
///
/// #[derive(Default, Serialize, Deserialize)]
/// struct Stock(BTreeMap<String, u32>);
///
/// #[derive(Serialize, Deserialize)]
/// enum Command {
///     Deliver { item: String, count: u32 },
///     Order { item: String },
/// }
///
/// impl StateMachine for Stock {
///     type Command = Command;
///     /// How many are left, or why the command was refused.
///     type Reply = Result<u32, String>;
///
///     fn apply(&mut self, _: &ApplyContext, command: Command) -> Self::Reply {
///         match command {
///             Command::Deliver { item, count } => {
///                 let left = self.0.entry(item).or_default();
///                 *left += count;
///                 Ok(*left)
///             }
///             Command::Order { item } => match self.0.get_mut(&item) {
///                 Some(left) if *left > 0 => {
///                     *left -= 1;
///                     Ok(*left)
///                 }
///                 _ => Err(format!("{item} is sold out")),
///             },
///         }
///     }
/// }
///
/// // A unit test needs no cluster.
/// let (mut stock, cx) = (Stock::default(), ApplyContext::for_test());
/// assert_eq!(stock.apply(&cx, Command::Deliver { item: "tea".into(), count: 1 }), Ok(1));
/// assert_eq!(stock.apply(&cx, Command::Order { item: "tea".into() }), Ok(0));
/// assert!(stock.apply(&cx, Command::Order { item: "tea".into() }).is_err());
/// ```
pub trait StateMachine: Default + Serialize + DeserializeOwned + Send + Sync + 'static {
    /// The commands that change the state.
    ///
    /// Commands are encoded as MessagePack with the names of variants and fields, unless the cluster is configured
    /// otherwise. `submit` refuses a command that cannot be decoded again, or whose bytes would be read as text. Then
    /// set [`HUMAN_READABLE`](StateMachine::HUMAN_READABLE). As in JSON, a `Some(None)` of an `Option<Option<T>>` comes
    /// back as `None`. `Reply` and the state itself are encoded in the same way, but replies to JSON commands are JSON.
    type Command: Serialize + DeserializeOwned + Send + 'static;
    /// The result of `apply`, returned to the caller of `submit`. Application errors are values of this type. A reply
    /// that cannot be encoded or decoded fails only that call.
    type Reply: Serialize + DeserializeOwned + Send + 'static;

    /// The version of this state machine. Raise it when `apply` must behave differently for an old command, and ask
    /// [`ApplyContext::version`] which behaviour is in force. It changes when the last node runs the new build.
    const VERSION: u32 = 1;

    /// Whether `apply` may run on the node's own thread. `apply` must then always take well under 1 ms.
    const INLINE: bool = false;

    /// Whether commands, replies and the state are MessagePack in serde's human-readable mode, in which each type takes
    /// the form that it has in JSON. Set it if an `IpAddr`, a `Vec<u8>` or another type with a compact form stands
    /// within `#[serde(tag)]`, `untagged` or `flatten`. A `Vec<u8>` then takes up to twice the room.
    ///
    /// You can set it for a machine that has data. It takes effect once all nodes run release 0.1.6 or later, and then
    /// ends the way back to older releases. A codec of your own still encodes the commands.
    const HUMAN_READABLE: bool = false;

    /// Whether a node makes copies of the state in the background, to check that it can be loaded and to compare it
    /// with the other nodes. `Deserialize` and `Drop` run on those copies. Set it to `false` for a huge state, for a
    /// `Deserialize` or `Drop` with side effects, or for a `Serialize` whose order depends on the process.
    ///
    /// The price: a snapshot that cannot be loaded replaces the log unnoticed, and the next start fails. Replicas that
    /// differ stay unnoticed too, even by `slimcluster compare`. So test a restart from a snapshot yourself.
    const BACKGROUND_CHECKS: bool = true;

    /// Only the built-in state machine overrides this.
    #[doc(hidden)]
    const ENCODING: Encoding<Self> = Encoding::ANY;

    /// The lowest version that can read `command`. Override it for a command that uses a new field of an old variant.
    /// New variants need no version, because every node announces the variants that it can read.
    fn since(_command: &Self::Command) -> u32 {
        1
    }

    /// Returns a copy of the state if that is cheap, for example because the state consists of `Arc`s or persistent
    /// maps. The usual body is `Some(self.clone())`. Later commands must not change the copy.
    ///
    /// A node saves its state from time to time, and applies no commands meanwhile. That takes seconds for some hundred
    /// megabytes. If every state machine of a node offers a copy, commands pause only while the copies are made.
    /// Another thread then writes them.
    fn frozen(&self) -> Option<Self> {
        None
    }

    /// Applies one command. It must be deterministic. A node applies the newest part of its log again after each start,
    /// so a new build must give the same result for every old command.
    fn apply(&mut self, cx: &ApplyContext, command: Self::Command) -> Self::Reply;

    /// When to call [`on_deadline`](StateMachine::on_deadline), in the log's own time. The nodes ask after each
    /// command, after each `on_deadline`, and when another [`version`](ApplyContext::version) comes into force. The
    /// usual body looks up the first item of a sorted list.
    ///
    /// A new build must give the same deadlines as the old one, until its version is in force.
    ///
    /// While no deadline is pending, an idle cluster writes nothing to its log. While a deadline is pending, the leader
    /// records the passing time with empty log entries: at least every 10 s, and when the deadline arrives.
    ///
    /// ```
    /// # mod slimcluster { pub use slimcluster_core::{LogTime, machine::{ApplyContext, StateMachine}}; }
    /// use std::collections::BTreeSet;
    /// use std::time::Duration;
    ///
    /// use serde::{Deserialize, Serialize};
    /// use slimcluster::{ApplyContext, LogTime, StateMachine};
    ///
    /// /// Keeps each name for a minute.
    /// #[derive(Default, Serialize, Deserialize)]
    /// struct Visitors {
    ///     /// Concurrent commands have the same log time, so the time alone is no key.
    ///     by_end: BTreeSet<(LogTime, String)>,
    /// }
    ///
    /// impl StateMachine for Visitors {
    ///     type Command = String;
    ///     type Reply = ();
    ///
    ///     fn apply(&mut self, cx: &ApplyContext, name: String) {
    ///         self.by_end.insert((cx.log_time() + Duration::from_secs(60), name));
    ///     }
    ///
    ///     fn deadline(&self, _: &ApplyContext) -> Option<LogTime> {
    ///         self.by_end.first().map(|(end, _)| *end)
    ///     }
    ///
    ///     fn on_deadline(&mut self, cx: &ApplyContext) {
    ///         self.by_end.retain(|(end, _)| *end > cx.log_time());
    ///     }
    /// }
    ///
    /// let (mut visitors, cx) = (Visitors::default(), ApplyContext::for_test());
    /// (0..100).for_each(|number| visitors.apply(&cx, format!("visitor {number}")));
    /// assert_eq!(visitors.by_end.len(), 100);
    ///
    /// let end = visitors.deadline(&cx).unwrap();
    /// visitors.on_deadline(&cx.with_log_time(end));
    /// assert!(visitors.by_end.is_empty());
    /// ```
    fn deadline(&self, _cx: &ApplyContext) -> Option<LogTime> {
        None
    }

    /// Called once the deadline has come, on all nodes at the same place of the log, before the next command. The same
    /// rules apply as for [`apply`](StateMachine::apply).
    ///
    /// It must then change what `deadline` returns. If much work is due, do a part of it and leave the deadline in the
    /// past: the next call comes with the next log entry, at most a few milliseconds later.
    ///
    /// Implement it if `deadline` ever returns a time. Otherwise the state machine halts with a message.
    fn on_deadline(&mut self, _cx: &ApplyContext) {
        panic!("this state machine has a deadline, so it must implement `on_deadline`, too");
    }
}

/// The values that `apply` may use besides state and command. They come from the log and are equal on every node.
#[derive(Debug)]
pub struct ApplyContext {
    pub(in crate::machine) index: Index,
    pub(in crate::machine) term: Term,
    pub(in crate::machine) log_time: LogTime,
    pub(in crate::machine) wall_time: WallTime,
    pub(in crate::machine) machine: MachineId,
    pub(in crate::machine) command: CommandId,
    pub(in crate::machine) version: u32,
    /// How the command is encoded. It differs from the default only in a log of release 0.1.0.
    pub(in crate::machine) format: LogFormat,
    /// The format version and the recovery base of the log.
    pub(in crate::machine) era: Era,
    /// This process has submitted the command. Machines never see this, because it differs between the nodes.
    pub(in crate::machine) is_own: bool,
    /// How often `rng` was called for this command. Each call gets another seed.
    pub(in crate::machine) draws: Cell<u64>,
    /// The events of the present call. After a panic, nobody reads them.
    pub(in crate::machine) emitted: AssertUnwindSafe<RefCell<Vec<UntypedEvent>>>,
}

impl ApplyContext {
    pub(crate) fn new(header: &RunHeader, index: Index, command: CommandId, version: u32) -> Self {
        let RunHeader { term, log_time, wall_time, machine, .. } = *header;
        ApplyContext {
            index,
            term,
            log_time,
            wall_time,
            machine,
            command,
            version,
            format: Default::default(),
            era: Default::default(),
            is_own: Default::default(),
            draws: Default::default(),
            emitted: Default::default(),
        }
    }

    /// A context for calling [`apply`](StateMachine::apply), `deadline` or `on_deadline` in a plain unit test. It has
    /// index 1 and version 1, and both its times are 0. The `with_` methods change these.
    ///
    /// ```
    /// # mod slimcluster { pub use slimcluster_core::{Index, machine::{ApplyContext, StateEvent, StateMachine}}; }
    /// # use serde::{Deserialize, Serialize};
    /// use slimcluster::{ApplyContext, Index, StateEvent, StateMachine};
    ///
    /// #[derive(Default, Serialize, Deserialize)]
    /// struct Tickets;
    ///
    /// #[derive(Debug, PartialEq, Serialize)]
    /// struct Sold(u64);
    /// impl StateEvent for Sold {}
    ///
    /// impl StateMachine for Tickets {
    ///     type Command = ();
    ///     type Reply = u64;
    ///
    ///     fn apply(&mut self, cx: &ApplyContext, (): ()) -> u64 {
    ///         let id = cx.recovery_base() + cx.index().0;
    ///         cx.emit(Sold(id));
    ///         id
    ///     }
    /// }
    ///
    /// let cx = ApplyContext::for_test().with_index(Index(7));
    /// assert_eq!(Tickets.apply(&cx, ()), 7);
    /// assert_eq!(cx.emitted::<Sold>(), [Sold(7).into()]);
    /// ```
    pub fn for_test() -> Self {
        // The arguments are the index, the two times, and no recovery base.
        ApplyContext::for_script(1, LogTime(0), WallTime(0), None)
    }

    /// Sets the [`index`](ApplyContext::index) in a test.
    #[must_use]
    pub fn with_index(self, index: Index) -> Self {
        ApplyContext { index, ..self }
    }

    /// Sets the [`log_time`](ApplyContext::log_time) in a test.
    #[must_use]
    pub fn with_log_time(self, log_time: LogTime) -> Self {
        ApplyContext { log_time, ..self }
    }

    /// Sets the [`wall_time`](ApplyContext::wall_time) in a test.
    #[must_use]
    pub fn with_wall_time(self, wall_time: WallTime) -> Self {
        ApplyContext { wall_time, ..self }
    }

    /// Sets the [`version`](ApplyContext::version) in a test.
    #[must_use]
    pub fn with_version(self, version: u32) -> Self {
        ApplyContext { version, ..self }
    }

    /// The events of the type `E` that were [emitted](ApplyContext::emit) through this context, for a test.
    pub fn emitted<E: StateEvent>(&self) -> Vec<Arc<E>> {
        self.emitted.borrow().iter().filter_map(UntypedEvent::typed).collect()
    }

    /// The context for the scripted tests of our own state machines. With a recovery `base`, the log has format 6.
    #[doc(hidden)]
    pub fn for_script(index: u64, log_time: LogTime, wall_time: WallTime, base: Option<u64>) -> Self {
        ApplyContext {
            index: Index(index),
            term: Term(1),
            log_time,
            wall_time,
            machine: MachineId(0),
            command: CommandId::NONE,
            version: 1,
            format: LogFormat::default(),
            era: Era { base: base.unwrap_or(0), raised_to: if base.is_some() { FORMAT_RAISED } else { 0 } },
            is_own: false,
            draws: Cell::default(),
            emitted: AssertUnwindSafe::default(),
        }
    }

    /// Creates a context with an id that no command has.
    pub(in crate::machine) fn without_command(header: &RunHeader, index: Index, version: u32) -> Self {
        ApplyContext::new(header, index, CommandId::NONE, version)
    }

    /// Makes this the context of another command of the same run.
    #[inline]
    pub(in crate::machine) fn move_to(&mut self, index: Index, command: CommandId) {
        self.index = index;
        self.command = command;
        self.draws = Cell::new(0);
    }

    /// The command's position in the log. It is unique and rising. For an id or a fencing token, add
    /// [`recovery_base`](ApplyContext::recovery_base). `on_deadline` gets the position of the first entry after the
    /// deadline.
    pub fn index(&self) -> Index {
        self.index
    }

    /// A number that is 0 at first, and rises with each `slimcluster restore` or `slimcluster recover`.
    ///
    /// Both take the state and the log back, but clients still know the ids from before. So add this number to your
    /// counter, or to [`index`](ApplyContext::index). The sum never repeats, unless you count more than 50,000 per
    /// second on average. The base stays below 10^14. To notice a recovery, keep the base in your state.
    pub fn recovery_base(&self) -> u64 {
        self.era.base
    }

    /// Whether the log has format version 6 or later, so that no node of release 0.1.2 applies this command.
    #[doc(hidden)]
    pub fn has_format_6(&self) -> bool {
        self.era.is_raised()
    }

    pub(crate) fn term(&self) -> Term {
        self.term
    }

    /// The log's own time, for durations such as leases. It never decreases, and stands still while there is no leader.
    pub fn log_time(&self) -> LogTime {
        self.log_time
    }

    /// The leader's wall clock when it took the command, for display and dates. It may jump, even backwards.
    pub fn wall_time(&self) -> WallTime {
        self.wall_time
    }

    /// The version of the state machine that is in force at this command: the lowest [`StateMachine::VERSION`] of all
    /// nodes. The log says when it changes, so it is the same on every node and in every replay.
    pub fn version(&self) -> u32 {
        self.version
    }

    /// The id of the command, by which `resubmit` finds it. In `on_deadline`, it is an id that no command has.
    pub fn command(&self) -> CommandId {
        self.command
    }

    /// Gives `event` to the subscribers of this state machine, on every node. They get it after this call of `apply` or
    /// `on_deadline` has returned. An event of `deadline` is ignored.
    ///
    /// Events must be as deterministic as the state. A new build must emit the same events as the old one, until its
    /// [`version`](ApplyContext::version) is in force.
    pub fn emit<E: StateEvent>(&self, event: E) {
        let event = UntypedEvent::new(event);
        self.emitted.borrow_mut().push(event);
    }

    /// Takes the place of an event that other nodes emit here, and that this build cannot make. `name` is the
    /// `disk::event_name` of its type. The subscribers of that type learn that they have missed an event.
    #[doc(hidden)]
    pub fn emit_lost(&self, name: String) {
        self.emit(LostEvent(name));
    }

    /// Returns the context as another replica gets it for the same command: with no random numbers drawn yet.
    #[must_use]
    pub fn again(&self) -> Self {
        ApplyContext { draws: Cell::new(0), emitted: AssertUnwindSafe::default(), ..*self }
    }

    /// Returns a random generator that is seeded from the log: the same on every node, and a new one at each call. Do
    /// not use it for secrets, because anyone who can read the log can compute its numbers.
    pub fn rng(&self) -> Random {
        let draw = self.draws.get();
        self.draws.set(draw + 1);
        // Seed only from the entry itself, because nodes may cut the log into different runs.
        let fields = [
            self.index.0,
            self.term.0,
            self.log_time.0,
            self.wall_time.0,
            self.machine.0,
            self.command.session.0,
            self.command.number,
            draw,
        ];
        let mut seed = [0u8; 64];
        for (slot, field) in seed.as_chunks_mut().0.iter_mut().zip(fields) {
            *slot = field.to_le_bytes();
        }
        Random::new(xxh3_64(&seed))
    }
}
