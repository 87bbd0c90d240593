//! Links are the connections to and from other nodes. Each has three queues (lanes): for control frames, for the log,
//! and for the application's messages. The core decides which links stay open.
//!
//! Each frame comes after its length (four bytes, little-endian). Control frames overtake the others, but never
//! interrupt one. Each link is one task. It writes all frames of one event loop iteration together.
//!
//! The *core* is the pure Raft and SWIM logic; this file only moves its frames. `encryption.rs` does the handshake, and
//! then a `Sealer` encrypts the stream and an `Opener` decrypts it.
//!
//! To *dial* is to open a connection. An `EstablishedStream` has passed the handshake. `Arrivals` is the queue into the
//! event loop, and a *turn* is one iteration of that loop.

use std::cell::{Cell, RefCell};
use std::collections::{HashMap, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use slimcluster_core::io::{Input, Lane, LinkEnd, LinkId};
use slimcluster_core::wire::{FRAME_BYTES_MAX, LENGTH_BYTES, put_frame, take_frame};
use slimcluster_seal::{Opener, Purpose, Refused, Sealer};
use tokio::io::{AsyncReadExt, AsyncWrite as _, AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::encryption::{Encryption, EstablishedStream};
use crate::base::spawn::spawn_local;
use crate::driver::arrivals::Arrivals;
use crate::transport::{Stream, StreamListener};

pub(super) struct Links {
    links: HashMap<LinkId, Link>,
    /// Links that were asked to close. They may still be sending.
    closing: Vec<JoinHandle<()>>,
    /// Accepted links have even numbers. The core gives odd numbers to the links that it dials.
    next_accepted: u64,
    /// The links that got frames in this iteration of the event loop.
    to_flush: Vec<LinkId>,
    listener: Arc<dyn StreamListener>,
    encryption: Rc<Encryption>,
    arrivals: Arrivals,
}

struct Link {
    lanes: Rc<Lanes>,
    task: JoinHandle<()>,
}

impl Links {
    pub fn new(listener: Arc<dyn StreamListener>, encryption: Rc<Encryption>, arrivals: Arrivals) -> Self {
        let links = HashMap::new();
        let closing = Vec::new();
        let to_flush = Vec::new();
        Links { links, closing, next_accepted: 2, to_flush, listener, encryption, arrivals }
    }

    /// Whether the core still knows the link.
    pub fn contains(&self, link: LinkId) -> bool {
        self.links.contains_key(&link)
    }

    pub fn is_accepted(link: LinkId) -> bool {
        link.0.is_multiple_of(2)
    }

    pub fn connect(&mut self, link: LinkId, to: SocketAddr) {
        let lanes = Rc::new(Lanes::default());
        let arrivals = self.arrivals.clone();
        let dial = self.listener.connect(to);
        let task = spawn_local({
            let lanes = Rc::clone(&lanes);
            let encryption = Rc::clone(&self.encryption);
            async move {
                let begin = async {
                    let stream = dial.await.map_err(|error| (end_of_dial(&error), error))?;
                    let established = encryption.handshake_as_dialler(stream, to, Purpose::Link).await;
                    established.map_err(|error| (LinkEnd::Closed, error))
                };
                let (end, reason) = match timeout(CONNECT_TIMEOUT, begin).await {
                    Ok(Ok(established)) => {
                        lanes.connected.set(true);
                        arrivals.push(Input::Connected(link));
                        (LinkEnd::Closed, serve(established, link, &lanes, &encryption, &arrivals).await)
                    }
                    Ok(Err((end, error))) => (end, format!("{to} cannot be reached: {error}")),
                    Err(_) => (LinkEnd::Failed, format!("{to} did not answer within {CONNECT_TIMEOUT:?}")),
                };
                arrivals.push_ended(link, reason, end);
            }
        });
        self.links.insert(link, Link { lanes, task });
    }

    pub fn accept(&mut self, stream: Box<dyn Stream>, from: SocketAddr) -> LinkId {
        let link = LinkId(self.next_accepted);
        self.next_accepted += 2;
        let lanes = Rc::new(Lanes::default());
        let arrivals = self.arrivals.clone();
        let task = spawn_local({
            let lanes = Rc::clone(&lanes);
            let encryption = Rc::clone(&self.encryption);
            async move {
                // No timeout is needed here: the core closes the link if the dialler does not authenticate in time.
                let reason = match encryption.handshake_as_acceptor(stream, from).await {
                    Ok(established)
                        if established.session.as_ref().is_some_and(|session| session.purpose == Purpose::Http) =>
                    {
                        // This stream is no link. The HTTP server takes it over, and for the core the link ends.
                        #[cfg(feature = "http")]
                        arrivals.shared().forwarded_streams.hand_to_server(established, from).await;
                        "it carries forwarded requests".to_owned()
                    }
                    Ok(established) => {
                        lanes.connected.set(true);
                        if established.session.is_some() {
                            // Tell the core that the peer has shown the cluster key.
                            arrivals.push(Input::Opened(link));
                        }
                        serve(established, link, &lanes, &encryption, &arrivals).await
                    }
                    Err(error) => error.to_string(),
                };
                arrivals.push_ended(link, reason, LinkEnd::Closed);
            }
        });
        self.links.insert(link, Link { lanes, task });
        link
    }

    /// Queues a frame. If the lane then holds more than `bytes_max`, the peer is too slow and the link fails.
    pub fn queue(&mut self, id: LinkId, lane: Lane, bytes: Bytes, bytes_max: usize) {
        let Some(link) = self.links.get(&id) else { return };
        if bytes.len() > FRAME_BYTES_MAX {
            return self.fail(id, format!("a frame of {} bytes is too long to be sent", bytes.len()));
        }
        if link.lanes.push(lane, bytes) > bytes_max {
            return self.fail(id, "the peer does not keep up: its queue is full".to_owned());
        }
        if self.to_flush.last() != Some(&id) {
            self.to_flush.push(id);
        }
    }

    fn fail(&mut self, id: LinkId, reason: String) {
        if let Some(link) = self.links.remove(&id) {
            link.task.abort();
            self.arrivals.push(Input::Disconnected { link: id, reason, end: LinkEnd::Failed });
        }
    }

    /// Wakes the links that got frames in this turn, so that they write them.
    pub fn flush(&mut self) {
        for id in self.to_flush.drain(..) {
            if let Some(link) = self.links.get(&id) {
                link.lanes.wake.notify_one();
            }
        }
    }

    /// Closes a link. Queued frames are still sent, but for at most [`CLOSE_TIMEOUT`].
    pub fn close(&mut self, id: LinkId) {
        if let Some(link) = self.links.remove(&id) {
            // The link has not finished its handshake, so it could not send its queued frames anyway.
            if !link.lanes.connected.get() {
                return link.task.abort();
            }
            link.lanes.close();
            self.closing.retain(|task| !task.is_finished());
            self.closing.push(link.task);
        }
    }

    /// Removes a link that has ended by itself. Returns false if the core closed it before.
    pub fn ended(&mut self, id: LinkId) -> bool {
        self.links.remove(&id).is_some()
    }

    /// Closes all links and waits until their queued frames are sent, but at most for [`CLOSE_TIMEOUT`].
    pub async fn close_all(&mut self) {
        let ids: Vec<LinkId> = self.links.keys().copied().collect();
        ids.into_iter().for_each(|id| self.close(id));
        for task in self.closing.drain(..) {
            // The wait fails only if the task was cancelled.
            let _ = task.await;
        }
    }
}

/// Only an answer of the dialled host tells the core anything about the address. A missing route is none.
fn end_of_dial(error: &io::Error) -> LinkEnd {
    match error.kind() {
        io::ErrorKind::ConnectionRefused => LinkEnd::Refused,
        io::ErrorKind::ConnectionReset | io::ErrorKind::ConnectionAborted => LinkEnd::Closed,
        _ => LinkEnd::Failed,
    }
}

#[derive(Default)]
struct Lanes {
    control: RefCell<Queue>,
    log: RefCell<Queue>,
    messages: RefCell<Queue>,
    /// Alternates with each frame, so that neither the log nor the messages can starve the other.
    messages_go_first: Cell<bool>,
    /// Whether the handshake has succeeded.
    connected: Cell<bool>,
    /// Whether the link should end once its queues are empty.
    closed: Cell<bool>,
    /// Wakes the writer.
    wake: Notify,
    /// Starts the timeout of the close.
    closing: Notify,
}

#[derive(Default)]
struct Queue {
    frames: VecDeque<Bytes>,
    bytes: usize,
}

impl Lanes {
    /// Returns how many bytes the lane now holds.
    fn push(&self, lane: Lane, frame: Bytes) -> usize {
        let mut queue = match lane {
            Lane::Control => self.control.borrow_mut(),
            Lane::Log => self.log.borrow_mut(),
            Lane::Messages => self.messages.borrow_mut(),
        };
        queue.bytes += frame.len() + LENGTH_BYTES;
        queue.frames.push_back(frame);
        queue.bytes
    }

    /// The next frame to send. Control frames have priority.
    fn pop(&self) -> Option<Bytes> {
        let messages_go_first = self.messages_go_first.replace(!self.messages_go_first.get());
        let (first, second) = if messages_go_first { (&self.messages, &self.log) } else { (&self.log, &self.messages) };
        [&self.control, first, second].into_iter().find_map(|queue| {
            let mut queue = queue.borrow_mut();
            let frame = queue.frames.pop_front()?;
            queue.bytes -= frame.len() + LENGTH_BYTES;
            Some(frame)
        })
    }

    fn close(&self) {
        self.closed.set(true);
        self.wake.notify_one();
        self.closing.notify_one();
    }
}

/// Serves a connected stream until it ends. Returns the reason for the end.
async fn serve(
    established: EstablishedStream,
    link: LinkId,
    lanes: &Lanes,
    encryption: &Encryption,
    arrivals: &Arrivals,
) -> String {
    let EstablishedStream { stream, session, first_bytes, from, key } = established;
    let (reader, writer) = tokio::io::split(stream);
    let (sealer, opener) = session.map(|session| (session.sealer, session.opener)).unzip();
    // A failed decryption ends the link. Each valid read is recorded, so that the status shows the keys in use.
    let on_decrypted = |opened: Result<bool, Refused>| {
        if opened.map_err(|reason| encryption.refuse(from, reason))? {
            encryption.record_key_use(from, key);
        }
        Ok(())
    };
    let reading = async {
        match read_frames(reader, opener, first_bytes, on_decrypted, link, arrivals).await {
            Ok(()) => "the peer closed the connection".to_owned(),
            Err(error) => error.to_string(),
        }
    };
    let writing = async {
        match write_frames(writer, sealer, lanes).await {
            Ok(()) => "closed".to_owned(),
            Err(error) => error.to_string(),
        }
    };
    // Closing sends the queued frames, but does not wait long for a peer that does not read.
    let closed = async {
        lanes.closing.notified().await;
        tokio::time::sleep(CLOSE_TIMEOUT).await;
    };
    tokio::select! {
        reason = reading => reason,
        reason = writing => reason,
        () = closed => "closed".to_owned(),
    }
}

/// Reads frames until the stream ends, and queues them for the event loop.
///
/// The handshake has already read `first_bytes`. After each read, `on_decrypted` gets the error of the decryption, or
/// whether it has yielded any plaintext.
async fn read_frames(
    mut reader: ReadHalf<Box<dyn Stream>>,
    mut opener: Option<Opener>,
    first_bytes: BytesMut,
    on_decrypted: impl Fn(Result<bool, Refused>) -> io::Result<()>,
    link: LinkId,
    arrivals: &Arrivals,
) -> io::Result<()> {
    // Without a key, the bytes go directly from the stream into `plain`.
    let mut sealed = BytesMut::new();
    let mut plain = first_bytes;
    // The buffer stays small until the peer has sent valid data, so that strangers cannot use up the memory.
    let mut is_authenticated = false;
    loop {
        while let Some(bytes) = take_frame(&mut plain).map_err(io::Error::other)? {
            arrivals.push(Input::Frame { link, bytes });
        }
        arrivals.wait_for_room().await;
        let buffer = if opener.is_some() { &mut sealed } else { &mut plain };
        if buffer.capacity() - buffer.len() < READ_BYTES_MIN {
            buffer.reserve(if is_authenticated { READ_BYTES } else { READ_BYTES_MIN });
        }
        if reader.read_buf(buffer).await? == 0 {
            return Ok(());
        }
        let before = plain.len();
        let opened = opener.as_mut().map_or(Ok(()), |opener| opener.open(&mut sealed, &mut plain));
        // A read may end within an encrypted record. It then yields no plaintext, and proves nothing about the peer.
        let has_opened = opener.is_none() || plain.len() > before;
        on_decrypted(opened.map(|()| has_opened))?;
        is_authenticated |= has_opened;
    }
}

/// Writes the queued frames until the link is closed.
async fn write_frames(
    mut writer: WriteHalf<Box<dyn Stream>>,
    mut sealer: Option<Sealer>,
    lanes: &Lanes,
) -> io::Result<()> {
    let mut batch = BytesMut::new();
    // A large frame is written without a copy (vectored I/O), unless it must be encrypted.
    let is_direct = sealer.is_none() && writer.is_write_vectored();
    loop {
        let mut uncopied_frame = Bytes::new();
        // Take only enough frames for one write, so that new control frames can overtake the rest.
        while batch.len() < WRITE_BYTES
            && uncopied_frame.is_empty()
            && let Some(frame) = lanes.pop()
        {
            if batch.is_empty() {
                batch.reserve(WRITE_BYTES);
            }
            if is_direct && frame.len() >= DIRECT_BYTES_MIN {
                // Only the length goes into the batch. The frame follows it in the same write.
                batch.put_u32_le(frame.len() as u32);
                uncopied_frame = frame;
            } else {
                put_frame(&mut batch, &frame);
            }
        }
        if !batch.is_empty() {
            if let Some(sealer) = &mut sealer {
                batch = sealer.seal(&batch).map_err(|reason| io::Error::other(reason.text()))?;
            }
            writer.write_all_buf(&mut (&mut batch).chain(uncopied_frame)).await?;
            writer.flush().await?;
        } else if lanes.closed.get() {
            return writer.shutdown().await;
        } else {
            lanes.wake.notified().await;
        }
    }
}

/// The size of the read buffer for an authenticated peer.
const READ_BYTES: usize = 128 << 10;
/// The least free space before a read, and the size of the buffer for an unauthenticated peer.
const READ_BYTES_MIN: usize = 16 << 10;
/// Frames are collected for one write up to this size.
const WRITE_BYTES: usize = 64 << 10;
/// An unencrypted frame of this size is written without a copy.
const DIRECT_BYTES_MIN: usize = 32 << 10;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_frames_overtake_and_each_lane_counts_its_bytes() {
        let lanes = Lanes::default();
        assert_eq!(lanes.push(Lane::Log, Bytes::from_static(b"log 1")), 5 + LENGTH_BYTES);
        assert_eq!(lanes.push(Lane::Log, Bytes::from_static(b"log 2")), 2 * (5 + LENGTH_BYTES));
        assert_eq!(lanes.push(Lane::Control, Bytes::from_static(b"vote")), 4 + LENGTH_BYTES);
        lanes.push(Lane::Messages, Bytes::from_static(b"news 1"));
        lanes.push(Lane::Messages, Bytes::from_static(b"news 2"));
        let order: Vec<Bytes> = std::iter::from_fn(|| lanes.pop()).collect();
        assert_eq!(order, ["vote", "news 1", "log 1", "news 2", "log 2"]);
        assert_eq!(lanes.push(Lane::Log, Bytes::new()), LENGTH_BYTES);
    }
}
