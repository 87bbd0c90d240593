//! Assembles the frames that arrive on a link (a connection to a peer) into messages, and dispatches them by the state
//! of the link. A message that does not fit that state ends the link.

use bytes::Bytes;

use super::table::{LinkEvent, LinkState, Links, WINDOW_BYTES};
use crate::io::{Lane, LinkId};
use crate::wire::decode_peer_message;
use crate::wire::message::{Hello, Pace, PeerMessage, Refusal};
use crate::{ClusterUuid, Generation, Instant, NodeId, Nonce};

/// A ping may wait behind much data, so the receiver sends keepalives while data arrives. Fewer bytes than this, such
/// as a few heartbeats, delay no ping.
const KEEPALIVE_AFTER_BYTES: usize = 1_024;

/// The sender of a message, with the data of its greeting. This is a copy, because another process with the same id may
/// greet before the message is handled.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sender {
    pub(crate) id: NodeId,
    pub(crate) uuid: Option<ClusterUuid>,
    /// The count of the sender's starts, and the random id of its process.
    pub(crate) generation: Generation,
    pub(crate) nonce: Nonce,
}

impl Links {
    /// Handles a frame. `own` returns this node's own greeting.
    /// `outdated_proof` says whether a peer runs on an old copy of its data directory. Returns the message if it is for
    /// other parts of the node.
    pub(crate) fn handle_frame(
        &mut self,
        now: Instant,
        link: LinkId,
        bytes: &Bytes,
        own: impl Fn() -> Hello,
        outdated_proof: impl FnOnce(&Hello) -> Option<String>,
    ) -> Option<(Sender, PeerMessage)> {
        // This node may have closed the link while the frame was on its way.
        let mut entry = self.links.get_mut(&link)?;
        if let LinkState::Inbound { answered, bytes_since, .. } = &mut entry.state {
            *bytes_since = bytes_since.saturating_add(bytes.len());
            if *bytes_since >= KEEPALIVE_AFTER_BYTES && now.since(*answered) > self.echoes.keepalive_interval() {
                *answered = now;
                *bytes_since = 0;
                // A receipt for 0 bytes is the keepalive.
                self.send_on(link, Lane::Control, &PeerMessage::Receipt(0));
                entry = self.links.get_mut(&link)?;
            }
        }
        let message = match entry.assembler.push(bytes).and_then(|done| done.map(decode_peer_message).transpose()) {
            Ok(Some(message)) => message,
            Ok(None) => {
                // The message needs more frames. Limit the memory for such messages from outside the configuration.
                self.limit_unfinished();
                return None;
            }
            Err(error) => {
                self.count_drop(&error.to_string());
                self.note_outcome_of_dial(link, true);
                self.pause_after_failure(now, link);
                self.close(link);
                return None;
            }
        };
        if let (LinkState::Accepted { .. }, PeerMessage::Hello(hello))
        | (LinkState::Dialling { .. }, PeerMessage::Welcome(hello)) = (&entry.state, &message)
            && let Some(proof) = outdated_proof(hello)
        {
            self.refuse_outdated(now, link, hello, proof);
            return None;
        }
        match (&mut entry.state, message) {
            // The peer says that this process runs on an old copy of its data directory.
            (state, PeerMessage::Refused(refusal)) if state.proves_outdated(&refusal, &own()) => {
                self.events.push_back(LinkEvent::Outdated(refusal.reason));
                self.close(link);
            }
            (LinkState::Accepted { .. }, PeerMessage::Hello(hello)) => self.on_hello(now, link, *hello, own()),
            (LinkState::Dialling { .. }, PeerMessage::Welcome(hello)) => self.on_welcome(now, link, *hello, &own()),
            (LinkState::Dialling { .. }, PeerMessage::Refused(refusal)) => self.on_refused(now, link, &refusal),
            // A ping instead of a greeting is a *trial*: the peer tests whether a new connection works, because its
            // link is silent.
            (LinkState::Accepted { .. }, PeerMessage::Echo(sent)) => {
                self.send_on(link, Lane::Control, &PeerMessage::EchoResponse(sent, Pace::default(), None));
                self.close(link);
            }
            (LinkState::Trial { peer }, PeerMessage::EchoResponse(..)) => {
                self.echoes.on_trial_answered(now, *peer);
                self.close(link);
            }
            (LinkState::Inbound { answered, bytes_since, .. }, PeerMessage::Echo(sent)) => {
                *bytes_since = 0;
                *answered = now;
                let findings = self.echoes.own_findings.clone();
                self.send_on(link, Lane::Control, &PeerMessage::EchoResponse(sent, self.echoes.answer(now), findings));
            }
            (LinkState::Outbound { peer, .. }, PeerMessage::EchoResponse(sent, pace, findings)) => {
                self.echoes.on_response(now, *peer, sent, pace, findings);
            }
            // The peer confirms bytes of the application's messages, which frees that much of the send window.
            (LinkState::Outbound { peer, window_used, .. }, PeerMessage::Receipt(bytes)) => {
                self.echoes.on_heard(now, *peer);
                *window_used = window_used.saturating_sub(bytes as usize);
                self.events.push_back(LinkEvent::WindowOpened(*peer));
            }
            (LinkState::Inbound { hello, window_used, .. }, message) => {
                let Hello { from: id, uuid, generation, nonce, .. } = **hello;
                let sender = Sender { id, uuid, generation, nonce };
                if let PeerMessage::Piece(piece) = &message {
                    *window_used += piece.cost();
                }
                // Flow control for the application's messages: the receipt lets the sender send more.
                if *window_used >= WINDOW_BYTES / 4 {
                    let receipt = PeerMessage::Receipt(std::mem::take(window_used) as u32);
                    self.send_on(link, Lane::Control, &receipt);
                }
                return Some((sender, message));
            }
            _ => {
                self.count_drop("a message out of place on its link");
                self.pause_after_failure(now, link);
                self.close(link);
            }
        }
        None
    }
}

impl LinkState {
    /// Whether the refusal says that this process is outdated, and comes from a peer that can know it.
    fn proves_outdated(&self, refusal: &Refusal, own: &Hello) -> bool {
        let can_know = match self {
            LinkState::Dialling { .. } => refusal.cluster_id == own.cluster_id,
            LinkState::Inbound { hello, .. } => hello.uuid == own.uuid,
            _ => false,
        };
        can_know && refusal.outdated == Some(own.nonce)
    }
}
