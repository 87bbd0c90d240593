//! The transfer of a snapshot from node 1, the leader, to node 3, which lacks entries that the leader has deleted.

use super::support::{Host, SECOND, hello};
use crate::samples::{address, command, formed_by};
use bytes::Bytes;
use slimcluster_core::io::{Input, LinkId, Role};
use slimcluster_core::log::storage::Baseline;
use slimcluster_core::raft::{AppendEntriesResponse, Conflict, Message};
use slimcluster_core::wire::message::{Forward, Hello, PeerMessage};
use slimcluster_core::{GroupId, Index, LogId, NodeId};

const GROUP: GroupId = GroupId::DEFAULT;
const PIECES: u64 = 20;

struct Cluster {
    host: Host,
    from_node_2: LinkId,
    to_node_3: LinkId,
    from_node_3: LinkId,
    commands: u64,
}

impl Cluster {
    fn start() -> Self {
        let mut host = Host::start(3, formed_by(3));
        host.accepts = Some(hello());
        let from_node_2 = host.greet(hello());
        host.agrees_on = Some(from_node_2);
        host.wait(5 * SECOND);
        assert_eq!(host.node.status().role, Role::Leader);

        host.accepts = None;
        host.dialled.clear();
        let hello = Hello { from: NodeId(3), name: "n3".to_owned(), address: address(3), ..hello() };
        let from_node_3 = host.greet(hello.clone());
        host.wait(SECOND);
        let (to_node_3, _) = *host.dialled.iter().find(|(_, to)| *to == address(3)).unwrap();
        host.turn([Input::Connected(to_node_3)]);
        host.say(to_node_3, &PeerMessage::Welcome(Box::new(hello)));
        Cluster { host, from_node_2, to_node_3, from_node_3, commands: 0 }
    }

    /// The leader commits a command and writes a snapshot. The storage keeps it if the leader wants that.
    fn grow(&mut self) {
        self.commands += 1;
        let number = self.commands;
        let run = command(self.host.node.status().term, Index(1), 0, number);
        let forward = Forward { run, number, answered_below: number };
        self.host.say(self.from_node_2, &PeerMessage::Forward(forward));
        let last = LogId::new(self.host.node.status().term, self.host.node.status().commit);
        let founding = formed_by(3).founding_log(GROUP);
        let baseline = Baseline { last, ..founding.baseline().clone() };
        self.host.turn([Input::SnapshotTaken(Ok(baseline.clone()))]);
        if self.host.kept.last() == Some(&last.index) {
            self.host.turn([Input::SnapshotKept(baseline)]);
        }
    }

    /// Node 3 refuses all entries, until the leader offers a snapshot.
    fn offered(&mut self) -> Index {
        for _ in 0..100 {
            self.host.wait(SECOND / 10);
            for (link, message) in std::mem::take(&mut self.host.told) {
                match message {
                    PeerMessage::SnapshotOffer { baseline, .. } => return baseline.last.index,
                    PeerMessage::Raft { message: Message::AppendEntries(m), .. } if link == self.to_node_3 => {
                        let conflict = Some(Conflict { rejected: m.prev.index, hint: LogId::default() });
                        let (match_index, received) = (Index(0), Index(0));
                        let refusal = AppendEntriesResponse {
                            term: m.term,
                            round: m.round,
                            match_index,
                            received,
                            conflict,
                            ..Default::default()
                        };
                        let message = Message::AppendEntriesResponse(refusal);
                        self.host.say(self.from_node_3, &PeerMessage::Raft { group: GROUP, message });
                    }
                    _ => {}
                }
            }
        }
        panic!("no offer");
    }

    /// Node 3 asks for a piece. Returns whether it gets the piece.
    fn pull(&mut self, index: Index, piece: u64) -> bool {
        self.host.say(self.from_node_3, &PeerMessage::SnapshotRequest { group: GROUP, index, piece });
        self.host.told.clear();
        self.host.turn([Input::PieceRead { to: NodeId(3), index, piece, read: Ok((Bytes::new(), 9)) }]);
        self.host.told.iter().any(|(_, message)| matches!(message, PeerMessage::SnapshotPiece { .. }))
    }
}

/// Node 3 is interrupted after each piece. Before it continues, the leader has written further snapshots.
#[test]
fn an_interrupted_receiver_finishes_although_the_state_grows() {
    let mut cluster = Cluster::start();
    cluster.grow();
    cluster.grow();
    let first = cluster.offered();
    for piece in 0..PIECES {
        assert_eq!(cluster.offered(), first, "after {piece} pieces");
        assert!(cluster.pull(first, piece));
        for _ in 0..3 {
            cluster.host.wait(4 * SECOND);
            cluster.grow();
        }
    }
    // A node that never comes back must not keep the leader from deleting its log.
    for _ in 0..3 {
        cluster.host.wait(60 * SECOND);
        cluster.grow();
    }
    assert!(cluster.offered() > first);
}
