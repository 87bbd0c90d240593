//! The keys of etcd, over gRPC.

use std::error::Error as _;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use prost::Message;
use tokio::runtime::{Builder, Runtime};
use tokio::time::timeout;
use tonic::client::Grpc;
use tonic::transport::Channel;
use tonic::{Code, Request, Status};
use tonic_prost::ProstCodec;
use torture_node::{ETCD, Key, Outcome, Store, is_control};

use super::etcd_messages::*;
use super::registers::{Registers, Version, WATCH_TIME};
use crate::PATIENCE;
use crate::hosts::network;

pub struct Etcd {
    node: usize,
    /// It runs on the caller's thread, so its sockets belong to the host that this thread has entered.
    runtime: Runtime,
    grpc: Grpc<Channel>,
    timeout: Duration,
}

impl Etcd {
    pub fn new(node: usize) -> Etcd {
        Etcd::with_timeout(node, PATIENCE)
    }

    pub fn with_timeout(node: usize, timeout: Duration) -> Etcd {
        let runtime = Builder::new_current_thread().enable_all().build().expect("a runtime");
        let endpoint = Channel::from_shared(format!("http://{ETCD}")).expect("a URL");
        let grpc = runtime.block_on(async { Grpc::new(endpoint.connect_lazy()) });
        Etcd { node, runtime, grpc, timeout }
    }

    fn call<A: Message + Default + 'static>(
        &mut self,
        name: &str,
        request: impl Message + 'static,
    ) -> Result<A, Outcome> {
        network::enter(self.node);
        let path = format!("/etcdserverpb.KV/{name}").parse().expect("a path");
        let call = async {
            self.grpc.ready().await.map_err(|error| Outcome::NotCommitted(error.to_string()))?;
            self.grpc.unary(Request::new(request), path, ProstCodec::default()).await.map_err(outcome)
        };
        let answer = self.runtime.block_on(async { timeout(self.timeout, call).await });
        Ok(answer.map_err(|_| Outcome::unexpected(format!("{name} of etcd hangs on n{}", self.node)))??.into_inner())
    }
}

impl Registers for Etcd {
    fn place(&self) -> (usize, Store) {
        (self.node, Store::Etcd)
    }

    fn get(&mut self, key: Key) -> Result<Option<Version>, Outcome> {
        let request = RangeRequest { key: format!("r{key}"), serializable: is_control() };
        Ok(self.call::<RangeResponse>("Range", request)?.kvs.first().map(version))
    }

    fn put(&mut self, key: Key, value: u32, if_revision: Option<u64>) -> Result<u64, Outcome> {
        let put = PutRequest { key: format!("r{key}"), value: value.to_string() };
        let Some(mod_revision) = if_revision else { return Ok(self.call::<PutResponse>("Put", put)?.header.revision) };
        let compare = Compare { target: MOD_REVISION, key: put.key.clone(), mod_revision };
        let answer: TxnResponse = self.call("Txn", TxnRequest { compare, success: RequestOp { put } })?;
        if answer.succeeded {
            return Ok(answer.header.revision);
        }
        if self.get(key).is_ok_and(|found| found.map_or(0, |(revision, _)| revision) == mod_revision) {
            return Err(Outcome::unexpected(format!("a conflict, although r{key} still has revision {mod_revision}")));
        }
        Err(Outcome::NotCommitted("a conflict".to_owned()))
    }

    fn changes_after(&mut self, revision: u64) -> Vec<Version> {
        network::enter(self.node);
        let create = WatchCreateRequest { key: "r".into(), range_end: "s".into(), start_revision: revision + 1 };
        let requests = Request::new(stream::iter([WatchRequest { create }]).chain(stream::pending()));
        let path = "/etcdserverpb.Watch/Watch".parse().expect("a path");
        let mut changes = Vec::new();
        let watch = async {
            self.grpc.ready().await.ok()?;
            let mut answers = self.grpc.streaming(requests, path, ProstCodec::default()).await.ok()?.into_inner();
            while let Ok(Some(WatchResponse { events })) = answers.message().await {
                changes.extend(events.iter().map(|event| version(&event.kv)));
            }
            Some(())
        };
        self.runtime.block_on(async { timeout(WATCH_TIME, watch).await.ok() });
        changes
    }
}

fn version(kv: &KeyValue) -> Version {
    (kv.mod_revision, kv.value.parse().expect("a number"))
}

fn outcome(status: Status) -> Outcome {
    let text = status.message().to_owned();
    match status.code() {
        // The connection has failed.
        _ if status.source().is_some() => Outcome::Unknown(text),
        Code::Unavailable if text.ends_with("request timed out") => Outcome::Unknown(text),
        Code::Unavailable | Code::ResourceExhausted => Outcome::NotCommitted(text),
        code => Outcome::unexpected(format!("etcd: {code:?} {text}")),
    }
}
