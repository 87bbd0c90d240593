//! Client locks: the locks of HTTP clients. Such a client is not a node of the cluster. It chooses its own owner name,
//! and a time to live (TTL) after which its lock expires without a renewal.
//!
//! A client that waits for a lock has a *waiter* in the lock's replicated queue. This node renews that waiter for the
//! client, and removes it when the client times out or disconnects.

use std::pin::Pin;
use std::time::Duration;

use slimcluster_core::coordination::{Command, Coordination, Held, Reply, WAIT_AT_ONCE, WAIT_RENEWED_EVERY, client_id};
use slimcluster_core::{Index, LogTime};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout_at};

use crate::base::spawn::boxed;
use crate::cluster::Cluster;
use crate::error::{ReadError, ReplicateError, SubmitError};
use crate::replicated::Replicated;

/// The pause before a command is retried.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The locks of the cluster, as clients use them.
pub(crate) struct ClientLocks {
    state: Replicated<Coordination>,
}

/// The answer to a client that acquires, renews or releases a lock.
pub(crate) enum ClientAnswer {
    Done {
        token: u64,
    },
    /// The client does not hold the lock. `owner` is `None` if nobody holds it now.
    Busy {
        owner: Option<String>,
    },
    /// The cluster has reached its limit of callers that hold or await a lock.
    TooMany,
    /// The client has no lock, and can wait no longer on this node.
    Stopping,
}

/// A lock that a process or a client holds.
pub(crate) struct HeldLock {
    pub name: String,
    /// The name that a client gave itself, or the name of the node.
    pub owner: String,
    /// The fencing token.
    pub token: u64,
    /// When the lock expires without a renewal.
    pub until: LogTime,
}

impl Cluster {
    pub(crate) fn client_locks(&self) -> Result<ClientLocks, ReplicateError> {
        Ok(ClientLocks { state: self.coordination()? })
    }
}

impl ClientLocks {
    /// Acquires the lock with the TTL `lasts`. Waits for it at most for `wait`, and only until `closing` resolves.
    pub async fn acquire(
        self,
        (lock, owner): (String, String),
        lasts: Duration,
        wait: Duration,
        closing: impl Future<Output = ()> + Send + 'static,
    ) -> Result<ClientAnswer, SubmitError> {
        let (client, answer) = oneshot::channel();
        // The attempt has its own task, so that it can clean up after a client that disconnects. Otherwise, that client
        // could hold a lock without knowing it.
        tokio::spawn(boxed(AcquireAttempt { locks: self, lock, owner, lasts, wait }.run(client, boxed(closing))));
        answer.await.unwrap_or(Ok(ClientAnswer::Stopping))
    }

    pub async fn renew(&self, lock: &str, owner: String, token: u64) -> Result<ClientAnswer, SubmitError> {
        // `Extend` restarts the TTL. Like `Return` below, it works only if owner and fencing token match the holder.
        self.change(lock, token, Command::Extend { lock: lock.to_owned(), owner, token: Index(token) }).await
    }

    pub async fn release(&self, lock: &str, owner: String, token: u64) -> Result<ClientAnswer, SubmitError> {
        self.change(lock, token, Command::Return { lock: lock.to_owned(), owner, token: Index(token) }).await
    }

    /// The current log time. Only the leader knows it, so this submits a command.
    pub async fn log_time(&self) -> Result<Option<LogTime>, SubmitError> {
        Ok(match self.state.submit(Command::TellTime).await? {
            Reply::Time(now) => Some(now),
            _ => None,
        })
    }

    /// The first `count_max` locks that are held, as this node knows them.
    pub fn held(&self, count_max: usize, is_wanted: impl Fn(&str) -> bool) -> Result<Vec<HeldLock>, ReadError> {
        let held: Vec<Held> = self
            .state
            .read_local(|state| state.all_held().filter(|held| is_wanted(&held.lock)).take(count_max).collect())?;
        Ok(held.into_iter().map(|held| self.describe(held)).collect())
    }

    async fn change(&self, lock: &str, token: u64, command: Command) -> Result<ClientAnswer, SubmitError> {
        Ok(match self.state.submit(command).await? {
            Reply::Done | Reply::ClientLock { .. } => ClientAnswer::Done { token },
            _ => self.busy(lock),
        })
    }

    fn busy(&self, lock: &str) -> ClientAnswer {
        let holder = self.state.read_local(|state| state.holders(lock).pop()).ok().flatten();
        ClientAnswer::Busy { owner: holder.map(|held| self.describe(held).owner) }
    }

    fn describe(&self, Held { lock, owner, client, token, until }: Held) -> HeldLock {
        // A lock without a client's name belongs to a process, so show the name of its node.
        let owner = client.unwrap_or_else(|| self.state.cluster().shared().names_of(&[owner.node]).concat());
        HeldLock { name: lock, owner, token: token.0, until }
    }
}

/// One request of a client that wants a lock.
struct AcquireAttempt {
    locks: ClientLocks,
    lock: String,
    owner: String,
    lasts: Duration,
    wait: Duration,
}

impl AcquireAttempt {
    async fn run(
        self,
        mut client: oneshot::Sender<Result<ClientAnswer, SubmitError>>,
        mut closing: Pin<Box<dyn Future<Output = ()> + Send>>,
    ) {
        let waits = !self.wait.is_zero();
        let until = Instant::now() + self.wait;
        let mut is_closing = false;
        let mut asked = Instant::now();
        let mut reply = self.submit_acquire(until).await;
        // Wait while the client is in the queue: the reply has no fencing token yet, and `since` identifies its waiter.
        // A request without a wait skips this, because its `give_up` could remove the waiter of another request of the
        // same client.
        while waits && let Ok(Reply::ClientLock { token: None, since, .. }) = reply {
            // One command keeps the waiter in the queue for at most `WAIT_AT_ONCE`. It needs no further renewal if that
            // reaches the deadline.
            let is_last = until <= asked + WAIT_AT_ONCE;
            let asks_again = tokio::select! {
                granted = timeout_at(if is_last { until } else { asked + WAIT_RENEWED_EVERY }, self.granted()) => {
                    // Ask again to take a granted lock, or to renew the waiter before it expires.
                    granted.is_ok() || !is_last
                }
                () = client.closed() => false,
                () = &mut closing => {
                    is_closing = true;
                    false
                }
            };
            if !asks_again {
                reply = self.give_up(since).await.map(|_| Reply::Busy);
                break;
            }
            // The same command renews the waiter, or takes the lock if it was granted.
            asked = Instant::now();
            match self.submit_acquire(until).await {
                // The waiter outlasts some refusals, for example during an election.
                Err(SubmitError::NotCommitted(_)) if Instant::now() < until => sleep(RETRY_PAUSE).await,
                answered => reply = answered,
            }
        }
        // If this request has newly acquired the lock, but the client has disconnected, the lock is released below.
        let (answer, undo) = match reply {
            Ok(Reply::ClientLock { token: Some(token), since, is_new }) => {
                (Ok(ClientAnswer::Done { token: token.0 }), is_new.then_some(since))
            }
            Ok(Reply::Full) => (Ok(ClientAnswer::TooMany), None),
            Ok(_) if is_closing => (Ok(ClientAnswer::Stopping), None),
            Ok(_) => (Ok(self.locks.busy(&self.lock)), None),
            Err(error) => (Err(error), None),
        };
        if client.send(answer).is_err()
            && let Some(since) = undo
        {
            // If this fails, the lock is free when its time is over.
            let _ = self.give_up(since).await;
        }
    }

    /// Asks for the lock, or else for a place in its queue. While the outcome is unknown, it resubmits the command
    /// until `until`.
    async fn submit_acquire(&self, until: Instant) -> Result<Reply, SubmitError> {
        let wait = until.saturating_duration_since(Instant::now()).min(WAIT_AT_ONCE);
        let lock = self.lock.clone();
        let owner = self.owner.clone();
        let mut reply =
            self.locks.state.submit(Command::AcquireForClient { lock, owner, lasts: self.lasts, wait }).await;
        // `resubmit` repeats the command under its old id, so it is applied at most once.
        while let Err(SubmitError::Unknown { id }) = reply
            && timeout_at(until, sleep(RETRY_PAUSE)).await.is_ok()
        {
            reply = self.locks.state.resubmit(id).await;
        }
        reply
    }

    /// Waits until this client has the lock. Meanwhile, evicts a holder that had stopped waiting before it got the
    /// lock.
    async fn granted(&self) {
        let (lock, owner) = (&self.lock, &self.owner);
        let mut wake_ups = self.locks.state.cluster().services().locks.wake_ups_of(client_id(lock, owner));
        loop {
            wake_ups.mark_unchanged();
            // Only the first client that still waits gets an eviction, so that the eviction enters the log once.
            match self.locks.state.read_local(|state| (state.token_of(lock, owner), state.eviction_by(lock, owner))) {
                Ok((Some(_fencing_token), _)) => return,
                // If this fails, the lock is free after some seconds.
                Ok((None, Some(eviction))) => drop(self.locks.state.submit(eviction).await),
                _ => {}
            }
            // The sender stays as long as it has a receiver.
            let _ = wake_ups.changed().await;
        }
    }

    /// Leaves the queue, or releases the lock. `since` identifies the waiter.
    async fn give_up(&self, since: Index) -> Result<Reply, SubmitError> {
        self.locks.state.submit(Command::GiveUp { lock: self.lock.clone(), owner: self.owner.clone(), since }).await
    }
}
