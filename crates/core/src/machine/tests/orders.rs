//! Two nodes compare states whose hash containers have random orders.
#![expect(clippy::disallowed_types, reason = "the hashers have seeds")]

use std::cell::Cell;
use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher, DefaultHasher, Hasher as _};

use super::*;
use crate::machine::checks::sample::{SMALL_BYTES_MAX, SampledMachine};

thread_local!(static CONTAINERS: Cell<u64> = const { Cell::new(0) });

/// Like `RandomState`, it gives each container another order.
#[derive(Clone)]
struct Seeded(u64);

impl Default for Seeded {
    fn default() -> Self {
        Seeded(CONTAINERS.replace(CONTAINERS.get() + 1))
    }
}

impl BuildHasher for Seeded {
    type Hasher = DefaultHasher;

    fn build_hasher(&self) -> DefaultHasher {
        let mut hasher = DefaultHasher::new();
        hasher.write_u64(self.0);
        hasher
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Mixed {
    balances: Vec<u64>,
    map: HashMap<u8, u8, Seeded>,
    set: HashSet<u8, Seeded>,
    #[serde(serialize_with = "write_text", deserialize_with = "read_text")]
    text: HashSet<u8, Seeded>,
}

fn write_text<S: serde::Serializer>(set: &HashSet<u8, Seeded>, serializer: S) -> Result<S::Ok, S::Error> {
    set.iter().map(|item| char::from(*item)).collect::<String>().serialize(serializer)
}

fn read_text<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<HashSet<u8, Seeded>, D::Error> {
    Ok(String::deserialize(deserializer)?.bytes().collect())
}

impl StateMachine for Mixed {
    type Command = ();
    type Reply = ();

    fn apply(&mut self, _: &ApplyContext, (): ()) {}
}

/// `sizes` are those of the map, the set and the text. Their items are inserted in a random order.
fn machine(rng: &mut Random, sizes: [u64; 3], balances: &[u64]) -> Arc<dyn Machine> {
    let [map, set, text] = sizes.map(|size| {
        let mut items: Vec<u8> = (0..size as u8).collect();
        rng.shuffle(&mut items);
        items.into_iter()
    });
    let map = map.map(|key| (key, key)).collect();
    let state = Mixed { balances: balances.to_vec(), map, set: set.collect(), text: text.collect() };
    let machine = Typed::<Mixed>::new();
    machine.restore(Some(&encode_message_pack(&state).unwrap())).unwrap();
    Arc::new(machine)
}

/// Exchanges two rounds of samples. The first ones then arrive once more.
fn verdict(machines: [Arc<dyn Machine>; 2]) -> Verdict {
    let mut nodes = machines.map(|machine| (machine, StateComparison::default()));
    let mut first_samples = None;
    for _ in 0..2 {
        assert!(nodes.iter().all(|(_, comparison)| comparison.differences().next().is_none()));
        let samples = nodes.each_mut().map(|(machine, comparison)| {
            let mut new = NewSample::new(Index(1), Index(1), 1, SMALL_BYTES_MAX);
            let doubt = comparison.doubts().get("m").copied();
            new.add(SampledMachine { id: MachineId(1), name: "m".into(), machine: Arc::clone(machine), doubt }, &mut 0);
            let sample = new.finish().sample;
            comparison.add(sample.clone());
            sample
        });
        for samples in [&samples.clone(), first_samples.get_or_insert(samples)] {
            for ((_, comparison), theirs) in nodes.iter_mut().zip(samples.iter().rev()) {
                comparison.compare(OWNER, theirs);
            }
        }
    }
    let [first, second] = nodes.map(|(_, comparison)| comparison.verdict("m", OWNER, Index(1)).unwrap());
    assert_eq!(first, second);
    first
}

#[test]
fn equal_states_raise_no_alarm_in_any_order() {
    let mut rng = Random::new(1);
    for draw in 0..10_000 {
        let sizes = [4; 3].map(|bound| rng.below(bound));
        let verdict = verdict([(); 2].map(|()| machine(&mut rng, sizes, &[1, 2])));
        assert!(verdict == Verdict::Equal || verdict == Verdict::Incomparable && sizes[2] > 1, "{draw}: {verdict:?}");
    }
}

#[test]
fn a_moved_value_is_found_beside_a_map_and_a_changed_one_beside_a_set() {
    let mut rng = Random::new(2);
    for draw in 0..1_000 {
        let sizes = [4, 4, 2].map(|bound| rng.below(bound));
        let mut other = [0; 5];
        other[1 + rng.below(4) as usize] = if sizes[1] > 1 { 8 } else { 7 };
        let machines = [[7, 0, 0, 0, 0], other].map(|balances| machine(&mut rng, sizes, &balances));
        assert_eq!(verdict(machines), Verdict::Differs, "{draw}");
    }
}

#[test]
fn a_sample_of_0_1_6_is_read() {
    let old = serde_json::json!([{ "first": 1, "last": 2, "states": [{ "machine": "m", "build": 3, "digest": 4 }] }]);
    let state = Sample::decode_all(&encode_message_pack(&old).unwrap()).remove(0).states.remove(0);
    assert_eq!((state.digest, state.ordered), (4, None));
}
