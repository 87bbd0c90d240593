//! A real etcd and three nodes get the same requests, as gRPC or as JSON, and must give the same answers.
//!
//! The comparison leaves out the ids of cluster and member, the term, the order of lists of leases, the remaining
//! seconds of a lease, and how events are grouped into responses.

use std::collections::BTreeMap;
use std::fmt::Debug;

use prost::Message;
use serde_json::{Value, json};
use slimcluster_sim::Random;

use super::random::{Dice, KEYS};
use super::servers::*;
use crate::proto::*;

#[tokio::test(flavor = "multi_thread")]
async fn random_requests_get_the_answers_of_etcd() {
    let setting = |name, default| std::env::var(name).map_or(default, |number| number.parse().unwrap());
    let Some((_etcd, theirs)) = Etcd::start().await else { return };
    let test = nodes(3).await;
    let mut pair = Pair::new([test[0].clone(), theirs], setting("DIFFERENTIAL_SEED", 1));
    let mut events = 0;
    while pair.outcomes.values().sum::<u64>() < setting("DIFFERENTIAL_REQUESTS", 3_000) {
        pair.ports[0] = test[pair.dice.below(3) as usize].clone();
        pair.ask::<RangeResponse>(RANGE, "kv/range", everything()).await;
        for _ in 0..100 {
            if pair.dice.one_in(12) { pair.compact().await } else { pair.step().await }
        }
        events += pair.round_with_watchers().await;
    }
    println!("{events} events, {:#?}", pair.outcomes);
    assert!(events > 1_000 && pair.outcomes.len() >= 11, "the requests reach too little");
}

#[tokio::test(flavor = "multi_thread")]
async fn limits_alarms_locks_and_elections_get_the_answers_of_etcd() {
    let Some((_etcd, theirs)) = Etcd::start().await else { return };
    let test = nodes(1).await;
    let mut pair = Pair::new([test[0].clone(), theirs], 1);
    for bytes in [1_572_800, 1_572_865, 2 << 20] {
        pair.by_grpc::<PutResponse>(PUT, put("large", vec![7; bytes])).await;
    }
    pair.by_grpc::<RangeResponse>(RANGE, everything()).await;
    let lacks_both = PutRequest { lease: 3, ignore_value: true, ..put("none", "") };
    pair.by_grpc::<TxnResponse>(TXN, all_of([RequestOp::put(lacks_both.clone())])).await;
    pair.by_grpc::<PutResponse>(PUT, lacks_both).await;
    let puts = |count| all_of((0..count).map(|key: u32| RequestOp::put(put(key.to_string(), ""))));
    let deep = |depth| (0..depth).fold(puts(1), |inner, _| all_of([nested(inner)]));
    for txn in [puts(128), puts(129), all_of([nested(puts(127))]), all_of([nested(puts(128))]), deep(30), deep(130)] {
        pair.by_json("kv/txn", &text(&txn)).await;
        pair.by_grpc::<TxnResponse>(TXN, txn).await;
    }
    pair.by_json("lease/grant", r#"{"ID": 255, "TTL": "900"}"#).await;
    let caller = r#"{"name": "eA==", "lease": 255, "value": "MQ=="}"#;
    let leader = json!({"leader": pair.by_json("election/campaign", caller).await["leader"], "value": "Mg=="});
    for path in ["proclaim", "resign", "proclaim", "resign"] {
        pair.by_json(&format!("election/{path}"), &leader.to_string()).await;
        pair.by_json(&format!("election/{path}"), "").await;
        pair.by_json("election/leader", caller).await;
    }
    let lock = pair.by_json("lock/lock", caller).await;
    pair.by_json("lock/unlock", &lock.to_string()).await;
    pair.by_json("kv/range", r#"{"key": "MQ==", "rangeEnd": "Mg==", "sort_order": 2, "limit": null, "x": 1}"#).await;
    pair.by_json("auth/authenticate", r#"{"name": "root"}"#).await;
    for action in [AlarmAction::Activate, AlarmAction::Get, AlarmAction::Deactivate, AlarmAction::Deactivate] {
        let request = text(&AlarmRequest { action: action as i32, member_id: 7, alarm: 1 });
        let [ours, theirs] = pair.ports.each_ref().map(|port| port.post("/v3/maintenance/alarm", &request));
        assert_eq!(ours.await.1["alarms"], theirs.await.1["alarms"]);
        pair.by_json("kv/put", &text(&put("a", ""))).await;
        pair.by_json("kv/deleterange", &text(&delete_all())).await;
    }
    pair.by_json("lease/grant", r#"{"ID": 9, "TTL": -1}"#).await;
}

/// Ours comes first.
struct Pair {
    ports: [Port; 2],
    dice: Dice,
    compacted: i64,
    outcomes: BTreeMap<String, u64>,
}

impl Pair {
    fn new(ports: [Port; 2], seed: u64) -> Self {
        Pair { ports, dice: Dice { rng: Random::new(seed), revision: 1 }, compacted: -1, outcomes: BTreeMap::new() }
    }

    async fn step(&mut self) {
        let dice = &mut self.dice;
        let (range, put, delete, txn, id) = (dice.range(), dice.put(), dice.delete(), dice.txn(2), dice.lease());
        let (ttl, keys) = (if dice.one_in(10) { 9_000_000_001 } else { 90_000 + dice.below(9) }, dice.one_in(2));
        // etcd panics if a put keeps a part of a key that its transaction has deleted.
        let is_fatal = txn.has(|it| matches!(it, Operation::Delete(delete) if delete.range_end == "\0"))
            && txn.has(|it| matches!(it, Operation::Put(put) if put.ignore_value || put.ignore_lease));
        match dice.below(100) {
            0..28 => self.ask::<PutResponse>(PUT, "kv/put", put).await,
            28..33 => self.ask::<DeleteRangeResponse>(DELETE, "kv/deleterange", delete).await,
            33..63 if !is_fatal => self.ask::<TxnResponse>(TXN, "kv/txn", txn).await,
            63..68 => self.ask::<LeaseResponse>(GRANT, "lease/grant", LeaseGrantRequest { id, ttl }).await,
            68..70 => self.ask::<Done>(REVOKE, "kv/lease/revoke", LeaseId { id }).await,
            70..72 => self.ask::<LeaseResponse>(KEEP_ALIVE, "lease/keepalive", LeaseId { id }).await,
            72..75 => self.ask::<LeaseResponse>(TIME_TO_LIVE, "lease/timetolive", TimeToLiveRequest { id, keys }).await,
            75 => self.ask::<LeasesResponse>("/etcdserverpb.Lease/LeaseLeases", "lease/leases", Empty {}).await,
            _ => self.ask::<RangeResponse>(RANGE, "kv/range", range).await,
        };
    }

    async fn compact(&mut self) {
        let revision = self.dice.recent();
        if self.ask::<Done>(COMPACT, "kv/compaction", CompactionRequest { revision, physical: false }).await["code"]
            .is_null()
        {
            self.compacted = revision;
        }
    }

    /// Returns the number of events. There is no compaction meanwhile, because its effect depends on timing.
    async fn round_with_watchers(&mut self) -> usize {
        let mut streams = [Watched::open(&self.ports[0]).await, Watched::open(&self.ports[1]).await];
        let mut ids = Vec::new();
        for _ in 0..15 {
            let mut watcher = self.dice.watcher();
            // etcd 3.4 loses the deletions of the compacted revision.
            watcher.start_revision += i64::from(watcher.start_revision == self.compacted);
            let is_compacted = (1..self.compacted).contains(&watcher.start_revision);
            let created = self.control(&mut streams, Some(create(watcher))).await;
            if !created.canceled && is_compacted {
                assert_eq!(self.control(&mut streams, None).await.compact_revision, self.compacted);
                // etcd keeps the id in use until the client cancels it.
                streams[1].control(Some(cancel(created.watch_id))).await;
            } else if !created.canceled {
                ids.push(created.watch_id);
            }
            for _ in 0..self.dice.below(20) {
                self.step().await;
            }
        }
        // Each watcher gets an event of the last two revisions, so an event that we lack cannot hide at the end.
        let put_all = all_of(KEYS.map(|key| RequestOp::put(put(key, "end"))));
        for txn in [put_all.clone(), all_of([RequestOp::delete(delete_all())]), put_all] {
            self.by_grpc::<TxnResponse>(TXN, txn).await;
        }
        self.control(&mut streams, Some(progress())).await;
        for id in ids {
            let last = streams[0].events[&id].last().unwrap().kv.as_ref().unwrap().mod_revision;
            assert!(last >= self.dice.revision - 1, "progress has overtaken an event");
            while streams[1].events.get(&id).map_or(0, Vec::len) < streams[0].events[&id].len() {
                assert_eq!(streams[1].receive().await, None);
            }
            self.control(&mut streams, Some(cancel(id))).await;
            assert_eq!(streams[0].events[&id], streams[1].events[&id]);
        }
        streams[0].events.values().map(Vec::len).sum()
    }

    async fn control(&mut self, [ours, theirs]: &mut [Watched; 2], request: Option<WatchRequest>) -> WatchResponse {
        let (ours, theirs) = tokio::join!(ours.control(request.clone()), theirs.control(request.clone()));
        self.compare(&request, value(&ours), value(&theirs));
        ours
    }

    async fn ask<R: Message + Json + 'static>(&mut self, grpc: &'static str, json: &str, request: impl Asked) -> Value {
        if self.dice.one_in(5) {
            self.by_json(json, &text(&request)).await
        } else {
            self.by_grpc::<R>(grpc, request).await
        }
    }

    async fn by_grpc<R: Message + Json + 'static>(&mut self, path: &'static str, request: impl Asked) -> Value {
        let call = async |port: &Port| match port.client.call::<R>(path, request.clone()).await {
            Ok(response) => value(&response),
            Err(status) => json!({"code": status.code() as i32, "message": status.message()}),
        };
        let (ours, theirs) = tokio::join!(call(&self.ports[0]), call(&self.ports[1]));
        self.compare(&format_args!("{path} {:.3000}", text(&request)), ours, theirs)
    }

    async fn by_json(&mut self, path: &str, body: &str) -> Value {
        let path = format!("/v3/{path}");
        let (ours, theirs) = tokio::join!(self.ports[0].post(&path, body), self.ports[1].post(&path, body));
        let answer = self.compare(&format_args!("{path} {body}"), ours.1, theirs.1);
        assert_eq!(ours.0, theirs.0, "{path} {body}");
        answer
    }

    fn compare(&mut self, request: &dyn Debug, mut ours: Value, mut theirs: Value) -> Value {
        normalise(&mut ours);
        normalise(&mut theirs);
        assert!(ours == theirs, "{request:?}\nours:   {ours}\ntheirs: {theirs}");
        self.dice.revision = number(&ours["header"]["revision"]).unwrap_or(self.dice.revision);
        *self.outcomes.entry(ours["message"].as_str().unwrap_or("done").to_owned()).or_default() += 1;
        ours
    }
}

trait Asked: Message + Json + Clone + 'static {}

impl<T: Message + Json + Clone + 'static> Asked for T {}

struct Watched {
    stream: Duplex<WatchRequest, WatchResponse>,
    events: BTreeMap<i64, Vec<Event>>,
}

impl Watched {
    async fn open(port: &Port) -> Self {
        let mut watched = Watched { stream: port.open(WATCH, progress()).await, events: BTreeMap::new() };
        watched.control(None).await;
        watched
    }

    /// Returns the next response without events.
    async fn control(&mut self, request: Option<WatchRequest>) -> WatchResponse {
        request.into_iter().for_each(|request| self.stream.requests.send(request).unwrap());
        loop {
            if let Some(response) = self.receive().await {
                return response;
            }
        }
    }

    async fn receive(&mut self) -> Option<WatchResponse> {
        let response = self.stream.next().await.unwrap();
        self.events.entry(response.watch_id).or_default().extend(response.events.clone());
        response.events.is_empty().then_some(response)
    }
}

fn normalise(answer: &mut Value) {
    if let Some((left, granted)) = number(&answer["TTL"]).zip(number(&answer["grantedTTL"])) {
        answer["TTL"] = (granted - 3_600..=granted).contains(&left).into();
    }
    for (name, field) in answer.as_object_mut().unwrap() {
        match name.as_str() {
            "result" | "header" => normalise(field),
            "cluster_id" | "member_id" | "raft_term" => *field = "present".into(),
            "keys" | "leases" => field.as_array_mut().unwrap().sort_by_key(Value::to_string),
            _ => {}
        }
    }
}

fn number(field: &Value) -> Option<i64> {
    field.as_str()?.parse().ok()
}

fn text(message: &impl Json) -> String {
    let mut text = String::new();
    message.write(&[], &mut text);
    text
}

fn value(message: &impl Json) -> Value {
    text(message).parse().unwrap()
}
