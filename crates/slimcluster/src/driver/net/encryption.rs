//! Encrypts and authenticates all traffic of the cluster port with the cluster key. It does not interpret the bytes.
//!
//! To *seal* is to encrypt and authenticate, and to *open* is to decrypt and verify. The crate `slimcluster-seal` has
//! the cryptography; this file adds the I/O. Each datagram is sealed by itself. A stream begins with a handshake, which
//! yields the keys of its session. A node without a key passes all bytes on as plaintext.
//!
//! The *cluster port* is the port for traffic between nodes. The *dialler* opens a stream, and sends the *opening*: the
//! first message of the handshake. The acceptor sends the *answer*. The `Purpose` of a stream says whether it carries
//! Raft or forwarded HTTP requests.

use std::cell::{Cell, RefCell};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use bytes::{Bytes, BytesMut};
use rand::TryRng as _;
use rand::rngs::SysRng;
use slimcluster_seal::{
    ANSWER_BYTES, Accepted, DatagramOpener, DatagramSealer, Dialling, Heard, KeyName, Keyring, OPENING_BYTES, Purpose,
    Refused, Session, accept,
};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::driver::SideThread;
use crate::log;
use crate::transport::Stream;

pub(in crate::driver) struct Encryption {
    /// The accepted cluster keys. The first one seals.
    ring: Arc<Keyring>,
    started: Instant,
    /// The wall clock minus the time since the start, when the sealer was made. It changes if the wall clock jumps.
    epoch: Cell<SystemTime>,
    sealer: RefCell<DatagramSealer>,
    opener: RefCell<DatagramOpener>,
    /// The keys that peers have used lately, and the traffic that was refused, for the status and for warnings.
    heard: RefCell<Heard>,
    /// The thread that computes the key exchanges for forwarded HTTP requests.
    handshakes: SideThread,
}

/// A stream after its handshake.
pub(in crate::driver) struct EstablishedStream {
    pub stream: Box<dyn Stream>,
    /// `None` if the stream is not sealed.
    pub session: Option<Session>,
    /// The first bytes of a stream that is not sealed.
    pub first_bytes: BytesMut,
    pub from: SocketAddr,
    /// The cluster key that the handshake has used. `None` for plaintext.
    pub key: Option<KeyName>,
}

impl Encryption {
    pub fn new(ring: Keyring) -> io::Result<Self> {
        // The random bytes are the id of this sender, under which it numbers its datagrams against replays.
        let sealer = RefCell::new(DatagramSealer::new(&ring, random()?));
        let opener = RefCell::new(DatagramOpener::new(&ring));
        let started = Instant::now();
        let epoch = Cell::new(SystemTime::now());
        let handshakes = SideThread::new("handshakes");
        Ok(Encryption { ring: Arc::new(ring), started, epoch, sealer, opener, heard: RefCell::default(), handshakes })
    }

    pub fn seal(&self, datagram: Bytes) -> Bytes {
        self.renew_sealer_after_clock_jump();
        self.sealer.borrow_mut().seal(datagram)
    }

    /// A virtual machine may resume from an old copy of its memory. The sealer would then use its sequence numbers
    /// again, and peers would refuse the datagrams as replays. Only a jump of the wall clock reveals that case. A
    /// sealer with a new random id begins a new sequence.
    fn renew_sealer_after_clock_jump(&self) {
        let Some(epoch) = SystemTime::now().checked_sub(self.started.elapsed()) else { return };
        let jump = epoch.duration_since(self.epoch.get()).unwrap_or_default();
        if jump > CLOCK_JUMP
            && let Ok(sender_id) = random()
        {
            self.epoch.set(epoch);
            self.sealer.replace(DatagramSealer::new(&self.ring, sender_id));
        }
    }

    /// Returns `None` if this node refuses the datagram.
    pub fn open(&self, from: SocketAddr, datagram: &[u8]) -> Option<Bytes> {
        let opened = self.opener.borrow_mut().open(datagram);
        let (plain, key) = opened.map_err(|reason| self.record_refusal(from, reason)).ok()?;
        self.record_key_use(from, key);
        Some(plain)
    }

    /// Runs the handshake on a stream that this node has opened.
    pub async fn handshake_as_dialler(
        &self,
        mut stream: Box<dyn Stream>,
        to: SocketAddr,
        purpose: Purpose,
    ) -> io::Result<EstablishedStream> {
        // Without a key to seal with, there is no handshake, and the stream stays plaintext.
        let Some(key) = self.ring.sealing() else {
            return Ok(EstablishedStream { stream, session: None, first_bytes: BytesMut::new(), from: to, key: None });
        };
        let (own_key, ephemeral_secret) = (key.clone(), random()?);
        let begun = self
            .run_key_exchange_step(Some(purpose), move || Dialling::new(&own_key, purpose, ephemeral_secret))
            .await?;
        let (dialling, opening) = begun.map_err(|reason| self.refuse(to, reason))?;
        stream.write_all(&opening).await?;
        stream.flush().await?;
        let mut answer = [0; ANSWER_BYTES];
        if let Err(error) = stream.read_exact(&mut answer).await {
            // A peer with another key closes the stream without an answer. Warn if that happens repeatedly.
            if error.kind() == io::ErrorKind::UnexpectedEof {
                log(self.heard.borrow_mut().hung_up(self.started.elapsed(), to, &self.ring));
            }
            return Err(error);
        }
        let finished = self.run_key_exchange_step(Some(purpose), move || dialling.finish(&answer)).await?;
        let session = finished.map_err(|reason| self.refuse(to, reason))?;
        // The peer has the same key, so forget its earlier failures.
        self.heard.borrow_mut().agrees(to);
        Ok(EstablishedStream {
            stream,
            session: Some(session),
            first_bytes: BytesMut::new(),
            from: to,
            key: Some(key.name()),
        })
    }

    /// Runs the handshake on an accepted stream. The dialler must prove that it knows a key, unless this node accepts
    /// plaintext.
    pub async fn handshake_as_acceptor(
        &self,
        mut stream: Box<dyn Stream>,
        from: SocketAddr,
    ) -> io::Result<EstablishedStream> {
        // The source port is ephemeral, and does not identify a node.
        let from = SocketAddr::new(from.ip(), 0);
        let mut first_bytes = BytesMut::with_capacity(OPENING_BYTES);
        loop {
            let missing = OPENING_BYTES - first_bytes.len();
            if (&mut stream).take(missing as u64).read_buf(&mut first_bytes).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            let (ring, opening, ephemeral) = (Arc::clone(&self.ring), first_bytes.clone(), random()?);
            // The opening names its purpose. That claim is not proven yet, so it only chooses the thread for this step.
            let accepted = self
                .run_key_exchange_step(Purpose::claimed_by(&first_bytes), move || accept(&ring, &opening, ephemeral))
                .await?;
            match accepted.map_err(|reason| self.refuse(from, reason))? {
                // The opening is incomplete, so read more.
                Accepted::NotYet => {}
                // The dialler has sent no handshake, and this node accepts plaintext. The bytes so far are its data.
                Accepted::Plain => {
                    return Ok(EstablishedStream { stream, session: None, first_bytes, from, key: None });
                }
                Accepted::Sealed(session, answer, name) => {
                    stream.write_all(&answer).await?;
                    stream.flush().await?;
                    // These bytes were the opening, and are no data of the stream.
                    first_bytes.clear();
                    return Ok(EstablishedStream {
                        stream,
                        session: Some(session),
                        first_bytes,
                        from,
                        key: Some(name),
                    });
                }
            }
        }
    }

    /// Runs one step of a key exchange. A burst of forwarded HTTP requests needs hundreds of them, which would delay
    /// the heartbeats, so they run on a side thread. Links between nodes are few, and must not wait behind such a
    /// burst, so their steps run at once.
    async fn run_key_exchange_step<T: Send + 'static>(
        &self,
        purpose: Option<Purpose>,
        step: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        if purpose == Some(Purpose::Http) { self.handshakes.run(step).await } else { Ok(step()) }
    }

    /// Records that `from` has sent valid data with this key, or as plaintext if `key` is `None`.
    pub fn record_key_use(&self, from: SocketAddr, key: Option<KeyName>) {
        self.heard.borrow_mut().opened(self.started.elapsed(), from, key);
    }

    /// Records a refusal, and returns it as the error that ends the stream.
    pub fn refuse(&self, from: SocketAddr, reason: Refused) -> io::Error {
        self.record_refusal(from, reason);
        io::Error::other(reason.text())
    }

    fn record_refusal(&self, from: SocketAddr, reason: Refused) {
        log(self.heard.borrow_mut().refused(self.started.elapsed(), from, reason, &self.ring));
    }

    /// The keys that other nodes have used in the last minute.
    pub fn keys_heard(&self) -> Vec<String> {
        self.heard.borrow().keys(self.started.elapsed()).map(key_name).collect()
    }

    /// Describes a peer that uses another key, if there is one. This may be the reason why a node finds no cluster.
    pub fn conflict(&self) -> Option<String> {
        self.heard.borrow().conflict(self.started.elapsed()).map(str::to_owned)
    }

    /// The number of refusals for each reason.
    pub fn refusals(&self) -> Vec<(String, u64)> {
        self.heard.borrow().refusals().map(|(reason, count)| (format!("refused: {reason}"), count)).collect()
    }
}

/// A smaller jump of the wall clock is a normal correction.
const CLOCK_JUMP: Duration = Duration::from_secs(1);

/// The name of a key for people. `None` stands for plaintext.
pub(in crate::driver) fn key_name(key: Option<KeyName>) -> String {
    key.map_or("none".to_owned(), |name| name.to_string())
}

fn log(text: Option<String>) {
    if let Some(text) = text {
        log!(WARN, "{text}");
    }
}

fn random<const N: usize>() -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    SysRng.try_fill_bytes(&mut bytes).map_err(io::Error::other)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use slimcluster_seal::Key;

    use super::*;

    #[tokio::test]
    async fn only_the_handshakes_of_forwarded_requests_wait_for_the_side_thread() {
        let [busy, free] = [(); 2].map(|()| Encryption::new(Key::new(&[1; 32]).into()).unwrap());
        let (release, released) = std::sync::mpsc::channel::<()>();
        let mut blocker = Box::pin(busy.handshakes.run(move || released.recv()));
        assert!(blocker.as_mut().now_or_never().is_none());
        let address = SocketAddr::from(([127, 0, 0, 1], 1));
        let shake = async |dialler: &Encryption, acceptor: &Encryption, purpose| {
            let (near, far) = tokio::io::duplex(1024);
            let both = tokio::try_join!(
                dialler.handshake_as_dialler(Box::new(near), address, purpose),
                acceptor.handshake_as_acceptor(Box::new(far), address)
            );
            both.unwrap().1.session.unwrap().purpose
        };
        let mut forwarded =
            Box::pin(async { tokio::join!(shake(&busy, &free, Purpose::Http), shake(&free, &busy, Purpose::Http)) });
        for (dialler, acceptor) in [(&busy, &free), (&free, &busy)] {
            assert!(forwarded.as_mut().now_or_never().is_none());
            assert_eq!(shake(dialler, acceptor, Purpose::Link).await, Purpose::Link);
            free.handshakes.run(|| ()).await.unwrap();
        }
        assert!(forwarded.as_mut().now_or_never().is_none());
        drop(release);
        assert_eq!(forwarded.await, (Purpose::Http, Purpose::Http));
    }
}
