//! Passes each arriving frame on, by the state of its link. A message that does not fit that state ends the link.

use bytes::Bytes;

use super::table::{LinkEvent, Links, State, WINDOW_BYTES};
use crate::io::{Lane, LinkId};
use crate::peers::message::{Hello, PROTOCOL_OF_ECHOES, Pace, PeerMessage, Refusal};
use crate::wire::decode_peer_message;
use crate::{ClusterUuid, Generation, Instant, NodeId, Nonce};

/// Fewer bytes, such as a few heartbeats, hold up no echo. So they need no sign of life.
const SIGN_AFTER_BYTES: usize = 1_024;

/// The sender of a message, with the data of its greeting. This is a copy, because another process with the same id may
/// greet before the message is handled.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sender {
    pub(crate) id: NodeId,
    pub(crate) uuid: Option<ClusterUuid>,
    pub(crate) generation: Generation,
    pub(crate) nonce: Nonce,
}

impl Links {
    /// Handles a frame. `own` returns this node's own greeting. A peer must read the version `format`. `clash` returns
    /// the proof that a peer is outdated. Returns the message if it is for other parts of the node.
    pub(crate) fn handle_frame(
        &mut self,
        now: Instant,
        link: LinkId,
        bytes: &Bytes,
        own: impl Fn() -> Hello,
        format: u32,
        clash: impl FnOnce(&Hello) -> Option<String>,
    ) -> Option<(Sender, PeerMessage)> {
        // This node may have closed the link while the frame was on its way.
        let mut entry = self.links.get_mut(&link)?;
        if let State::Inbound { hello, answered, bytes_since, .. } = &mut entry.state
            && hello.protocol >= PROTOCOL_OF_ECHOES
        {
            *bytes_since = bytes_since.saturating_add(bytes.len());
            if *bytes_since >= SIGN_AFTER_BYTES && now.since(*answered) > self.echoes.sign_interval() {
                *answered = now;
                *bytes_since = 0;
                self.send_on(link, Lane::Control, &PeerMessage::Receipt(0));
                entry = self.links.get_mut(&link)?;
            }
        }
        let message = match entry.assembler.push(bytes).and_then(|done| done.map(decode_peer_message).transpose()) {
            Ok(Some(message)) => message,
            Ok(None) => {
                self.limit_unfinished();
                return None;
            }
            Err(error) => {
                self.count_drop(&error.to_string());
                self.failed(now, link);
                self.close(link);
                return None;
            }
        };
        if let (State::Accepted { .. }, PeerMessage::Hello(hello))
        | (State::Dialling { .. }, PeerMessage::Welcome(hello)) = (&entry.state, &message)
            && let Some(proof) = clash(hello)
        {
            self.refuse_outdated(now, link, hello, proof);
            return None;
        }
        match (&mut entry.state, message) {
            (state, PeerMessage::Refused(refusal)) if state.believes(&refusal, &own()) => {
                self.events.push_back(LinkEvent::Outdated(refusal.reason));
                self.close(link);
            }
            (State::Accepted { .. }, PeerMessage::Hello(hello)) => self.on_hello(now, link, *hello, own(), format),
            (State::Dialling { .. }, PeerMessage::Welcome(hello)) => self.on_welcome(now, link, *hello, &own(), format),
            (State::Dialling { .. }, PeerMessage::Refused(refusal)) => self.on_refused(now, link, &refusal),
            (State::Accepted { .. }, PeerMessage::Echo(sent)) => {
                self.send_on(link, Lane::Control, &PeerMessage::EchoResponse(sent, Pace::default()));
                self.close(link);
            }
            (State::Trial { peer }, PeerMessage::EchoResponse(..)) => {
                self.echoes.on_trial_answered(now, *peer);
                self.close(link);
            }
            (State::Inbound { answered, bytes_since, .. }, PeerMessage::Echo(sent)) => {
                *bytes_since = 0;
                *answered = now;
                self.send_on(link, Lane::Control, &PeerMessage::EchoResponse(sent, self.echoes.answer(now)));
            }
            (State::Outbound { peer, .. }, PeerMessage::EchoResponse(sent, pace)) => {
                self.echoes.on_response(now, *peer, sent, pace);
            }
            (State::Outbound { peer, unconfirmed, .. }, PeerMessage::Receipt(bytes)) => {
                self.echoes.on_heard(now, *peer);
                *unconfirmed = unconfirmed.saturating_sub(bytes as usize);
                self.events.push_back(LinkEvent::Room(*peer));
            }
            (State::Inbound { hello, unconfirmed, .. }, message) => {
                let Hello { from: id, uuid, generation, nonce, .. } = **hello;
                let sender = Sender { id, uuid, generation, nonce };
                if let PeerMessage::Piece(piece) = &message {
                    *unconfirmed += piece.cost();
                }
                if *unconfirmed >= WINDOW_BYTES / 4 {
                    let receipt = PeerMessage::Receipt(std::mem::take(unconfirmed) as u32);
                    self.send_on(link, Lane::Control, &receipt);
                }
                return Some((sender, message));
            }
            _ => {
                self.count_drop("a message out of place on its link");
                self.failed(now, link);
                self.close(link);
            }
        }
        None
    }
}

impl State {
    /// Whether the refusal says that this process is outdated, and comes from a peer that can know it.
    fn believes(&self, refusal: &Refusal, own: &Hello) -> bool {
        let can_know = match self {
            State::Dialling { .. } => refusal.cluster_id == own.cluster_id,
            State::Inbound { hello, .. } => hello.uuid == own.uuid,
            _ => false,
        };
        can_know && refusal.outdated == Some(own.nonce)
    }
}
