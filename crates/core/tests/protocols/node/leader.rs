//! The answers of a leader to a peer.

use super::support::{Host, SECOND, agreement, hello, turn};
use crate::samples::command;
use slimcluster_core::io::{CommandKind, Commands, Input, Lane, LinkId, Output, RequestId, Role};
use slimcluster_core::machine::{Applied, BUILT_IN, MachineEntry, ReadableCommands};
use slimcluster_core::raft::{AppendEntries, AppendEntriesResponse, Fitness, Message};
use slimcluster_core::wire::message::{Forward, ForwardOutcome, ForwardResponse, PeerMessage, Question};
use slimcluster_core::wire::{Assembler, Codec, decode_peer_message, encode_peer_message};
use slimcluster_core::{GroupId, Index, LogId, MachineId, NodeId, Run, RunHeader, RunKind, Term};

const GROUP: GroupId = GroupId::DEFAULT;

/// Node 1 as the leader, and the link on which node 2, its follower, talks to it.
pub fn led() -> (Host, LinkId) {
    let mut host = Host::formed();
    host.accepts = Some(hello());
    let link = host.greet(hello());
    host.agrees_on = Some(link);
    host.wait(5 * SECOND);
    assert!(host.node.status().role == Role::Leader && host.node.status().ready, "{:?}", host.node.status());
    (host, link)
}

/// The answers to a message, without Raft's own messages.
fn ask(host: &mut Host, link: LinkId, message: &PeerMessage) -> Vec<PeerMessage> {
    host.told.clear();
    host.say(link, message);
    let told = host.told.drain(..).map(|(_, message)| message);
    told.filter(|message| !matches!(message, PeerMessage::Raft { .. })).collect()
}

/// A forwarded command that was appended is never refused later, even if it arrives again when the storage is full.
#[test]
fn a_forward_that_comes_twice_is_taken_once() {
    let (mut host, link) = led();
    let (term, before) = (host.node.status().term, host.node.status().commit);
    let forward =
        |number| PeerMessage::Forward(Forward { run: command(term, Index(1), 0, number), number, answered_below: 1 });
    let response = |number, outcome| {
        [PeerMessage::ForwardResponse(ForwardResponse { group: GROUP, number, kind: RunKind::Command, outcome })]
    };
    assert_eq!(ask(&mut host, link, &forward(1)), response(1, ForwardOutcome::Appended));
    assert_eq!(host.node.status().commit, before.next());
    host.turn([Input::StorageFull(Some("no space".to_owned()))]);
    assert_eq!(ask(&mut host, link, &forward(1)), response(1, ForwardOutcome::Appended), "the same answer again");
    assert_eq!(host.node.status().commit, before.next());
    // A new forward is refused, which proves that the storage is full.
    assert_eq!(ask(&mut host, link, &forward(2)), response(2, ForwardOutcome::Overloaded));
}

/// When the leadership ends, a waiting peer gets an answer, so that it can ask the next leader.
#[test]
fn a_read_that_waits_is_answered_when_the_leadership_ends() {
    let (mut host, link) = led();
    host.agrees_on = None;
    let read = PeerMessage::ReadIndex { group: GROUP, question: Question { id: 9, by_lease: false, term: Term(0) } };
    assert_eq!(ask(&mut host, link, &read), [], "nothing confirms it yet");
    let (term, prev) = (host.node.status().term.next(), LogId::new(Term(1), Index(1)));
    let append = AppendEntries { term, prev, prev_chain: 0, leader_commit: Index(0), round: 1, runs: Vec::new() };
    let append = PeerMessage::Raft { group: GROUP, message: Message::AppendEntries(append) };
    assert_eq!(ask(&mut host, link, &append), [PeerMessage::ReadIndexResponse { group: GROUP, id: 9, index: None }]);
}

/// If the resignation overtook the last entries, the successor would lose the election to a node that has them.
#[test]
fn a_resignation_comes_after_the_entries() {
    let (mut host, link) = led();
    host.agrees_on = None;
    host.turn([Input::Shutdown]);
    let last_round = host.told.iter().rev().find_map(|(_, message)| match message {
        PeerMessage::Raft { message: Message::AppendEntries(append), .. } => Some(append),
        _ => None,
    });
    let &AppendEntries { term, round, prev, .. } = last_round.unwrap();
    let answer =
        AppendEntriesResponse { term, round, received: prev.index, match_index: prev.index, ..Default::default() };
    let answer = PeerMessage::Raft { group: GROUP, message: Message::AppendEntriesResponse(answer) };
    let frames = encode_peer_message(Codec::Protobuf, &answer).into_iter();
    turn(&mut host.node, host.now, frames.map(|bytes| Input::Frame { link, bytes }));
    let mut lanes = Vec::new();
    while let Some(output) = host.node.poll_output() {
        if let Output::Frame { lane, bytes, .. } = output
            && let Ok(Some(message)) = Assembler::default().push(&bytes)
            && let Ok(PeerMessage::Raft { message: Message::Resign(_), .. }) = decode_peer_message(message)
        {
            lanes.push(lane);
        }
    }
    assert_eq!(lanes, [Lane::Log]);
}

/// Without a successor, the peers would not learn of the last commit until this node is back.
#[test]
fn a_leader_that_stops_without_a_successor_tells_of_its_last_commit() {
    let (mut host, link) = led();
    let term = host.node.status().term;
    let forward =
        |number| PeerMessage::Forward(Forward { run: command(term, Index(1), 0, number), number, answered_below: 1 });
    host.say(link, &forward(1));
    // The leader now expects more commands of its own. This one is too large, so the stop does not wait for it.
    let commands = Commands::one(CommandKind { machine: MachineId(2), codec: 1, version: 1 }, &vec![0; 2 << 20]);
    host.turn([Input::Submit { request: RequestId(1), commands }]);
    host.agrees_on = None;
    host.say(link, &forward(2));
    let last = host.node.status().commit.next();
    let (match_index, received, fitness) = (last, last, Fitness::Unfit);
    let response = AppendEntriesResponse { term, match_index, received, fitness, ..Default::default() };
    host.say(link, &PeerMessage::Raft { group: GROUP, message: Message::AppendEntriesResponse(response) });
    let told = |host: &Host| {
        host.told.iter().rev().find_map(|(_, message)| match message {
            PeerMessage::Raft { message: Message::AppendEntries(append), .. } => Some(append.leader_commit),
            _ => None,
        })
    };
    assert_eq!((host.node.status().commit, told(&host)), (last, Some(last.prev())), "the news waits");
    host.turn([Input::Shutdown]);
    assert_ne!(host.node.status().role, Role::Leader);
    assert_eq!(told(&host), Some(last));
}

/// The machine entry by which `node` says that it can read these variants.
fn announcement(node: u128, variants: usize) -> MachineEntry {
    let readable =
        ReadableCommands { version: 1, variants: (0..variants).map(|n| n.to_string()).collect(), codecs: Vec::new() };
    MachineEntry { name: "counter".to_owned(), node: NodeId(node), readable: Some(readable), format: None }
}

#[test]
fn a_peer_announces_only_what_it_can_read_itself_and_not_too_much() {
    let (mut host, link) = led();
    let term = host.node.status().term;
    let mut announce = |number, entry: &MachineEntry| {
        let run = Run::single(RunHeader::unplaced(GROUP, RunKind::Machine, term), entry.encode());
        ask(&mut host, link, &PeerMessage::Forward(Forward { run, number, answered_below: 1 })).len()
    };
    assert_eq!(announce(1, &announcement(1, 3)), 0, "in the name of another node");
    assert_eq!(announce(2, &announcement(2, 2_000)), 0, "absurdly many variants");
    assert_eq!(announce(3, &announcement(2, 3)), 1);
    assert!(host.node.drops().any(|(reason, count)| reason.contains("may not make") && count == 2));
}

/// An old build, to which an operator went back, may lack a state machine that the log still expects of this node.
#[test]
fn a_missing_machine_is_announced_once_the_application_had_time_to_register_it() {
    let (mut host, _) = led();
    let gone = MachineEntry { readable: None, ..announcement(1, 0) };
    let through = host.node.status().applied;
    let unannounced = Some(vec![gone.clone()]);
    host.written.clear();
    host.turn([Input::Applied(Applied { through, unannounced, ..Applied::default() })]);
    let is_written = |host: &Host| {
        let runs = host.written.iter().flat_map(|write| &write.runs);
        runs.filter(|run| run.kind() == RunKind::Machine).any(|run| run.payload() == gone.encode())
    };
    host.wait(4 * SECOND);
    assert!(!is_written(&host));
    host.wait(8 * SECOND);
    assert!(is_written(&host));
}

/// All others would wait for the coordination of a process that announced only its application's machine, and crashed.
#[test]
fn the_built_in_machine_is_announced_before_those_of_the_application() {
    let (mut host, _) = led();
    let application = announcement(1, 1);
    let built_in = MachineEntry { name: BUILT_IN.to_owned(), ..application.clone() };
    let through = host.node.status().applied;
    host.written.clear();
    let mut announced = |missing: &[&MachineEntry]| -> Vec<_> {
        let unannounced = Some(missing.iter().copied().cloned().collect());
        host.turn([Input::Applied(Applied { through, unannounced, ..Applied::default() })]);
        let runs = host.written.drain(..).flat_map(|write| write.runs);
        runs.filter(|run| run.kind() == RunKind::Machine).map(|run| run.payload()).collect()
    };
    assert_eq!(announced(&[&application, &built_in]), [built_in.encode()]);
    assert_eq!(announced(&[&application]), [application.encode()]);
}

/// A task may have seen the end of the tenure, and another node may have begun its own.
#[test]
fn a_late_answer_revives_no_tenure() {
    let (mut host, link) = led();
    let applied = host.node.status().applied;
    let opened = Some((applied, std::time::Duration::ZERO));
    host.turn([Input::LeaderTasks, Input::Applied(Applied { through: applied, opened, ..Applied::default() })]);
    host.agrees_on = None;
    host.told.clear();
    host.wait(SECOND / 4);
    let answer = host.told.iter().rev().find_map(|(_, told)| match told {
        PeerMessage::Raft { message, .. } => agreement(message),
        _ => None,
    });
    // The process pauses until the tenure has ended. The last heartbeat is young enough for another one.
    host.now += SECOND / 5;
    assert_eq!(host.node.status().role, Role::Leader);
    host.say(link, &PeerMessage::Raft { group: GROUP, message: answer.unwrap() });
    assert_ne!(host.node.status().role, Role::Leader);
}

#[cfg(feature = "mutants")]
#[test]
fn the_mutant_that_revives_a_tenure_is_caught() {
    let mutant = slimcluster_core::base::mutants::Mutant::TenureRevived;
    crate::samples::assert_caught(&[(mutant, a_late_answer_revives_no_tenure)]);
}
