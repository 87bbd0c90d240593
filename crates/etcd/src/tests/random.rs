//! Random requests. Some of them are wrong.

use bytes::Bytes;
use slimcluster_sim::Random;

use super::servers::nested;
use crate::proto::*;

/// Beyond twelve keys, etcd returns those that sort as equal in no fixed order.
pub const KEYS: [&[u8]; 12] =
    [b"\0", b"a", b"a\0", b"a/1", b"a/2", b"a0", b"b", b"ba", b"c", b"d", b"\xff", b"\xff\xff"];

pub struct Dice {
    pub rng: Random,
    /// The revision of the store.
    pub revision: i64,
}

impl Dice {
    pub fn below(&mut self, bound: u64) -> i64 {
        self.rng.below(bound) as i64
    }

    pub fn one_in(&mut self, count: u64) -> bool {
        self.rng.chance(1, count)
    }

    /// The default value, except once in `count` times.
    pub fn rarely<T: Default>(&mut self, count: u64, draw: impl FnOnce(&mut Self) -> T) -> T {
        if self.one_in(count) { draw(self) } else { T::default() }
    }

    pub fn key(&mut self) -> Bytes {
        if self.one_in(200) { Bytes::new() } else { KEYS[self.below(12) as usize].into() }
    }

    pub fn lease(&mut self) -> i64 {
        [1, 2, 3, -4, i64::MAX][self.below(5) as usize]
    }

    pub fn recent(&mut self) -> i64 {
        if self.one_in(40) { self.below(5) - 3 } else { self.revision + 2 - self.below(30) }
    }

    fn value(&mut self) -> Bytes {
        (0..self.below(3)).map(|_| self.below(3) as u8 * 127).collect()
    }

    pub fn range(&mut self) -> RangeRequest {
        RangeRequest {
            key: self.key(),
            range_end: if self.one_in(3) { "\0".into() } else { self.rarely(2, Dice::key) },
            limit: self.rarely(2, |dice| dice.below(6) - 1),
            revision: self.rarely(3, Dice::recent),
            sort_order: self.below(3) as i32,
            sort_target: self.below(5) as i32,
            serializable: self.one_in(3),
            keys_only: self.one_in(5),
            count_only: self.one_in(8),
            min_mod_revision: self.rarely(8, Dice::recent),
            max_mod_revision: self.rarely(8, Dice::recent),
            min_create_revision: self.rarely(8, Dice::recent),
            max_create_revision: self.rarely(8, Dice::recent),
        }
    }

    pub fn put(&mut self) -> PutRequest {
        let (key, value, lease) = (self.key(), self.value(), self.rarely(4, Dice::lease));
        PutRequest {
            key,
            value,
            lease,
            prev_kv: self.one_in(2),
            ignore_value: self.one_in(20),
            ignore_lease: self.one_in(15),
        }
    }

    pub fn delete(&mut self) -> DeleteRangeRequest {
        DeleteRangeRequest { key: self.key(), range_end: self.rarely(4, Dice::key), prev_kv: self.one_in(2) }
    }

    pub fn txn(&mut self, depth: u32) -> TxnRequest {
        let compare = (0..self.below(3)).map(|_| self.compare()).collect();
        let [success, failure] = [(); 2].map(|()| (0..self.below(4)).map(|_| self.operation(depth)).collect());
        TxnRequest { compare, success, failure }
    }

    fn operation(&mut self, depth: u32) -> RequestOp {
        match self.below(200) {
            0 => RequestOp::default(),
            1..70 => RequestOp::put(self.put()),
            70..100 => RequestOp::delete(self.delete()),
            100..130 if depth > 0 => nested(self.txn(depth - 1)),
            _ => RequestOp::range(self.range()),
        }
    }

    fn compare(&mut self) -> Compare {
        let (key, range_end, target) = (self.key(), self.rarely(4, Dice::key), self.below(5) as i32);
        let compare = Compare { key, range_end, target, result: self.below(4) as i32, ..Compare::default() };
        match target {
            0 => Compare { version: self.below(4), ..compare },
            1 => Compare { create_revision: self.rarely(2, Dice::recent), ..compare },
            2 => Compare { mod_revision: self.rarely(2, Dice::recent), ..compare },
            3 => Compare { value: self.value(), ..compare },
            _ => Compare { lease: self.rarely(2, Dice::lease), ..compare },
        }
    }

    pub fn watcher(&mut self) -> WatchCreateRequest {
        WatchCreateRequest {
            key: self.key(),
            range_end: if self.one_in(4) { "\0".into() } else { self.rarely(2, Dice::key) },
            start_revision: self.rarely(2, Dice::recent).max(0),
            progress_notify: false,
            filters: self.rarely(3, |dice| vec![dice.below(2) as i32]),
            prev_kv: self.one_in(2),
            watch_id: self.rarely(4, |dice| dice.below(8)),
            fragment: self.one_in(4),
        }
    }
}
