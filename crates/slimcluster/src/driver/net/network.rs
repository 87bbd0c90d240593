//! The network as the event loop sees it.
//!
//! It turns received data (*arrivals*) into inputs of the core, which is the pure Raft and SWIM logic. It sends the
//! core's outputs as datagrams, or as frames on *links*, the connections to other nodes.
//!
//! An *announcement* is a multicast datagram with which a node makes itself known. Each link has a queue (*lane*) for
//! each kind of frame. To *seal* is to encrypt and authenticate.

use std::cell::Cell;
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use slimcluster_core::io::{Input, Output};
use slimcluster_core::node::Node;

use super::datagrams::{receive_announcements, receive_datagrams};
use super::encryption::Encryption;
use super::late_address;
use super::links::Links;
use super::resolve::DiscoverySources;
use crate::base::spawn::spawn_local;
use crate::discovery::Discover;
use crate::driver::arrivals::{Arrival, Arrivals};
use crate::log;
use crate::transport::{DatagramSocket, Endpoint, MulticastSocket, StreamListener};

pub(in crate::driver) struct Network {
    encryption: Rc<Encryption>,
    links: Links,
    datagrams: Arc<dyn DatagramSocket>,
    multicast: Option<Arc<dyn MulticastSocket>>,
    sources: DiscoverySources,
    /// Whether a peer has ever connected and sent a frame, which proves to `late_address.rs` that the advertised
    /// address works. A mere connection does not count, because a health check connects, too.
    was_dialled: Rc<Cell<bool>>,
}

impl Network {
    /// Starts the tasks that receive and accept.
    pub fn start(
        endpoint: Endpoint,
        encryption: Encryption,
        sources: Vec<Arc<dyn Discover>>,
        arrivals: &Arrivals,
    ) -> Self {
        let encryption = Rc::new(encryption);
        let Endpoint { address, datagrams, streams, multicast } = endpoint;
        let datagrams: Arc<dyn DatagramSocket> = datagrams.into();
        let multicast: Option<Arc<dyn MulticastSocket>> = multicast.map(Into::into);
        spawn_local(receive_datagrams(Arc::clone(&datagrams), Rc::clone(&encryption), arrivals.clone()));
        if let Some(multicast) = &multicast {
            spawn_local(receive_announcements(Arc::clone(multicast), Rc::clone(&encryption), arrivals.clone()));
        }
        let was_dialled = Rc::default();
        spawn_local(accept(Arc::clone(&streams), arrivals.clone()));
        // This task stops the node if its advertised address turns out to be wrong.
        spawn_local(late_address::watch(
            Arc::clone(arrivals.shared()),
            address,
            sources.clone(),
            Rc::clone(&was_dialled),
        ));
        let sources = DiscoverySources::new(sources, Arc::clone(&streams), address, arrivals.clone());
        #[cfg(feature = "http")]
        arrivals.shared().forwarded_streams.start(Arc::clone(&streams), Rc::clone(&encryption));
        let links = Links::new(streams, Rc::clone(&encryption), arrivals.clone());
        Network { encryption, links, datagrams, multicast, sources, was_dialled }
    }

    pub fn encryption(&self) -> &Encryption {
        &self.encryption
    }

    pub fn arrived(&mut self, arrival: Arrival, node: &mut Node) {
        match arrival {
            // The core may have closed the link after this input arrived.
            Arrival::Input(Input::Frame { link, .. } | Input::Connected(link)) if !self.links.contains(link) => {}
            Arrival::Input(input) => {
                if matches!(input, Input::Frame { link, .. } if Links::is_accepted(link)) {
                    self.was_dialled.set(true);
                }
                node.handle(input);
            }
            Arrival::Stream(stream, from) => {
                let link = self.links.accept(stream, from);
                node.handle(Input::Accepted { link, from });
            }
            Arrival::Ended(link, reason, end) => {
                // False if the core has closed the link itself, and so needs no report.
                if self.links.ended(link) {
                    log!(DEBUG, "connection {} ended: {reason}", link.0);
                    node.handle(Input::Disconnected { link, reason, end });
                }
            }
        }
    }

    /// Returns the output if it is not for the network.
    pub fn carry_out(&mut self, output: Output, node: &Node) -> Option<Output> {
        match output {
            Output::Datagram { to, bytes } => {
                if let Err(error) = self.datagrams.try_send(&self.encryption.seal(bytes), to) {
                    log!(TRACE, "a datagram to {to} was lost: {error}");
                }
            }
            // Look up the seeds. Their addresses arrive later, as an input.
            Output::Discover => self.sources.ask(),
            Output::Announce(bytes) => {
                if let Some(multicast) = &self.multicast
                    && let Err(error) = multicast.try_send(&self.encryption.seal(bytes))
                {
                    log!(DEBUG, "an announcement was lost: {error}");
                }
            }
            Output::Connect { link, to } => self.links.connect(link, to),
            // A lane that exceeds `lane_bytes_max` shows that the peer has stopped reading, and fails the link.
            Output::Frame { link, lane, bytes } => self.links.queue(link, lane, bytes, node.lane_bytes_max(lane)),
            Output::Close(link) => self.links.close(link),
            output => return Some(output),
        }
        None
    }

    /// Lets the links write the frames of this turn.
    pub fn flush(&mut self) {
        self.links.flush();
    }

    /// Sends the queued frames, and closes all links.
    pub async fn close_all(&mut self) {
        self.links.close_all().await;
    }
}

async fn accept(listener: Arc<dyn StreamListener>, arrivals: Arrivals) {
    loop {
        match poll_fn(|cx| listener.poll_accept(cx)).await {
            Ok((stream, from)) => arrivals.push_stream(stream, from),
            Err(error) => {
                // The process has no file descriptors left, or the peer went away before it was accepted.
                log!(DEBUG, "accepting a connection failed: {error}");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
