//! The deprecated conformance suites of release 0.1.0, which run all tests of a plug-in within one `#[test]`.
//!
//! A *promise* is one test function in `storage.rs`, `transport.rs` or `codec.rs`. Each case of a suite keeps its old
//! name, and calls such a function. New code uses the macros in `macros.rs` instead.
//!
//! The functions that create a suite have no `#[deprecated]`. Each shares its name with a module, and a program that
//! imports the module would get the warning.
//!
//! A suite keeps the plug-in under test in its field `given`. In the lists of cases, the first word names the method of
//! that value which runs or skips the case: `any` always runs it, while `durable`, for example, skips it for a storage
//! in memory.

#![allow(deprecated, reason = "this file defines the deprecated items")]

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, AtomicU32, Ordering};

use bytes::Bytes;
use slimcluster_core::machine::CODEC_USER_MIN;

use super::report::{Case, Report, Selection};
use super::storage::{Fault, Trial};
use super::transport::Network;
use crate::discovery::BoxFuture;
use crate::transport::{BindOptions, Endpoint};
use crate::{Codec, CodecError, Durability, StartError, Storage, Transport};

/// The error is the reason why a case was skipped. A failing case panics.
type CaseResult = Result<(), &'static str>;

/// Lists cases. Each has the method that runs it, its name, and the name of its promise if that differs.
macro_rules! cases {
    ($module:ident: $($how:ident $name:ident $(= $promise:ident)?,)*) => {
        &[$((stringify!($name), |given| given.$how(cases!(@promise $module $($promise)? $name))),)*]
    };
    // The first name counts: that of the promise if the case has given one, and otherwise that of the case.
    (@promise $module:ident $promise:ident $($name:ident)?) => {
        super::$module::$promise
    };
}

/// The methods that all suites have.
macro_rules! suite {
    ($subject:literal, $cases:expr) => {
        /// Draws the random cases from this seed. The report prints it.
        pub fn seed(mut self, seed: u64) -> Self {
            self.selection.seed = seed;
            self
        }

        /// Runs only the case with this name.
        pub fn only(mut self, name: &str) -> Self {
            self.selection.only = Some(name.to_owned());
            self
        }

        /// Runs the cases.
        ///
        /// # Panics
        /// With the report, if a promise was not kept.
        #[deprecated(note = "use `storage_tests!`, `transport_tests!` or `codec_tests!`")]
        #[track_caller]
        pub fn check(self) {
            self.report().assert_kept();
        }

        /// Runs the cases and returns the findings, for a test that expects a breach.
        ///
        /// # Panics
        /// If `only` has named an unknown case.
        #[deprecated(note = "use `storage_tests!`, `transport_tests!` or `codec_tests!`")]
        pub fn report(self) -> Report {
            Report::of($subject, self.selection, $cases, self.given)
        }
    };
}

/// Sets or removes the fault of the medium under a storage.
#[deprecated(note = "`storage_tests!(failing: ..)` takes any closure")]
pub type Inject = Box<dyn Fn(Option<Fault>) + Send + Sync>;

/// The promises of a [`Storage`] as one test.
#[deprecated(note = "use `storage_tests!`")]
#[must_use = "nothing runs before `check` or `report`"]
pub struct StorageContract {
    given: Storages,
    selection: Selection,
}

/// Opens a new storage with this name, in a test fixture.
type NewTrial = Arc<dyn Fn(&str) -> Trial + Send + Sync>;

struct Storages {
    durability: Durability,
    /// Makes storages without faults.
    healthy: NewTrial,
    /// Makes storages whose medium fails on request. Set by `with_faults`.
    failing: Option<NewTrial>,
}

/// Deprecated: use [`storage_tests!`](crate::storage_tests). Each call of `make` gets another name, and must return a
/// new storage.
pub fn storage<S: Storage>(make: impl Fn(&str) -> S + Send + Sync + 'static) -> StorageContract {
    // Make one storage only to ask for its durability. The argument is just its name.
    let durability = make("durability").durability();
    let open: fn(S) -> Trial = if durability == Durability::Ephemeral { Trial::ephemeral } else { Trial::durable };
    let healthy = Arc::new(move |name: &str| open(make(name)));
    let given = Storages { durability, healthy, failing: None };
    StorageContract { given, selection: Selection::default() }
}

impl StorageContract {
    /// Adds the cases in which the medium fails. `make` returns a storage, and the function that makes it fail.
    pub fn with_faults<S: Storage>(mut self, make: impl Fn(&str) -> (S, Inject) + Send + Sync + 'static) -> Self {
        self.given.failing = Some(Arc::new(move |name| Trial::failing(make(name))));
        self
    }

    suite!("storage", STORAGE);
}

/// A name that no other storage of this process gets.
fn new_name() -> String {
    static GIVEN: AtomicU32 = AtomicU32::new(0);
    format!("storage_{}", GIVEN.fetch_add(1, Ordering::Relaxed))
}

impl Storages {
    fn any(&self, promise: fn(Trial)) -> CaseResult {
        promise((self.healthy)(&new_name()));
        Ok(())
    }

    fn durable(&self, promise: fn(Trial)) -> CaseResult {
        if self.durability == Durability::Ephemeral { Err("it says that it is ephemeral") } else { self.any(promise) }
    }

    fn ephemeral(&self, promise: fn(Trial)) -> CaseResult {
        if self.durability == Durability::Ephemeral { self.any(promise) } else { Err("it says that it is durable") }
    }

    fn failing(&self, promise: fn(Box<dyn Fn() -> Trial>)) -> CaseResult {
        let failing = self.failing.clone().ok_or("no medium that can fail was given: `with_faults`")?;
        promise(Box::new(move || failing(&new_name())));
        Ok(())
    }
}

const STORAGE: &[Case<Storages>] = cases! { storage:
    any a_new_storage_is_empty,
    any what_is_acknowledged_is_read_back = acknowledged_runs_are_read_back,
    any a_batch_is_executed_in_order,
    any a_run_cuts_off_what_stands_at_its_place_and_behind = a_run_replaces_everything_from_its_first_index_on,
    any a_fetch_keeps_to_its_range,
    any a_fetch_keeps_to_its_bytes_and_gives_one_entry_at_least = a_fetch_keeps_to_its_bytes_but_returns_an_entry,
    any a_fetch_of_what_is_not_there_is_empty = a_fetch_of_missing_entries_is_empty,
    any large_runs_are_kept_whole,
    any the_log_of_a_formed_cluster_starts_behind_its_founding_entry = the_log_of_a_formed_cluster_starts_at_index_2,
    any preparing_and_idling_change_nothing_and_come_to_rest = prepare_and_idle_change_nothing,
    any readers_see_what_is_acknowledged_while_the_writer_writes = readers_see_acknowledged_runs_at_once,
    any a_run_that_leaves_a_hole_is_refused_and_stops_the_storage = a_run_that_leaves_a_hole_stops_the_storage,
    any random_histories_agree_with_a_plain_list = random_changes_agree_with_a_plain_list,
    any a_snapshot_is_read_back,
    any the_storage_says_what_it_holds,
    any a_closed_storage_takes_no_snapshot,
    any freeing_the_log_keeps_the_later_entries,
    any a_log_begins_anew_after_a_snapshot_of_another_node,
    ephemeral every_open_of_an_ephemeral_storage_is_a_new_node,
    durable every_open_raises_the_generation,
    durable the_identity_of_the_first_open_stays,
    durable another_cluster_id_is_refused_and_changes_nothing = another_cluster_id_is_refused,
    durable a_storage_has_one_holder_at_a_time,
    durable term_and_vote_survive,
    durable acknowledged_runs_survive,
    durable each_phase_of_the_identity_survives,
    durable a_joining_node_stays_with_its_cluster,
    durable the_tail_ends_the_log,
    durable the_newest_snapshot_survives,
    durable the_peers_are_remembered,
    durable many_restarts_lose_nothing,
    failing what_is_acknowledged_is_there_when_the_process_ends_at_once = acknowledged_writes_survive_a_killed_process,
    failing what_cannot_be_synced_is_not_acknowledged = a_write_that_cannot_be_synced_fails,
    failing a_failed_write_stops_the_storage_for_good = a_failed_write_stops_the_storage,
    failing term_and_vote_are_kept_before_the_runs_of_their_batch = term_and_vote_are_written_before_runs,
    failing a_full_medium_is_back_pressure_and_no_failure = a_full_medium_is_not_a_failure,
};

/// The promises of a [`Transport`] as one test.
#[deprecated(note = "use `transport_tests!`")]
#[must_use = "nothing runs before `check` or `report`"]
pub struct TransportContract {
    given: Transports,
    selection: Selection,
}

/// Each call returns the transport of another node.
struct Transports(Arc<dyn Fn() -> SharedTransport + Send + Sync>);

#[derive(Clone)]
struct SharedTransport(Arc<dyn Transport>);

impl Transport for SharedTransport {
    fn validate(&self) -> Result<(), StartError> {
        self.0.validate()
    }

    fn bind(&self, options: BindOptions) -> BoxFuture<'_, Result<Endpoint, StartError>> {
        self.0.bind(options)
    }
}

/// Deprecated: use [`transport_tests!`](crate::transport_tests). Each call of `make` gets another number, from 1, and
/// must return the transport of another node in the same network.
pub fn transport<T: Transport>(make: impl Fn(u16) -> T + Send + Sync + 'static) -> TransportContract {
    let number = AtomicU16::new(1);
    let next = move || SharedTransport(Arc::new(make(number.fetch_add(1, Ordering::Relaxed))));
    TransportContract { given: Transports(Arc::new(next)), selection: Selection::default() }
}

impl TransportContract {
    /// Allows addresses that other hosts can reach. The promises always allow them, so this call is not required.
    pub fn allow_insecure(self) -> Self {
        self
    }

    suite!("transport", TRANSPORT);
}

impl Transports {
    /// A node that binds again gets the same transport.
    fn network(&self) -> Network {
        let next = Arc::clone(&self.0);
        let nodes = RefCell::new(BTreeMap::new());
        Network::new(move |node| nodes.borrow_mut().entry(node).or_insert_with(&*next).clone())
    }

    fn any<F: Future<Output = ()>>(&self, promise: fn(Network) -> F) -> CaseResult {
        super::transport::run(promise(self.network()));
        Ok(())
    }

    fn multicast<F: Future<Output = ()>>(&self, promise: fn(Network) -> F) -> CaseResult {
        let mut has_group = false;
        super::transport::run(async {
            has_group = self.network().bind(1).await.expect("the node binds").multicast.is_some();
        });
        if has_group { self.any(promise) } else { Err("it has no multicast group") }
    }
}

const TRANSPORT: &[Case<Transports>] = cases! { transport:
    any a_node_is_reached_at_its_address,
    any datagrams_arrive_whole,
    any a_burst_of_datagrams_is_neither_joined_nor_altered = a_burst_of_datagrams_is_not_altered,
    any a_datagram_longer_than_the_buffer_fills_it = a_long_datagram_is_cut_to_the_buffer,
    any the_source_of_a_datagram_can_be_answered,
    any sending_a_datagram_to_nobody_harms_nobody = a_closed_port_does_not_harm_the_sender,
    any what_nobody_receives_is_bounded = unread_datagrams_are_bounded,
    any a_receiver_that_waits_is_woken = a_waiting_receiver_is_woken,
    multicast announcements_reach_the_whole_group,
    any a_stream_carries_bytes_in_order_both_ways,
    any what_is_flushed_arrives_without_more = flushed_bytes_arrive_without_more,
    any an_accepted_stream_names_its_source,
    any shutting_down_ends_one_direction_after_all_bytes = a_shutdown_ends_one_direction_after_all_bytes,
    any the_end_of_a_peer_is_seen,
    any a_writer_waits_for_a_reader_that_does_not_read = a_writer_waits_for_its_reader,
    any many_streams_are_kept_apart,
    any a_stalled_stream_stalls_nothing_else,
    any a_dial_to_nobody_is_refused = a_dial_to_a_closed_port_is_refused,
    any a_dial_that_is_given_up_harms_nobody = a_cancelled_dial_does_no_harm,
    any a_dropped_endpoint_ends_what_was_not_accepted = a_dropped_endpoint_ends_streams_that_it_did_not_accept,
    any a_dropped_endpoint_frees_its_address_and_leaves_nothing_to_the_next = a_dropped_endpoint_frees_its_address,
    any an_address_has_one_holder,
};

/// The promises of a [`Codec`] as one test.
#[deprecated(note = "use `codec_tests!`")]
#[must_use = "nothing runs before `check` or `report`"]
pub struct CodecContract<C> {
    given: Codecs<C>,
    selection: Selection,
}

/// Calls its argument, and returns the peak of the allocated bytes during the call.
type Meter = dyn Fn(&mut dyn FnMut()) -> u64 + Send + Sync;

struct Codecs<C> {
    make: Box<dyn Fn() -> BoxedCodec<C> + Send + Sync>,
    samples: Vec<C>,
    /// Bytes of earlier releases, each with the command that it must decode to.
    earlier: Vec<(Bytes, C)>,
    /// Bytes of later releases, which the codec must refuse.
    later: Vec<Bytes>,
    meter: Option<Box<Meter>>,
    is_built_in: bool,
}

struct BoxedCodec<C>(Box<dyn Codec<C>>);

impl<C: 'static> Codec<C> for BoxedCodec<C> {
    fn id(&self) -> u8 {
        self.0.id()
    }

    fn encode(&self, command: &C) -> Result<Bytes, CodecError> {
        self.0.encode(command)
    }

    fn decode(&self, bytes: &[u8]) -> Result<C, CodecError> {
        self.0.decode(bytes)
    }
}

/// Deprecated: use [`codec_tests!`](crate::codec_tests). Give samples of each kind of command, small and large.
pub fn codec<C, K>(
    make: impl Fn() -> K + Send + Sync + 'static,
    samples: impl IntoIterator<Item = C>,
) -> CodecContract<C>
where
    C: PartialEq + Debug + Send + Sync + 'static,
    K: Codec<C>,
{
    let make = Box::new(move || BoxedCodec(Box::new(make())));
    let samples = samples.into_iter().collect();
    let given = Codecs { make, samples, earlier: Vec::new(), later: Vec::new(), meter: None, is_built_in: false };
    CodecContract { given, selection: Selection::default() }
}

impl<C: PartialEq + Debug + Send + Sync + 'static> CodecContract<C> {
    /// An earlier release wrote these bytes. The codec must read them as this command.
    pub fn written_before(mut self, bytes: impl Into<Bytes>, command: C) -> Self {
        self.given.earlier.push((bytes.into(), command));
        self
    }

    /// Only a later release can read these bytes. The codec must refuse them.
    pub fn written_later(mut self, bytes: impl Into<Bytes>) -> Self {
        self.given.later.push(bytes.into());
        self
    }

    /// Adds the case [`garbage_costs_little_memory`](super::codec::garbage_costs_little_memory), with this meter.
    pub fn peak_bytes(mut self, meter: impl Fn(&mut dyn FnMut()) -> u64 + Send + Sync + 'static) -> Self {
        self.given.meter = Some(Box::new(meter));
        self
    }

    /// The codec comes with this library, so it has a reserved id.
    pub fn built_in(mut self) -> Self {
        self.given.is_built_in = true;
        self
    }

    suite!("codec", &Codecs::cases());
}

impl<C: PartialEq + Debug + Send + Sync + 'static> Codecs<C> {
    fn cases() -> [Case<Self>; 9] {
        use super::codec::*;
        [
            ("a_command_survives", |given| given.any(a_command_survives)),
            ("equal_commands_have_equal_bytes", |given| given.any(equal_commands_have_equal_bytes)),
            ("a_codec_has_no_state", |given| given.any(|one, all| a_codec_has_no_state(one, &(given.make)(), all))),
            ("the_id_is_the_codecs_own", |given| match given.is_built_in {
                true => given.any(|one, _| assert!(one.id() < CODEC_USER_MIN, "the id {} is not reserved", one.id())),
                false => given.any(the_id_is_not_reserved),
            }),
            ("garbage_is_refused_or_read_but_never_a_panic", |given| given.any(garbage_never_panics)),
            ("what_can_be_read_can_be_written_and_read_again", |given| given.any(a_decoded_command_can_be_encoded)),
            ("garbage_costs_little_memory", |given| {
                let meter = given.meter.as_ref().ok_or("nothing was given to measure memory: `peak_bytes`")?;
                given.any(|one, all| garbage_costs_little_memory(one, all, meter))
            }),
            ("what_earlier_releases_wrote_is_read", |given| {
                // An error skips the case, here because there is nothing to check.
                given.earlier.first().ok_or("no bytes were pinned: `written_before`")?;
                given.any(|one, _| {
                    given
                        .earlier
                        .iter()
                        .for_each(|(bytes, command)| assert_eq!(one.decode(bytes).as_ref(), Ok(command)));
                })
            }),
            ("what_later_releases_write_is_refused", |given| {
                given.later.first().ok_or("no unknown bytes were given: `written_later`")?;
                given.any(|one, _| given.later.iter().for_each(|bytes| later_bytes_are_refused(one, bytes)))
            }),
        ]
    }

    fn any(&self, promise: impl Fn(&BoxedCodec<C>, &[C])) -> CaseResult {
        assert!(!self.samples.is_empty(), "the tests of a codec need a sample of each kind of command");
        promise(&(self.make)(), &self.samples);
        Ok(())
    }
}
