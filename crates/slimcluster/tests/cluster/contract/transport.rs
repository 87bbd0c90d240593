//! Our transports pass all contract tests. Each of these tests fails for a transport with a flaw.

use std::time::Duration;

use slimcluster::contract::transport::{self, Network};
use tokio::time::timeout;

use super::assert_all_fail;
use super::flawed_transport::{Flaw, FlawedNetwork};

mod ipv4 {
    slimcluster::contract::transport_tests!(|_| slimcluster::IpTransport::port(0));
}

mod ipv6 {
    slimcluster::contract::transport_tests!(|_| slimcluster::IpTransport::port(0).bind("[::1]"));
}

mod multicast_group {
    slimcluster::contract::transport_tests!(multicast: {
        // No other test uses this port, so no other announcements arrive.
        let port = std::net::UdpSocket::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
        move |_| slimcluster::IpTransport::port(0).multicast_on(std::net::Ipv4Addr::new(239, 1, 1, 78), port)
    });
}

mod memory_network {
    slimcluster::contract::transport_tests!({
        let network = slimcluster::MemoryNetwork::new();
        move |node| network.port(node)
    });
}

mod network_without_flaw {
    slimcluster::contract::transport_tests!({
        let network = super::FlawedNetwork::new(None);
        move |node| network.node(node)
    });
}

/// Pairs each flaw with a test that must fail. A flawed transport may wait forever, so each test has only 10 s.
macro_rules! flaws {
    ($($flaw:ident: $promise:ident,)*) => {
        &[$((Flaw::$flaw, |network| {
            transport::run(async { timeout(Duration::from_secs(10), transport::$promise(network)).await.unwrap() });
        })),*]
    };
}

#[test]
fn each_promise_fails_for_a_flawed_transport() {
    assert_all_fail::<Flaw, fn(Network)>(
        flaws![
            NoPort: a_node_is_reached_at_its_address,
            CutsDatagrams: datagrams_arrive_whole,
            JoinsDatagrams: a_burst_of_datagrams_is_not_altered,
            TellsTheFullLength: a_long_datagram_is_cut_to_the_buffer,
            WrongSource: the_source_of_a_datagram_can_be_answered,
            DiesOfNobody: a_closed_port_does_not_harm_the_sender,
            QueuesWithoutBound: unread_datagrams_are_bounded,
            NeverWakes: a_waiting_receiver_is_woken,
            DeafGroup: announcements_reach_the_whole_group,
            ReordersBytes: a_stream_carries_bytes_in_order_both_ways,
            IgnoresFlush: flushed_bytes_arrive_without_more,
            NoSource: an_accepted_stream_names_its_source,
            ShutsBothDirections: a_shutdown_ends_one_direction_after_all_bytes,
            NeverEnds: the_end_of_a_peer_is_seen,
            TakesEverything: a_writer_waits_for_its_reader,
            CrossesStreams: many_streams_are_kept_apart,
            StallsTogether: a_stalled_stream_stalls_nothing_else,
            SomebodyEverywhere: a_dial_to_a_closed_port_is_refused,
            KeepsTheGivenUp: a_cancelled_dial_does_no_harm,
            OutlivesItsEndpoint: a_dropped_endpoint_ends_streams_that_it_did_not_accept,
            OutlivesItsEndpoint: a_dropped_endpoint_frees_its_address,
            RemembersDatagrams: a_dropped_endpoint_frees_its_address,
            SharesItsAddress: an_address_has_one_holder,
        ],
        |flaw, promise| {
            let network = FlawedNetwork::new(Some(flaw));
            promise(Network::new(move |node| network.node(node)));
        },
    );
}
