//! The deprecated items, used as programs for 0.1.0 use them.

#![expect(deprecated, reason = "these programs use deprecated items")]

use slimcluster::contract::{self, Finding, Inject};
use slimcluster::storage::LogSummary;
use slimcluster::transport::BindOptions;
use slimcluster::{IpTransport, LeaveError, Memory, MemoryNetwork, MessagePack, Transport};

use super::flawed_storage::{Flaw, FlawedStorage};
use super::flawed_transport::{self, FlawedNetwork};

fn storage(flaw: Option<Flaw>) -> contract::StorageContract {
    contract::storage(move |_| FlawedStorage::new(flaw).0).with_faults(move |_| {
        let (storage, set_fault) = FlawedStorage::new(flaw);
        let set_fault = std::sync::Mutex::new(set_fault);
        (storage, Box::new(move |fault: Option<contract::Fault>| set_fault.lock().unwrap()(fault)) as Inject)
    })
}

#[test]
fn a_storage_is_checked_in_one_test() {
    let report = contract::storage(|_| Memory).seed(7).report();
    report.assert_kept();
    assert_eq!(report.finding("every_open_of_an_ephemeral_storage_is_a_new_node"), Some(&Finding::Kept));
    assert!(report.not_asked().contains(&"term_and_vote_survive"), "{report}");

    for (flaw, case) in
        [(Flaw::ForgetsVotes, "term_and_vote_survive"), (Flaw::NeverSyncs, "what_cannot_be_synced_is_not_acknowledged")]
    {
        assert_eq!(storage(None).only(case).report().finding(case), Some(&Finding::Kept));
        assert_eq!(storage(Some(flaw)).only(case).report().breached(), [case]);
    }
}

#[test]
fn a_transport_is_checked_in_one_test() {
    let network = MemoryNetwork::new();
    let report = contract::transport(move |node| network.port(node)).allow_insecure().report();
    report.assert_kept();
    assert_eq!(report.not_asked(), ["announcements_reach_the_whole_group"]);

    let (network, case) = (FlawedNetwork::new(Some(flawed_transport::Flaw::CutsDatagrams)), "datagrams_arrive_whole");
    assert_eq!(contract::transport(move |node| network.node(node)).only(case).report().breached(), [case]);
}

#[test]
fn a_codec_is_checked_in_one_test() {
    let suite = || contract::codec(|| MessagePack, [0, 7, u32::MAX]);
    suite().built_in().written_before("\x07", 7).written_later(vec![0xc1]).peak_bytes(|_| 0).check();
    let report = suite().written_before("\x07", 8).written_later("\x07").peak_bytes(|_| u64::MAX).report();
    let breached = [
        "the_id_is_the_codecs_own",
        "garbage_costs_little_memory",
        "what_earlier_releases_wrote_is_read",
        "what_later_releases_write_is_refused",
    ];
    assert_eq!(report.breached(), breached);
    assert!(report.to_string().contains("is reserved"), "{report}");
}

#[test]
#[should_panic = "has no case"]
fn an_unknown_case_fails_the_test() {
    contract::storage(|_| Memory).only("nothing").check();
}

#[tokio::test]
async fn allow_insecure_allows_other_hosts() {
    let (transport, mut options) = (IpTransport::port(0).bind("0.0.0.0"), BindOptions::default());
    assert!(Transport::bind(&transport, options).await.is_err());
    options.allow_insecure = true;
    assert!(Transport::bind(&transport, options).await.is_ok());
}

#[test]
fn small_items_are_still_there() {
    let log = LogSummary::default();
    assert_eq!((log.base_chain(), log.configurations()), (log.baseline().chain, &[][..]));
    assert!(LeaveError::Voter.to_string().contains("voter"));
}
