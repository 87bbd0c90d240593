//! Shows messages, answers and disks to the checkers. [`super::node`] does the same for steps, writes and effects.

use bytes::Bytes;
use slimcluster_core::base::situations::uncounted;
use slimcluster_core::base::types::StoreId;
use slimcluster_core::io::{Event, LinkId};
use slimcluster_core::log::storage::Reply;
use slimcluster_core::wire::{Assembler, decode_peer_message};
use slimcluster_core::{CommandId, GroupId, Index, NodeId};
use slimcluster_wal::{FreshIds, Wal};

use super::network::Endpoint;
use super::{Cluster, Moment, Scenario};
use crate::checkers::configurations::check_quorum;
use crate::checkers::{Verdict, Violation};
use crate::run::parameters::CLUSTER_ID;

/// Longer messages carry commands or entries. To save time, the checkers do not see them.
const BODY_BYTES_MAX: usize = 512;
/// At least this many acknowledgements lie between two checks of the disks.
const APART: u64 = 32;
/// The distance between checks grows by one for every `APART_SHARE` acknowledgements: a check reads the whole log.
const APART_SHARE: u64 = 4;

impl<S: Scenario> Cluster<S> {
    /// Decodes a message that a node sends, and shows it to the checkers.
    pub(super) fn check_frame(&mut self, endpoint: Endpoint, link: LinkId, frame: &Bytes) -> Verdict {
        let assembled = Assembler::default().push(frame).ok().flatten();
        let Some(assembled) = assembled.filter(|assembled| assembled.body.len() <= BODY_BYTES_MAX) else {
            // A long message, or a part of one.
            return S::on_moment(self, endpoint, Moment::SendsFrame { frame, message: None, to: None });
        };
        let Ok(message) = decode_peer_message(assembled) else {
            let detail = format!("n{} sends {} bytes that nobody can read", endpoint.place + 1, frame.len());
            return Err(Violation::of("messages", detail));
        };
        let receiver = self.network.other_end(endpoint, link);
        S::on_moment(self, endpoint, Moment::SendsFrame { frame, message: Some(&message), to: receiver })?;
        let peer = receiver.and_then(|receiver| Some((receiver.place, self.process(receiver)?.node.id())));
        let Some(node) = self.process(endpoint).map(|process| process.node.id()) else { return Ok(()) };
        self.checkers.on_message((endpoint.place, node), link, peer, &message)
    }

    /// A node stops, or gives up its id, only for a reason that the simulator knows.
    pub(super) fn check_event(&self, place: usize, event: &Event) -> Verdict {
        match event {
            Event::ConsensusStopped(reason) if !self.is_hurt(place) && !self.checkers.has_lost_its_cluster(place) => {
                Err(Violation::of("no broken invariant", format!("n{} stopped: {reason}", place + 1)))
            }
            Event::IdentityOutdated(text) if !self.checkers.is_outdated(place) => {
                Err(Violation::of("a sound node keeps its id", format!("n{}: {text}", place + 1)))
            }
            _ => Ok(()),
        }
    }

    /// Whether the disk of a node has failed or is damaged, so that the process may stop.
    pub(crate) fn is_hurt(&self, place: usize) -> bool {
        let disk = &self.places[place].disk;
        disk.has_failed() || disk.is_wounded()
    }

    /// A read that began at `began` has got its index. A read by lease needs no confirmation.
    pub(crate) fn check_read_index(&mut self, place: usize, began: u64, index: Index, by_lease: bool) -> Verdict {
        let raft = self.places[place].process.as_ref().and_then(|process| process.node.raft());
        self.checkers.on_read_index(place, raft.filter(|_| !by_lease), began, index)
    }

    /// A client learns that its command was committed. The checkers must know the effects of its state machine.
    pub(crate) fn check_acknowledged(
        &mut self,
        endpoint: Endpoint,
        command: (CommandId, Index),
        reply: &Reply,
    ) -> Verdict {
        let Cluster { places, checkers, now, .. } = self;
        if places[endpoint.place].process.as_ref().is_none_or(|process| process.node.raft().is_none()) {
            return Ok(());
        }
        let chain = checkers.on_acknowledged((*now, endpoint.place), command, reply)?;
        self.check_media(endpoint.place, command.1, chain)
    }

    /// Checks that a majority would still hold an acknowledged entry if every machine lost power now.
    ///
    /// [`crate::checkers::storage`] trusts what the store reports. This check opens copies of the disks instead. That
    /// costs a hundred times more, so only some acknowledgements are checked.
    fn check_media(&mut self, place: usize, index: Index, chain: u64) -> Verdict {
        if self.stats.acknowledged < self.next_media_check {
            return Ok(());
        }
        self.next_media_check = self.stats.acknowledged + APART + self.stats.acknowledged / APART_SHARE;
        self.stats.media_checks += 1;
        let Some(configuration) = self.checkers.configuration_at(place, index) else { return Ok(()) };
        let holds = |place: &usize| {
            let store = &self.checkers.stores[*place];
            // A damaged disk may have lost the entry. It only had to hold the entry before the damage.
            let is_hurt = self.places.get(*place).is_none_or(|place| place.disk.is_wounded());
            if is_hurt {
                store.durable_log().holds(index, chain)
            } else {
                uncounted(|| self.medium_holds(*place, index, chain))
            }
        };
        let mut holders = Vec::new();
        let mut verdict = Ok(());
        for (place, store) in self.checkers.stores.iter().enumerate() {
            let voter = store.node().filter(|node| configuration.is_voter(*node));
            holders.extend(voter.filter(|_| holds(&place)));
            verdict = check_quorum(
                configuration,
                |node| holders.contains(&node),
                |count| {
                    Violation::of(
                        "quorum durability",
                        format!("{index} was acknowledged, the media of {count} hold it"),
                    )
                },
            );
            // A quorum is enough, so do not open the other disks.
            if verdict.is_ok() {
                break;
            }
        }
        verdict
    }

    fn medium_holds(&self, place: usize, index: Index, chain: u64) -> bool {
        let fresh = FreshIds { node: NodeId(0), store: StoreId(0) };
        let image = self.places[place].disk.image();
        let Ok((wal, recovered)) = Wal::open(image.mount(), self.wal_options(), CLUSTER_ID, fresh) else {
            return false;
        };
        let baseline = recovered.log.baseline();
        if index <= baseline.last.index {
            // The hash of the baseline covers all entries before it.
            return index < baseline.last.index || baseline.chain == chain;
        }
        let fetched = wal.reader().fetch(GroupId::DEFAULT, index, index, 1);
        fetched.is_ok_and(|fetched| fetched.runs.first().and_then(|run| run.chain_at(index)) == Some(chain))
    }
}
