//! The keys of a place: the gate that a process gets, the input that passes it, and the change of keys.

use slimcluster_core::io::{Input, Lane};
use slimcluster_core::situations::{Situation, sometimes};
use slimcluster_seal::{KeyError, Keyring};

use super::gate::{Gate, Passage};
use crate::checkers::Violation;
use crate::world::World;
use crate::world::network::Endpoint;

/// The steps in which the operator replaces one key by the next: `old`, then `old,new`, then `new,old`.
const STEPS: u64 = 3;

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

impl World {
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

    /// The operator takes the next step of a key change on one node, and restarts it. All nodes take a step before any
    /// of them takes the next one.
    pub(crate) fn change_key(&mut self) -> Result<bool, Violation> {
        let next = (0..self.parameters.nodes).min_by_key(|place| self.places[*place].key_steps);
        let Some(place) = next.filter(|_| self.parameters.has_keys) else { return Ok(false) };
        self.places[place].key_steps += 1;
        if self.places[place].key_steps.is_multiple_of(STEPS) {
            sometimes(Situation::OldKeyGone);
        }
        self.restart(place, false)?;
        Ok(true)
    }

    /// Something arrives at a process. Its gate decides what becomes of it.
    pub(crate) fn pass_gate(&mut self, endpoint: Endpoint, input: Input) {
        let Some(process) = self.process(endpoint) else { return };
        let Some(gate) = &mut process.gate else { return self.deliver(endpoint, input) };
        for passage in gate.receive(input) {
            match passage {
                Passage::In(input) => self.deliver(endpoint, input),
                Passage::Out(link, bytes) => {
                    self.overhear_opening(&bytes);
                    self.network.send_frame(self.now, endpoint, link, Lane::Control, bytes);
                }
                Passage::End(link, reason) => {
                    self.network.close(self.now, endpoint, link);
                    self.deliver(
                        endpoint,
                        Input::Disconnected { link, reason: reason.text().to_owned(), is_refused: false },
                    );
                }
            }
        }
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
