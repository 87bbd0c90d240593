//! Tests of a follower and its leader's messages.

use std::sync::Arc;

use super::support::{Host, SECOND, hello, turn};
use crate::samples::{command, formed_by, header};
use bytes::Bytes;
use slimcluster_core::io::{Input, Output, Receiving, Stage};
use slimcluster_core::log::configuration::{Configuration, ConfiguredNode, Standing};
use slimcluster_core::log::snapshots::Received;
use slimcluster_core::log::storage::Baseline;
use slimcluster_core::raft::{AppendEntries, Message, RequestVote};
use slimcluster_core::wire::message::{PeerMessage, Report};
use slimcluster_core::wire::{Codec, encode_peer_message};
use slimcluster_core::{Durability, GroupId, Index, LogId, NodeId, Run, RunKind, Term};

/// A buffer with data that was read from a link. The second field counts the references to it.
struct ReadBuffer(Vec<u8>, #[expect(dead_code, reason = "counted")] Arc<()>);

impl AsRef<[u8]> for ReadBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

/// A message of the leader of term 2. Its log begins with the founding entry, which has term 1.
fn append(prev: LogId, leader_commit: Index, round: u64, runs: Vec<Run>) -> PeerMessage {
    let append = AppendEntries { term: Term(2), prev, prev_chain: 0, leader_commit, round, runs };
    PeerMessage::Raft { group: GroupId::DEFAULT, message: Message::AppendEntries(append) }
}

/// The log of a quiet cluster grows by a few bytes at a time. Each new entry arrives in a buffer of 128 KiB.
#[test]
fn the_log_does_not_keep_the_buffers_in_which_its_entries_arrived() {
    let mut host = Host::formed();
    let link = host.greet(hello());
    let chain = formed_by(2).founding_log(GroupId::DEFAULT).chain();
    let append = append(LogId::new(Term(1), Index(1)), Index(2), 1, vec![command(Term(2), Index(2), chain, 1)]);
    let references = Arc::new(());
    let frames = encode_peer_message(Codec::Protobuf, &append).into_iter().map(|frame| {
        let buffer = ReadBuffer(frame.to_vec(), Arc::clone(&references));
        Input::Frame { link, bytes: Bytes::from_owner(buffer) }
    });
    host.turn(frames);
    assert_eq!(host.node.status().applied, Index(2));
    assert_eq!(host.written.drain(..).map(|write| write.runs.len()).sum::<usize>(), 1, "it is written once");
    assert_eq!(Arc::strong_count(&references), 1, "somebody still holds the buffer");
}

/// After a restart of all nodes at new addresses, DNS may hide the other voters for half a minute.
#[test]
fn a_node_suggests_a_recovery_only_after_a_minute_without_a_leader() {
    let suggests_after = |host: &mut Host, seconds: u32| {
        host.wait(seconds * SECOND);
        let Stage::WaitingForLeader { waiting } = host.node.status().stage else { panic!("it has no majority") };
        assert!(waiting.contains("missing: n2"), "{waiting}");
        waiting.contains("slimcluster recover")
    };
    let mut host = Host::formed();
    assert_eq!([15, 44, 10].map(|seconds| suggests_after(&mut host, seconds)), [false, false, true]);

    let link = host.greet(hello());
    host.say(link, &append(LogId::new(Term(1), Index(1)), Index(1), 1, Vec::new()));
    assert!(host.node.status().leader.is_some());
    host.hang_up(link);
    assert_eq!([15, 44, 10].map(|seconds| suggests_after(&mut host, seconds)), [false, false, true]);
}

/// A deployment restarts the next node once this one is ready.
#[test]
fn a_node_is_ready_once_it_has_everything_that_the_leader_had_committed() {
    let mut host = Host::formed();
    host.accepts = Some(hello());
    let link = host.greet(hello());
    let first = command(Term(2), Index(2), formed_by(2).founding_log(GroupId::DEFAULT).chain(), 1);
    let second = command(Term(2), Index(3), first.chain_end(), 2);
    host.say(link, &append(LogId::new(Term(1), Index(1)), Index(3), 1, vec![first]));
    assert_eq!((host.node.status().applied, host.node.status().ready), (Index(2), false));
    host.say(link, &append(LogId::new(Term(2), Index(2)), Index(3), 2, vec![second]));
    assert_eq!((host.node.status().applied, host.node.status().ready), (Index(3), true));
}

/// Whether node 1 is ready as a learner, in the joint configuration, and as a voter. Nodes 2 and 3 vote all the time.
fn readiness_during_a_promotion(voters_wanted: u32, replaced: Option<&str>) -> [bool; 3] {
    use Standing::{Incoming, Learner, Outgoing, Voter};
    let node = |id, name: &str, standing| ConfiguredNode {
        id: NodeId(id),
        name: name.to_owned(),
        durability: Durability::Fsync,
        standing,
    };
    let mut host = Host::formed();
    host.accepts = Some(hello());
    let link = host.greet(hello());
    let (mut last, mut chain) = (LogId::new(Term(1), Index(1)), formed_by(2).founding_log(GroupId::DEFAULT).chain());
    [(Learner, Some(Voter)), (Incoming, Some(Outgoing)), (Voter, None)].map(|(own, other)| {
        let mut nodes = vec![node(1, "n1", own), node(2, "n2", Voter), node(3, "n3", Voter)];
        nodes.extend(replaced.zip(other).map(|(name, standing)| node(4, name, standing)));
        let configuration = Configuration::new(nodes).unwrap().with_voters_wanted(voters_wanted);
        let run =
            Run::single(header(RunKind::Configuration, Term(2), last.index.next(), chain), configuration.encode());
        host.say(link, &append(last, run.first(), last.index.0, vec![run.clone()]));
        (last, chain) = (run.last_id(), run.chain_end());
        assert_eq!(host.node.status().applied, last.index);
        host.node.status().ready
    })
}

/// A joint configuration still needs a majority of the old voters, so none of them may stop yet.
#[test]
fn a_node_whose_vote_is_missing_is_ready_only_after_the_joint_configuration() {
    assert_eq!(readiness_during_a_promotion(3, Some("n1")), [false, false, true], "it has lost its data");
    assert_eq!(readiness_during_a_promotion(3, None), [false, false, true], "there are too few voters");
    assert_eq!(readiness_during_a_promotion(3, Some("n4")), [true; 3], "a spare node serves all the time");
    assert_eq!(readiness_during_a_promotion(0, Some("n1")), [true; 3], "the operator manages the voters");
}

/// A leader commits an entry with the disks of others. After a power loss, this node could hold the snapshot with the
/// entry, but not the entry.
#[test]
fn a_snapshot_is_kept_once_the_log_on_disk_is_as_long() {
    let mut host = Host::formed();
    host.accepts = Some(hello());
    let link = host.greet(hello());
    host.written.clear();
    host.confirms = false;
    let entry = command(Term(2), Index(2), formed_by(2).founding_log(GroupId::DEFAULT).chain(), 1);
    let baseline = Baseline { last: entry.last_id(), chain: entry.chain_end(), ..Baseline::default() };
    host.say(link, &append(LogId::new(Term(1), Index(1)), Index(2), 1, vec![entry]));
    assert_eq!(host.node.status().applied, Index(2));
    host.turn([Input::SnapshotTaken(Ok(baseline))]);
    assert_eq!(host.kept, []);
    let written = host.written.last().unwrap().seq;
    host.turn([Input::Written(written)]);
    assert_eq!(host.kept, [Index(2)]);
}

/// A state may have gigabytes. Operators want to see that it still arrives.
#[test]
fn the_status_shows_how_much_of_a_snapshot_has_arrived() {
    let mut host = Host::formed();
    host.accepts = Some(hello());
    let link = host.greet(hello());
    let (group, index) = (GroupId::DEFAULT, Index(90));
    host.say(link, &append(LogId::new(Term(1), Index(1)), Index(1), 1, Vec::new()));
    let founding = formed_by(2).founding_log(group).baseline().clone();
    let baseline = Baseline { last: LogId::new(Term(2), index), ..founding };
    host.say(link, &PeerMessage::SnapshotOffer { group, baseline });
    let stored = |pieces| {
        let mut received = Received::default();
        received.pieces = pieces;
        Input::Received { index, received: Ok(received) }
    };
    host.turn([stored(3)]);
    assert_eq!(host.node.status().receiving, None, "its size is not known yet");
    host.say(link, &PeerMessage::SnapshotPiece { group, index, piece: 3, of: 8, bytes: Bytes::new() });
    let receiving = |pieces: u64| Some(Receiving { index, bytes: pieces << 18, of: 8 << 18 });
    assert_eq!(host.node.status().receiving, receiving(3));
    host.turn([stored(4)]);
    assert_eq!(host.node.status().receiving, receiving(4));
    host.turn([Input::SnapshotTaken(Err("no space".to_owned()))]);
    assert_eq!(host.node.status().receiving, None);
}

/// The node applies what it had committed first, because the new state already has it.
#[test]
fn entries_that_are_ready_come_before_the_state_of_another_node() {
    let mut host = Host::formed();
    host.accepts = Some(hello());
    let link = host.greet(hello());
    let founding = formed_by(2).founding_log(GroupId::DEFAULT);
    let append =
        append(LogId::new(Term(1), Index(1)), Index(2), 1, vec![command(Term(2), Index(2), founding.chain(), 1)]);
    let baseline = Baseline { last: LogId::new(Term(2), Index(90)), ..founding.baseline().clone() };
    let frames = encode_peer_message(Codec::Protobuf, &append).into_iter().map(|bytes| Input::Frame { link, bytes });
    turn(&mut host.node, host.now, frames.chain([Input::SnapshotKept(baseline)]));
    let outputs: Vec<Output> = std::iter::from_fn(|| host.node.poll_output()).collect();
    let at = |is_wanted: fn(&Output) -> bool| outputs.iter().position(is_wanted).unwrap();
    assert!(at(|output| matches!(output, Output::Apply(_))) < at(|output| matches!(output, Output::Restore(_))));
}

/// The node wakes late. So it handles a heartbeat and the expired election timeout in the same turn.
#[test]
fn a_heartbeat_that_has_arrived_prevents_an_election() {
    let mut host = Host::formed();
    host.accepts = Some(hello());
    let link = host.greet(hello());
    let heartbeat = |round| append(LogId::new(Term(1), Index(1)), Index(1), round, Vec::new());
    host.say(link, &heartbeat(1));
    host.told.clear();
    host.now += 10 * SECOND;
    host.say(link, &heartbeat(2));
    let told: Vec<PeerMessage> = host.told.drain(..).map(|(_, message)| message).collect();
    let [PeerMessage::Raft { message: Message::AppendEntriesResponse(_), .. }] = &told[..] else {
        panic!("not only an answer: {told:?}")
    };
}

/// A leader may have a lease that rests on a promise of the previous process.
#[test]
fn a_voter_that_has_just_started_votes_for_nobody() {
    let mut host = Host::formed();
    let link = host.greet(hello());
    for has_voted in [false, true] {
        let request = RequestVote { term: Term(5), last: LogId::new(Term(4), Index(9)), released: false };
        host.say(link, &PeerMessage::Raft { group: GroupId::DEFAULT, message: Message::RequestVote(request) });
        assert_eq!(host.node.raft().unwrap().hard_state().vote.is_some(), has_voted);
        host.wait(SECOND / 5);
    }
}

#[cfg(feature = "mutants")]
#[test]
fn the_mutant_is_caught() {
    let mutant = slimcluster_core::base::mutants::Mutant::PromiseForgottenAtStart;
    crate::samples::assert_caught(&[(mutant, a_voter_that_has_just_started_votes_for_nobody)]);
}

#[test]
fn a_report_counts_although_it_arrives_before_the_first_entry_of_its_leader() {
    let mut host = Host::formed();
    let link = host.greet(hello());
    let report = Report {
        group: GroupId::DEFAULT,
        term: Term(2),
        leads_for: 70 * SECOND,
        critical_zones: None,
        unlinked: Vec::new(),
        tolerates: None,
        hindered: Vec::new(),
    };
    host.say(link, &PeerMessage::Report(report));
    assert_eq!(host.node.status().tolerates, None);
    host.say(link, &append(LogId::new(Term(1), Index(1)), Index(1), 1, Vec::new()));
    let status = host.node.status();
    assert_eq!((status.tolerates, status.leader_age), (Some(0), Some((host.now, 70 * SECOND))));
}
