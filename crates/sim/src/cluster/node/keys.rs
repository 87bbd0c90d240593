//! The keys of a place: the gate that a process gets, and the input that passes it.

use slimcluster_core::io::{Input, Lane, LinkEnd};
use slimcluster_seal::{KeyError, Keyring};

use super::gate::{Gate, Passage};
use crate::checkers::{Verdict, Violation};
use crate::cluster::network::Endpoint;
use crate::cluster::{Cluster, Moment, Scenario};

/// The steps in which the operator replaces one key by the next: `old`, then `old,new`, then `new,old`.
pub(crate) const STEPS: u64 = 3;

/// The list of keys after so many steps. With `begins_plain`, the cluster has no key at first.
fn ring(step: u64, begins_plain: bool) -> Result<Keyring, KeyError> {
    let key = |number: u64| match number {
        0 if begins_plain => "none".to_owned(),
        _ => format!("{:064x}", number + 1),
    };
    let old = key(step / STEPS);
    let new = key(step / STEPS + 1);
    match step % STEPS {
        0 if old == "none" => Ok(Keyring::plaintext()),
        0 => old.parse(),
        1 => format!("{old},{new}").parse(),
        _ => format!("{new},{old}").parse(),
    }
}

impl<S: Scenario> Cluster<S> {
    /// The gate of a new process. `None` in a world without keys.
    pub(crate) fn new_gate(&mut self, place: usize) -> Result<Option<Gate>, Violation> {
        if !self.parameters.has_keys {
            return Ok(None);
        }
        let place = &mut self.places[place];
        let ring = ring(place.key_steps, self.parameters.begins_plain);
        let ring = ring.map_err(|error| Violation::of("keys", error.to_string()))?;
        Ok(Some(Gate::new(ring, place.rng.fork(1))))
    }

    /// Something arrives at a process. Its gate decides what becomes of it.
    pub(crate) fn pass_gate(&mut self, endpoint: Endpoint, input: Input) -> Verdict {
        let Some(gate) = self.process(endpoint).and_then(|process| process.gate.as_mut()) else {
            self.deliver(endpoint, input);
            return Ok(());
        };
        for passage in gate.receive(input) {
            match passage {
                Passage::In(input) => self.deliver(endpoint, input),
                Passage::Out(link, bytes) => {
                    S::on_moment(self, endpoint, Moment::SendsOpening(&bytes))?;
                    self.network.send_frame(self.now, endpoint, link, Lane::Control, bytes);
                }
                Passage::End(link, reason) => {
                    self.network.close(self.now, endpoint, link);
                    self.deliver(
                        endpoint,
                        Input::Disconnected { link, reason: reason.text().to_owned(), end: LinkEnd::Closed },
                    );
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use slimcluster_seal::{DatagramOpener, DatagramSealer};

    use super::*;

    #[test]
    fn nodes_that_are_one_step_apart_understand_each_other() {
        for begins_plain in [false, true] {
            for step in 0..7 {
                let [old, new] = [step, step + 1].map(|step| ring(step, begins_plain).unwrap());
                for (from, to) in [(&old, &new), (&new, &old)] {
                    let datagram = DatagramSealer::new(from, [1; 16]).seal(Bytes::from_static(b"hello"));
                    assert!(DatagramOpener::new(to).open(&datagram).is_ok(), "{from:?} to {to:?}");
                }
            }
        }
    }
}
