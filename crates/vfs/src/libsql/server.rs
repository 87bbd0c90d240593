//! Chooses the node for a pipeline, and runs those of this node as requests of `DatabaseFile::confirm`.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::{Duration, Instant};

use axum::body::Bytes;
use axum::http::StatusCode;
use rand::TryRng as _;
use rand::rngs::SysRng;
use serde::{Deserialize, Serialize};
use slimcluster::internal::{SqlCaller, is_silent};
use slimcluster::{Cluster, NodeId};
use tokio::sync::{Notify, Semaphore};
use tokio::time::{sleep, timeout};

use super::answer::Answer;
use super::error::SqlError;
use super::limits::{Loan, Pool, RUNNING_MAX, STREAMS_MAX, Share, TURN_WAIT_MAX};
use super::relay::{Parcels, Unsent};
use super::streams::{Stream, Streams};
use super::wire::{Endpoint, Pipeline};
use crate::base::address::Reads;
use crate::base::lock;
use crate::ffi::STACK_BYTES;
use crate::replica::{Background, Node, Replica, Request};
use crate::{Cause, Databases, Error, Failure};

const SWEEP_EVERY: Duration = Duration::from_millis(100);

/// All routers of a node share its server.
static SERVERS: Mutex<Vec<Weak<Server>>> = Mutex::new(Vec::new());

pub(super) struct Server {
    /// It does not keep the node running.
    databases: Databases,
    pub parcels: Parcels,
    streams: Streams,
    places: Arc<Pool>,
    running: Semaphore,
    /// The databases that have been in use since the last sweep, by their names.
    shares: Mutex<HashMap<String, Arc<Share>>>,
    has_shares: Notify,
    /// Started by the first pipeline.
    threads: OnceLock<Arc<Background>>,
}

/// All of an HTTP request but its body.
#[derive(Serialize, Deserialize)]
pub(super) struct Call {
    pub database: String,
    pub caller: SqlCaller,
    pub endpoint: Endpoint,
}

/// The status and the body of an HTTP response.
pub(super) type Reply = (StatusCode, Bytes);

/// It names the node of its stream, so that any node can pass a pipeline on.
struct Baton {
    node: NodeId,
    secret: u128,
}

impl Server {
    pub fn of(databases: &Databases, node: &Node) -> Arc<Server> {
        let mut servers = lock(&SERVERS);
        servers.retain(|server| server.upgrade().is_some_and(|server| !server.cluster().is_stopped()));
        let mut known = servers.iter().filter_map(Weak::upgrade);
        if let Some(server) = known.find(|server| server.cluster().node_id() == node.cluster.node_id()) {
            return server;
        }
        let server = Arc::new(Server {
            databases: databases.unowned(),
            parcels: Parcels::default(),
            streams: Streams::new(Pool::of_memory(&node.cluster)),
            places: Pool::new(STREAMS_MAX as u64),
            running: Semaphore::new(RUNNING_MAX),
            shares: Mutex::default(),
            has_shares: Notify::new(),
            threads: OnceLock::new(),
        });
        servers.push(Arc::downgrade(&server));
        let _runtime = node.background.runtime.enter();
        server.answer_other_nodes();
        tokio::spawn(Arc::clone(&server).sweep());
        server
    }

    pub fn cluster(&self) -> &Cluster {
        self.databases.cluster()
    }

    pub fn share(&self, database: &str) -> Arc<Share> {
        let mut shares = lock(&self.shares);
        if let Some(share) = shares.get(database) {
            return Arc::clone(share);
        }
        self.has_shares.notify_one();
        Arc::clone(shares.entry(database.to_owned()).or_insert(Share::new(&self.streams.memory, &self.places)))
    }

    /// Runs a pipeline on the node of its baton. A write goes to the leader if that takes it, so that the write token
    /// stays on one node.
    pub async fn dispatch(self: &Arc<Self>, call: &Call, body: Bytes, share: &Share) -> Result<Reply, SqlError> {
        let pipeline = Pipeline::parse(call.endpoint, &body)?;
        let cluster = self.cluster();
        let owner = pipeline.baton.as_deref().map(Baton::parse).transpose()?.map(|baton| baton.node);
        let leader = || cluster.leader().filter(|leader| !leader.is_self && !is_silent(cluster, leader.id));
        let node = owner.or_else(|| Some(leader().filter(|_| call.caller.may_write && pipeline.may_write())?.id));
        if let Some(node) = node.filter(|node| *node != cluster.node_id()) {
            match Box::pin(self.pass_on(node, call, body, share)).await {
                Ok(reply) => return reply,
                Err(Unsent) if owner.is_some() => return Err(SqlError::expired()),
                Err(Unsent) => {}
            }
        }
        self.run(call, pipeline, share).await
    }

    /// Runs a pipeline on this node.
    pub async fn run(self: &Arc<Self>, call: &Call, pipeline: Pipeline, share: &Share) -> Result<Reply, SqlError> {
        let pipeline = Arc::new(pipeline);
        if let Some(baton) = &pipeline.baton {
            let stream = self.streams.take(Baton::parse(baton)?.secret, &call.database, call.caller);
            let stream = stream.ok_or_else(SqlError::expired)?;
            let replica = Arc::clone(stream.replica());
            return self.confirm(&replica, call, &pipeline, Some(stream)).await;
        }
        let turn = timeout(TURN_WAIT_MAX, async { (share.running.acquire().await, self.running.acquire().await) });
        let _turn = turn.await.map_err(|_| SqlError::busy("nothing has run: too many requests wait on this node"))?;
        let is_meant = |replica: &Arc<Replica>| call.caller.identity.is_none_or(|it| Some(it) == replica.identity());
        if let Some(replica) = self.databases.find(&call.database).map(|db| db.replica).filter(is_meant) {
            match self.confirm(&replica, call, &pipeline, None).await {
                // The round trip has brought the removal of this database. The name may have a later one.
                Err(error) if replica.is_removed() && !error.status.is_server_error() => {}
                result => return result,
            }
        }
        let message = format!("no database is named {:?}: `slimcluster databases create` adds one", call.database);
        let not_found = SqlError::new("DATABASE_NOT_FOUND", message).with_status(StatusCode::NOT_FOUND);
        match Box::pin(self.databases.open(&call.database)).await {
            Ok(db) if is_meant(&db.replica) => Box::pin(self.confirm(&db.replica, call, &pipeline, None)).await,
            Ok(_) => {
                let message =
                    "this token belongs to a removed database: `slimcluster databases token` prints a new one";
                Err(SqlError::new("UNAUTHORIZED", message).with_status(StatusCode::FORBIDDEN))
            }
            Err(Error::Failed(failure)) => Err(failure.into()),
            Err(_) => Err(not_found),
        }
    }

    /// Runs the pipeline on a thread, and holds its answer back until all that it has read is committed.
    async fn confirm(
        self: &Arc<Self>,
        replica: &Arc<Replica>,
        call: &Call,
        pipeline: &Arc<Pipeline>,
        stream: Option<Stream>,
    ) -> Result<Reply, SqlError> {
        // A client must get its answer, also if the cluster has had no majority since this node's start.
        replica.end_wait_for_start();
        let is_in_transaction = stream.as_ref().is_some_and(Stream::is_in_transaction);
        let work = async {
            let (server, replica, pipeline) = (Arc::clone(self), Arc::clone(replica), Arc::clone(pipeline));
            let (share, caller, endpoint, request) =
                (self.share(&call.database), call.caller, call.endpoint, Request::current());
            let work = move || server.work(&replica, &share, caller, endpoint, &pipeline, stream);
            let done = self.threads()?.run_blocking(move || Request::enter(request, work)).await;
            done.map_err(SqlError::unknown)?
        };
        let done = if is_in_transaction {
            // The transaction has its version, or its next statement makes the round trip.
            replica.run_request(Reads::Linearizable, work).await
        } else if call.caller.may_write && pipeline.may_write() {
            replica.are_writes_forwarded.send_if_modified(|are_forwarded| !std::mem::replace(are_forwarded, true));
            Box::pin(replica.run_writing_request(work)).await
        } else {
            replica.run_request(Reads::PerRequest, work).await
        };
        let (mut answer, open) = done.inspect_err(|failure| replica.record_failure(failure))??;
        let baton = open.map(|(secret, stream)| {
            self.streams.keep(secret, stream);
            format!("{:032x}{secret:032x}", self.cluster().node_id().0)
        });
        let fields = format!(r#""baton":{},"base_url":null}}"#, serde_json::json!(baton));
        if call.endpoint == Endpoint::Cursor {
            answer.prepend(&format!("{{{fields}\n"));
        } else {
            answer.push(&fields);
        }
        Ok((StatusCode::OK, answer.into_bytes()))
    }

    /// The blocking part of a pipeline. Also returns its stream if that stays open, with the secret of the next baton.
    fn work(
        &self,
        replica: &Arc<Replica>,
        share: &Share,
        caller: SqlCaller,
        endpoint: Endpoint,
        pipeline: &Pipeline,
        stream: Option<Stream>,
    ) -> Result<(Answer, Option<(u128, Stream)>), SqlError> {
        let secret = if pipeline.closes_stream() { None } else { Some(Baton::new_secret()?) };
        let mut stream = match stream {
            Some(stream) => stream,
            None => {
                let place = Loan::new(&share.streams);
                if secret.is_some() && !place.grow(1) {
                    return Err(SqlError::busy("nothing has run: the database has too many open streams on this node"));
                }
                self.streams.open(replica, caller, share, place)?
            }
        };
        let mut answer = Answer::new(Loan::new(&share.memory));
        self.streams.run(&mut stream, endpoint, pipeline, &mut answer);
        // The client for Python never closes a stream after a query, and would fail once that has expired.
        match secret {
            Some(secret) if endpoint == Endpoint::Pipeline2 || stream.has_state() => {
                Ok((answer, Some((secret, stream))))
            }
            _ => {
                self.streams.close(stream);
                Ok((answer, None))
            }
        }
    }

    fn threads(&self) -> Result<&Background, SqlError> {
        if let Some(threads) = self.threads.get() {
            return Ok(threads);
        }
        let started = Background::start_with(|threads| {
            threads.thread_name("libsql").thread_stack_size(STACK_BYTES).max_blocking_threads(RUNNING_MAX + STREAMS_MAX)
        });
        let started = started.map_err(|error| Failure::new(Cause::Unavailable, error))?;
        Ok(self.threads.get_or_init(|| started))
    }

    /// Enforces the limits of time until the node stops. It sets no timer while no database is in use.
    async fn sweep(self: Arc<Self>) {
        let sweep_at = async |now| {
            let server = Arc::clone(&self);
            let _ = tokio::task::spawn_blocking(move || server.streams.sweep(now)).await;
        };
        let sweeps = async {
            loop {
                self.has_shares.notified().await;
                while !lock(&self.shares).is_empty() {
                    sleep(SWEEP_EVERY).await;
                    sweep_at(Instant::now()).await;
                    lock(&self.shares).retain(|_, share| share.is_in_use());
                }
            }
        };
        tokio::select! {
            _ = self.cluster().stopped() => {}
            () = sweeps => {}
        }
        sweep_at(Instant::now() + Duration::from_hours(24)).await;
    }
}

impl Baton {
    fn parse(text: &str) -> Result<Baton, SqlError> {
        let number = |digits| u128::from_str_radix(digits, 16).ok();
        let parsed = text.split_at_checked(32).and_then(|(node, secret)| number(node).zip(number(secret)));
        parsed.map(|(node, secret)| Baton { node: NodeId(node), secret }).ok_or_else(SqlError::expired)
    }

    fn new_secret() -> Result<u128, SqlError> {
        let mut bytes = [0; 16];
        SysRng.try_fill_bytes(&mut bytes).map_err(|error| Failure::new(Cause::Unavailable, error))?;
        Ok(u128::from_le_bytes(bytes))
    }
}
