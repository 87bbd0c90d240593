//! The scripts in `testscripts/store`. The arguments of a request are the fields of its message, and a word is a flag.
//!
//! A record is shown as `key=value(create revision,mod revision,version)`.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use futures_util::FutureExt as _;
use prost::Message;
use serde_json::Value;
use slimcluster_harness::golden::{Args, Log, Script, few, run_scripts, short};

use crate::proto::*;
use crate::store::{Budget, Command, Payload, Reply, Store, check};
use crate::watch::{Notifier, WatchStream};

#[test]
fn golden_scripts() {
    run_scripts::<Node>("store");
}

#[derive(Default)]
struct Node {
    log: Log<Store>,
    /// The transaction that `if`, `then` and `else` describe, and those around it.
    txn: TxnRequest,
    outer: Vec<TxnRequest>,
    import: ImportRequest,
    notifier: Notifier,
    streams: BTreeMap<u8, WatchStream>,
}

impl Script for Node {
    fn run(&mut self, name: &str, args: &mut Args) -> Vec<String> {
        match name {
            "if" => self.txn.compare.push(message(args)),
            "then" => self.txn.success.push(operation(&args.word::<String>(), args)),
            "else" => self.txn.failure.push(operation(&args.word::<String>(), args)),
            "nest" => self.outer.push(std::mem::take(&mut self.txn)),
            "unnest" => {
                let inner = std::mem::replace(&mut self.txn, self.outer.pop().unwrap());
                self.txn.success.push(RequestOp { request_txn: Some(inner.into()), ..RequestOp::default() });
            }
            "foreign_key" => self.import.kvs.push(message(args)),
            "foreign_lease" => self.import.leases.push(message(args)),
            "watch" | "cancel" | "progress" | "tick" | "poll" | "close" => return self.use_stream(name, args),
            _ => return vec![self.use_store(name, args).unwrap_or_else(|refusal| format!("{refusal:?}"))],
        }
        Vec::new()
    }

    fn effects(&mut self) -> Vec<String> {
        self.log.note_state();
        Vec::new()
    }
}

impl Node {
    fn use_store(&mut self, name: &str, args: &mut Args) -> Result<String, Refusal> {
        let store = &self.log.machine;
        let command = match name {
            "get" | "put" | "delete" => {
                let budget = args.get("budget").map_or(Budget::for_async_task(), Budget::of);
                return Ok(text(&self.transact(TxnRequest::of(operation(name, args)), budget)?.responses[0]));
            }
            "commit" => {
                let txn = std::mem::take(&mut self.txn);
                return Ok(text(&self.transact(txn, Budget::for_blocking_thread(u64::MAX))?));
            }
            "open" => Command::Open { cluster_id: args.word(), bytes_max: args.get("bytes_max").unwrap_or(1 << 30) },
            "compact" => Command::Compact(args.word()),
            "grant" => Command::Grant { id: args.word(), ttl: args.get("ttl").unwrap() },
            "renew" => Command::Renew(args.rest()),
            "revoke" => Command::Revoke(args.word()),
            "ttl" => Command::TimeToLive(args.word()),
            "alarm" | "disarm" => Command::Alarm { member: args.get("member").unwrap(), is_raised: name == "alarm" },
            "head" => Command::Head(TxnRequest::of(operation("put", args)).encode_to_vec().into()),
            "tail" => Command::Txn(Payload(Some(args.word()), Default::default())),
            "import" => {
                let ImportRequest { kvs, leases, .. } = std::mem::take(&mut self.import);
                Command::Import(Payload(None, ImportRequest { kvs, leases, ..message(args) }.encode_to_vec().into()))
            }
            "freed" => return Ok(store.space.has_freed(args.word()).to_string()),
            "status" => {
                let Store { revision, space, leases, .. } = store;
                let history = format!("rev={revision} compacted={} floor={}", space.compacted, space.floor);
                let leases = few(leases.ids().map(|id| id.to_string()).collect()).join(" ");
                return Ok(format!("{history} bytes={} alarms={:?} leases=[{leases}]", store.bytes(), space.alarms()));
            }
            _ => return Ok(self.log.run(name, args)),
        };
        self.log.apply(command).map(|(revision, reply)| format!("rev={revision} {reply:?}"))
    }

    fn transact(&mut self, txn: TxnRequest, mut budget: Budget) -> Result<TxnResponse, Refusal> {
        check(&txn)?;
        let (_, reply) = self.log.apply(Command::Txn(Payload(None, txn.encode_to_vec().into())))?;
        let Reply::Txn(trace) = reply else { panic!("{reply:?}") };
        trace.answer(&txn, Some(&self.log.machine), &mut budget)
    }

    /// Each command ends with one poll of the stream. A stream that was not woken must have nothing to say.
    fn use_stream(&mut self, name: &str, args: &mut Args) -> Vec<String> {
        let number = args.get("stream").unwrap_or(1);
        let budget = args.get("budget").map_or(Budget::for_blocking_thread(u64::MAX), Budget::of);
        let store = &self.log.machine;
        let stream = self.streams.entry(number).or_insert_with(|| WatchStream::new(&self.notifier));
        self.notifier.advance(store);
        let is_woken = stream.wait_for_work().now_or_never().is_some();
        let none = WatchRequest::default();
        match name {
            "watch" => stream.handle(store, &WatchRequest { create_request: Some(message(args)), ..none }),
            "cancel" => stream.handle(store, &WatchRequest { cancel_request: Some(message(args)), ..none }),
            "progress" => stream.handle(store, &WatchRequest { progress_request: Some(Empty {}), ..none }),
            "tick" => stream.tick(),
            _ => {}
        }
        let mut lines = few(stream.poll(|| Ok::<_, ()>(store.clone()), budget).unwrap().iter().map(text).collect());
        if name == "poll" && !is_woken {
            lines.push("asleep".to_owned());
        } else if name == "close" {
            self.streams.remove(&number);
        }
        if lines.is_empty() { vec!["nothing".to_owned()] } else { lines }
    }
}

fn operation(name: &str, args: &mut Args) -> RequestOp {
    match name {
        "get" => RequestOp::range(message(args)),
        "put" => RequestOp::put(message(args)),
        "delete" => RequestOp::delete(message(args)),
        _ => RequestOp::default(),
    }
}

fn message<M: Json>(args: &mut Args) -> M {
    let field = |(name, value): (String, String)| {
        let value = match &*name {
            "key" | "range_end" | "value" => BASE64_STANDARD.encode(value).into(),
            "filters" => vec![value].into(),
            _ => value.parse::<i64>().map_or(Value::from(value), Value::from),
        };
        (name, value)
    };
    let flags = args.words.drain(..).map(|word| (word, Value::Bool(true)));
    M::read(&flags.chain(std::mem::take(&mut args.keys).into_iter().map(field)).collect(), &[]).unwrap()
}

fn text(message: &impl Json) -> String {
    let mut json = String::new();
    message.write(&[], &mut json);
    compact(&json.parse().unwrap())
}

/// A key is `KEY=VALUE(CREATED,CHANGED,VERSION)`, with its lease as a fourth number.
fn compact(value: &Value) -> String {
    match value {
        Value::Object(kv) if kv.contains_key("key") => {
            let bytes =
                ["key", "value"].map(|name| BASE64_STANDARD.decode(value[name].as_str().unwrap_or("")).unwrap());
            let numbers = ["create_revision", "mod_revision", "version", "lease"].map(|name| value[name].as_str());
            let numbers: Vec<&str> = numbers.into_iter().flatten().collect();
            format!("{}({})", bytes.map(|bytes| short(&String::from_utf8_lossy(&bytes))).join("="), numbers.join(","))
        }
        Value::Object(fields) => {
            let field = |(name, value): (&String, &Value)| match &**name {
                "header" => format!("rev={}", value["revision"].as_str().unwrap_or("0")),
                _ if value == true => name.clone(),
                _ if value.is_array() || name == "kv" || name.starts_with("response_") => compact(value),
                _ => format!("{name}={}", compact(value)),
            };
            BTreeMap::from_iter(fields).into_iter().map(field).collect::<Vec<_>>().join(" ")
        }
        Value::Array(items) => format!("[{}]", few(items.iter().map(compact).collect()).join(", ")),
        other => other.as_str().unwrap().to_owned(),
    }
}
