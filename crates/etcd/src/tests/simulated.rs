//! The test kit runs the store beside a plain model of it. Each replica also has an audience of watchers.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message as _;
use serde::{Deserialize, Serialize};
use slimcluster::{ApplyContext, LogTime, StateMachine};
use slimcluster_sim::{Faults, Random, Sim};

use super::audience::Audience;
use super::random::Dice;
use super::servers::all_of;
use crate::proto::*;
use crate::store::{Command, Payload, Record, Reply, Span, Store, check};

#[derive(Default, Serialize, Deserialize)]
struct Checked {
    store: Store,
    model: Model,
    /// The first events of the model, so that each is decoded only once.
    #[serde(skip)]
    events: Vec<Event>,
    /// The connections of a node end with its process.
    #[serde(skip)]
    audience: Audience,
}

/// The present keys and the events from the floor on, encoded.
#[derive(Default, Serialize, Deserialize)]
struct Model {
    changes: i64,
    keys: BTreeMap<Bytes, Bytes>,
    events: Vec<Bytes>,
}

impl StateMachine for Checked {
    type Command = u64;
    type Reply = <Store as StateMachine>::Reply;

    fn apply(&mut self, cx: &ApplyContext, seed: u64) -> Self::Reply {
        let dice = &mut Dice { rng: Random::new(seed), revision: self.store.revision };
        let id = dice.lease();
        let reply = match dice.below(100) {
            0..6 => self.store.apply(cx, Command::Grant { id, ttl: 2 }),
            6 => self.store.apply(cx, Command::Renew(vec![1, 2])),
            7 => self.store.apply(cx, Command::Revoke(id)).inspect(|_| self.model.revoke(id)),
            8..12 => self.store.apply(cx, Command::Compact(dice.recent())),
            _ => self.write(cx, dice),
        };
        self.judge(dice);
        reply
    }

    fn deadline(&self, cx: &ApplyContext) -> Option<LogTime> {
        self.store.deadline(cx)
    }

    fn on_deadline(&mut self, cx: &ApplyContext) {
        let leases = &self.store.leases;
        leases.ids().filter(|id| leases.get(*id).unwrap().end <= cx.log_time()).for_each(|id| self.model.revoke(id));
        self.store.on_deadline(cx);
        self.judge(&mut Dice { rng: cx.rng(), revision: self.store.revision });
    }
}

impl Checked {
    fn write(&mut self, cx: &ApplyContext, dice: &mut Dice) -> <Store as StateMachine>::Reply {
        let txn = all_of((0..=dice.below(3)).map(|_| match dice.one_in(3) {
            true => RequestOp::delete(dice.delete()),
            false => RequestOp::put(PutRequest { ignore_value: false, ignore_lease: false, ..dice.put() }),
        }));
        check(&txn)?;
        let (mut bytes, mut head) = (Bytes::from(txn.encode_to_vec()), None);
        if dice.one_in(10)
            && let (_, Reply::Id(id)) = self.store.apply(cx, Command::Head(bytes.split_to(3)))?
        {
            head = Some(id);
        }
        self.store.apply(cx, Command::Txn(Payload(head, bytes))).inspect(|_| self.model.write(&txn))
    }

    fn judge(&mut self, dice: &mut Dice) {
        let Checked { store, model, events, audience } = self;
        events.extend(model.events[events.len()..].iter().map(|event| Event::decode(event.clone()).unwrap()));
        let freed = events.partition_point(|event| revision_of(event) < store.space.floor);
        audience.remember(events);
        model.events.drain(..freed);
        events.drain(..freed);
        assert_eq!(store.revision, model.changes + 1);

        let oldest = store.space.floor.max(1);
        let revision = dice.rarely(2, Dice::recent).clamp(oldest, store.revision);
        let (all, moment) = (Span::new(b"\0", b"\0"), store.keys.moment_of(revision));
        let expected = model.at(revision, events);
        assert_eq!(store.keys.range(all, moment).map(Record::to_message).collect::<Vec<_>>(), expected);
        assert_eq!(store.keys.count(all, moment), expected.len() as u64);
        if revision == store.space.floor && store.space.has_freed(revision) {
            let kept =
                expected.iter().filter(|kv| kv.mod_revision < revision).chain(events.iter().flat_map(|it| &it.kv));
            let kept = kept.filter(|kv| kv.version > 0);
            assert_eq!(store.keys.bytes(), kept.map(|kv| Record::bytes_of(&kv.key, &kv.value)).sum::<u64>(), "a leak");
        }
        audience.step(store, dice);
    }
}

impl Model {
    fn present(&self) -> BTreeMap<Bytes, KeyValue> {
        self.keys.iter().map(|(key, kv)| (key.clone(), KeyValue::decode(kv.clone()).unwrap())).collect()
    }

    /// Undoes the later events.
    fn at(&self, revision: i64, events: &[Event]) -> Vec<KeyValue> {
        let mut keys = self.present();
        for Event { kv, prev_kv, .. } in events.iter().rev().take_while(|event| revision_of(event) > revision) {
            keys.remove(&kv.as_ref().unwrap().key);
            keys.extend(prev_kv.clone().map(|kv| (kv.key.clone(), kv)));
        }
        keys.into_values().collect()
    }

    fn revoke(&mut self, id: i64) {
        let keys = self.present().into_values().filter(|kv| kv.lease == id);
        self.write(&all_of(keys.map(|kv| RequestOp::delete(DeleteRangeRequest { key: kv.key, ..Default::default() }))));
    }

    fn write(&mut self, txn: &TxnRequest) {
        let (before, count, mod_revision) = (self.present(), self.events.len(), self.changes + 2);
        for operation in txn.branch(true) {
            let present = self.present();
            if let Operation::Put(put) = operation {
                let (old, PutRequest { key, value, lease, .. }) = (present.get(&put.key), put.clone());
                let (create_revision, version) =
                    old.map_or((mod_revision, 1), |it| (it.create_revision, it.version + 1));
                let kv = KeyValue { key: key.clone(), create_revision, mod_revision, version, value, lease };
                self.keys.insert(key, kv.encode_to_vec().into());
                self.events.push(Event { kind: 0, kv: Some(kv), prev_kv: old.cloned() }.encode_to_vec().into());
            } else if let Operation::Delete(delete) = operation {
                for key in present.into_keys().filter(|key| Span::new(&delete.key, &delete.range_end).contains(key)) {
                    self.keys.remove(&key);
                    let prev_kv = before.get(&key).cloned();
                    let kv = Some(KeyValue { key, mod_revision, ..KeyValue::default() });
                    self.events.push(Event { kind: 1, kv, prev_kv }.encode_to_vec().into());
                }
            }
        }
        self.changes += i64::from(self.events.len() > count);
    }
}

pub fn revision_of(event: &Event) -> i64 {
    event.kv.as_ref().unwrap().mod_revision
}

#[test]
fn the_store_and_its_watches_follow_the_model_under_all_faults() {
    let seeds = std::env::var("STORE_SEEDS").map_or(3, |seeds| seeds.parse().expect("a number of seeds"));
    let runs = Sim::<Checked>::nodes(3)
        .seeds(0..seeds)
        .faults(Faults::all())
        .eventually("a compaction has freed revisions", |checked| checked.store.space.floor > 1)
        .run(Random::next);
    println!("{runs}");
    assert!(runs.commands_under_faults > 100 * runs.seeds && runs.crashes > runs.seeds, "{runs}");
}
