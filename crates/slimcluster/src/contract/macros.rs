//! Macros that create a `#[test]` for each conformance test of a plug-in. Each test checks one *promise*: a property
//! that this library relies on. Add new promises here.

/// Creates a test for each promise of a [`Storage`](crate::Storage).
///
/// State whether the storage is `durable` or `ephemeral`. The expression must create a new, empty storage. Each test
/// evaluates it once, and drops its temporary values, such as a directory, at the end.
///
/// ```
/// mod memory {
///     slimcluster::contract::storage_tests!(ephemeral: slimcluster::Memory);
/// }
/// mod log {
///     slimcluster::contract::storage_tests!(durable: slimcluster::Wal::at(tempfile::tempdir().unwrap().path()));
/// }
/// ```
///
/// A third form, `failing`, tests a durable storage whose medium fails on request. Its expression creates the storage
/// and a function that sets or removes the [`Fault`](crate::contract::storage::Fault) of the medium:
/// `(storage, move |fault: Option<Fault>| medium.set(fault))`. A test evaluates the expression several times, so each
/// storage must own its directory.
#[macro_export]
macro_rules! storage_tests {
    (durable: $storage:expr) => {
        $crate::storage_tests! { @any $crate::contract::storage::Trial::durable($storage) }
        $crate::contract_tests! { storage($crate::contract::storage::Trial::durable($storage)):
            every_open_raises_the_generation
            the_identity_of_the_first_open_stays
            another_cluster_id_is_refused
            a_storage_has_one_holder_at_a_time
            term_and_vote_survive
            acknowledged_runs_survive
            each_phase_of_the_identity_survives
            a_joining_node_stays_with_its_cluster
            the_tail_ends_the_log
            the_newest_snapshot_survives
            the_peers_are_remembered
            many_restarts_lose_nothing
        }
    };
    (ephemeral: $storage:expr) => {
        $crate::storage_tests! { @any $crate::contract::storage::Trial::ephemeral($storage) }
        $crate::contract_tests! { storage($crate::contract::storage::Trial::ephemeral($storage)):
            every_open_of_an_ephemeral_storage_is_a_new_node
        }
    };
    (failing: $storage_and_fault:expr) => {
        $crate::contract_tests! { storage(|| $crate::contract::storage::Trial::failing($storage_and_fault)):
            acknowledged_writes_survive_a_killed_process
            a_write_that_cannot_be_synced_fails
            a_failed_write_stops_the_storage
            term_and_vote_are_written_before_runs
            a_full_medium_is_not_a_failure
        }
    };
    (@any $trial:expr) => {
        $crate::contract_tests! { storage($trial):
            a_new_storage_is_empty
            acknowledged_runs_are_read_back
            a_batch_is_executed_in_order
            a_run_replaces_everything_from_its_first_index_on
            a_fetch_keeps_to_its_range
            a_fetch_keeps_to_its_bytes_but_returns_an_entry
            a_fetch_of_missing_entries_is_empty
            large_runs_are_kept_whole
            the_log_of_a_formed_cluster_starts_at_index_2
            prepare_and_idle_change_nothing
            readers_see_acknowledged_runs_at_once
            a_snapshot_is_read_back
            the_storage_says_what_it_holds
            a_closed_storage_takes_no_snapshot
            freeing_the_log_keeps_the_later_entries
            a_log_begins_anew_after_a_snapshot_of_another_node
            a_run_that_leaves_a_hole_stops_the_storage
            random_changes_agree_with_a_plain_list
        }
    };
}

/// Creates a test for each promise of a [`Transport`](crate::Transport).
///
/// The expression is a closure that takes the number of a node, from 1, and returns the transport of that node. All
/// nodes are in one network.
///
/// ```
/// mod memory {
///     slimcluster::contract::transport_tests!({
///         let network = slimcluster::MemoryNetwork::new();
///         move |node| network.port(node)
///     });
/// }
/// ```
///
/// `transport_tests!(multicast: ..)` creates only the test of the multicast group, for a transport that has one.
#[macro_export]
macro_rules! transport_tests {
    (multicast: $node:expr) => {
        $crate::contract_tests! { async transport($crate::contract::transport::Network::new($node)):
            announcements_reach_the_whole_group
        }
    };
    ($node:expr) => {
        $crate::contract_tests! { async transport($crate::contract::transport::Network::new($node)):
            a_node_is_reached_at_its_address
            datagrams_arrive_whole
            a_burst_of_datagrams_is_not_altered
            a_long_datagram_is_cut_to_the_buffer
            the_source_of_a_datagram_can_be_answered
            a_closed_port_does_not_harm_the_sender
            unread_datagrams_are_bounded
            a_waiting_receiver_is_woken
            a_stream_carries_bytes_in_order_both_ways
            flushed_bytes_arrive_without_more
            an_accepted_stream_names_its_source
            a_shutdown_ends_one_direction_after_all_bytes
            the_end_of_a_peer_is_seen
            a_writer_waits_for_its_reader
            many_streams_are_kept_apart
            a_stalled_stream_stalls_nothing_else
            a_dial_to_a_closed_port_is_refused
            a_cancelled_dial_does_no_harm
            a_dropped_endpoint_ends_streams_that_it_did_not_accept
            a_dropped_endpoint_frees_its_address
            an_address_has_one_holder
        }
    };
}

/// Creates a test for each promise of a [`Codec`](crate::Codec).
///
/// The arguments are the codec, and samples of each kind of command, small and large.
///
/// ```
/// use bytes::Bytes;
/// use slimcluster::contract::codec;
/// use slimcluster::{Codec, CodecError};
///
/// /// A number as its decimal digits.
/// struct Digits;
///
/// impl Codec<u32> for Digits {
///     fn id(&self) -> u8 {
///         128
///     }
///
///     fn encode(&self, command: &u32) -> Result<Bytes, CodecError> {
///         Ok(command.to_string().into())
///     }
///
///     fn decode(&self, bytes: &[u8]) -> Result<u32, CodecError> {
///         let text = std::str::from_utf8(bytes).map_err(|error| CodecError(error.to_string()))?;
///         text.parse().map_err(|_| CodecError(format!("{text:?} is not a number")))
///     }
/// }
///
/// slimcluster::contract::codec_tests!(Digits, [0, 7, u32::MAX]);
///
/// // Call these two in a test of your own, with the bytes of other releases.
/// codec::earlier_bytes_are_read(&Digits, b"7", 7);
/// codec::later_bytes_are_refused(&Digits, b"4294967296");
/// ```
///
/// With a third argument, a test also limits the memory that decoding garbage may use:
/// `codec_tests!(Digits, [0, 7], peak_bytes: meter)`. See
/// [`garbage_costs_little_memory`](crate::contract::codec::garbage_costs_little_memory).
#[macro_export]
macro_rules! codec_tests {
    ($codec:expr, $samples:expr, peak_bytes: $peak_bytes:expr) => {
        $crate::codec_tests! { $codec, $samples }
        $crate::contract_tests! { codec(&$codec, &$samples, $peak_bytes):
            garbage_costs_little_memory
        }
    };
    ($codec:expr, $samples:expr) => {
        $crate::contract_tests! { codec(&$codec, &$samples):
            a_command_survives
            equal_commands_have_equal_bytes
            the_id_is_not_reserved
            garbage_never_panics
            a_decoded_command_can_be_encoded
        }
        $crate::contract_tests! { codec(&$codec, &$codec, &$samples):
            a_codec_has_no_state
        }
    };
}

/// Creates a test for each promise of a [`DiskStateMachine`](crate::disk::DiskStateMachine).
///
/// The arguments are a function that creates a machine, at least four commands, and a function that reads the whole
/// state through a reader: `disk_tests!(Notes::default, samples(), |reader| reader.all())`.
#[macro_export]
macro_rules! disk_tests {
    ($make:expr, $samples:expr, $view:expr) => {
        $crate::contract_tests! { disk($make, &$samples, $view):
            an_empty_folder_has_no_bookmark
            no_result_depends_on_the_batch
            a_restart_keeps_state_and_bookmark
            the_files_of_an_open_machine_can_be_continued
            an_image_is_the_state_of_one_moment
            an_import_replaces_the_whole_state
            overwritten_files_are_reported_as_damage
        }
    };
}

/// Creates a test for each named function of one module.
#[doc(hidden)]
#[macro_export]
macro_rules! contract_tests {
    (async $module:ident $arguments:tt: $($promise:ident)*) => {
        $(
            #[test]
            fn $promise() {
                $crate::contract::$module::run($crate::contract::$module::$promise $arguments);
            }
        )*
    };
    ($module:ident $arguments:tt: $($promise:ident)*) => {
        $(
            #[test]
            fn $promise() {
                $crate::contract::$module::$promise $arguments;
            }
        )*
    };
}
