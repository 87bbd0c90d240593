//! The cluster port of a process in a cluster with a key. It calls the same code as the driver: datagrams, handshakes
//! and the first record of each stream are really sealed. Later frames are not, because that would cost much time and
//! show nothing new.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Bytes, BytesMut};
use slimcluster_core::base::random::Random;
use slimcluster_core::base::situations::{Situation, sometimes};
use slimcluster_core::io::{Input, LinkId};
use slimcluster_seal::{
    Accepted, DatagramOpener, DatagramSealer, Dialling, Keyring, Opener, Purpose, Refused, Sealer, accept,
};

use crate::checkers::{Verdict, Violation};
use crate::run::trace::digest;

pub struct Gate {
    ring: Keyring,
    rng: Random,
    sealer: DatagramSealer,
    opener: DatagramOpener,
    /// The links that are not open yet.
    begun: BTreeMap<LinkId, Begun>,
    /// The links on which this process has sent nothing yet. The first frame proves that it has the key.
    unproven: BTreeMap<LinkId, Sealer>,
    /// The hashes of the sealed datagrams that were opened.
    opened: BTreeSet<u64>,
    has_repeated: bool,
}

enum Begun {
    /// This process has dialled, and waits for the answer.
    Dialled(Box<Dialling>),
    /// This process waits for the first message of the dialler.
    Accepted,
    /// The dialler has its answer, which it cannot use without the key.
    Answered(Opener),
}

/// The effect of something that has arrived.
pub enum Passage {
    In(Input),
    Out(LinkId, Bytes),
    End(LinkId, Refused),
}

impl Gate {
    pub fn new(ring: Keyring, mut rng: Random) -> Self {
        let sealer = DatagramSealer::new(&ring, bytes(&mut rng));
        let opener = DatagramOpener::new(&ring);
        let begun = BTreeMap::new();
        let unproven = BTreeMap::new();
        let opened = BTreeSet::new();
        Gate { ring, rng, sealer, opener, begun, unproven, opened, has_repeated: false }
    }

    /// A process opens each sealed datagram at most once.
    pub fn check(&self) -> Verdict {
        if self.has_repeated { Err(Violation::of("no datagram counts twice", "a copy was opened")) } else { Ok(()) }
    }

    pub fn seal(&mut self, datagram: Bytes) -> Bytes {
        self.sealer.seal(datagram)
    }

    /// Returns the bytes that cross the network when this process sends a frame.
    pub fn send(&mut self, link: LinkId, frame: Bytes) -> Bytes {
        match self.unproven.remove(&link).map(|mut sealer| sealer.seal(&frame)) {
            Some(Ok(sealed)) => sealed.freeze(),
            _ => frame,
        }
    }

    pub fn forget(&mut self, link: LinkId) {
        self.begun.remove(&link);
        self.unproven.remove(&link);
    }

    pub fn receive(&mut self, input: Input) -> Vec<Passage> {
        let link = match &input {
            Input::Frame { link, .. } => *link,
            _ => LinkId(0),
        };
        self.pass(input).unwrap_or_else(|reason| {
            sometimes(Situation::WithoutTheKey);
            self.forget(link);
            if link == LinkId(0) { Vec::new() } else { vec![Passage::End(link, reason)] }
        })
    }

    fn pass(&mut self, input: Input) -> Result<Vec<Passage>, Refused> {
        match input {
            Input::Datagram { from, bytes } => {
                let (plain, key) = self.opener.open(&bytes)?;
                self.has_repeated |= key.is_some() && !self.opened.insert(digest(&bytes));
                Ok(vec![Passage::In(Input::Datagram { from, bytes: plain })])
            }
            Input::Connected(link) => {
                let Some(key) = self.ring.sealing() else { return Ok(vec![Passage::In(input)]) };
                let (dialling, opening) = Dialling::new(key, Purpose::Link, bytes(&mut self.rng))?;
                self.begun.insert(link, Begun::Dialled(Box::new(dialling)));
                Ok(vec![Passage::Out(link, Bytes::copy_from_slice(&opening))])
            }
            Input::Accepted { link, .. } => {
                self.begun.insert(link, Begun::Accepted);
                Ok(vec![Passage::In(input)])
            }
            Input::Frame { link, bytes: frame } => match self.begun.remove(&link) {
                None => Ok(vec![Passage::In(Input::Frame { link, bytes: frame })]),
                Some(Begun::Dialled(dialling)) => {
                    let answer = frame[..].try_into().map_err(|_| Refused::Forged)?;
                    self.unproven.insert(link, dialling.finish(&answer)?.sealer);
                    Ok(vec![Passage::In(Input::Connected(link))])
                }
                Some(Begun::Accepted) => match accept(&self.ring, &frame, bytes(&mut self.rng))? {
                    Accepted::NotYet => {
                        self.begun.insert(link, Begun::Accepted);
                        Ok(Vec::new())
                    }
                    Accepted::Plain => Ok(vec![Passage::In(Input::Frame { link, bytes: frame })]),
                    Accepted::Sealed(session, answer, _) => {
                        self.begun.insert(link, Begun::Answered(session.opener));
                        let answer = Passage::Out(link, Bytes::copy_from_slice(&answer));
                        Ok(vec![Passage::In(Input::Opened(link)), answer])
                    }
                },
                Some(Begun::Answered(mut opener)) => {
                    let mut sealed = BytesMut::from(&frame[..]);
                    let mut plain = BytesMut::new();
                    opener.open(&mut sealed, &mut plain)?;
                    if plain.is_empty() {
                        // The record is not complete. The core closes the link if nothing follows.
                        self.begun.insert(link, Begun::Answered(opener));
                        return Ok(Vec::new());
                    }
                    Ok(vec![Passage::In(Input::Frame { link, bytes: plain.freeze() })])
                }
            },
            Input::Disconnected { link, .. } => {
                self.forget(link);
                Ok(vec![Passage::In(input)])
            }
            input => Ok(vec![Passage::In(input)]),
        }
    }
}

fn bytes<const N: usize>(rng: &mut Random) -> [u8; N] {
    std::array::from_fn(|_| rng.next() as u8)
}
