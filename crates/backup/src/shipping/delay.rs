//! How far the target is behind. The shipper tells the other nodes, so all of them notice if nobody ships.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use slimcluster::metrics::Table;
use slimcluster::{Cluster, Message, Problem, Subscription, WriteError};
use tokio::time::{Instant, timeout};

use crate::repository::Date;
use crate::scheduling::Context;

pub(super) const TOPIC: &str = "slimcluster/backup/log";
const LATE_SINCE: &str = "slimcluster/backup/late-since";
/// An election and a change of the shipper take less.
const LATE_AFTER: Duration = Duration::from_secs(30);
const LOOK_EVERY: Duration = Duration::from_secs(1);
const REMEDY: &str = "The nodes try again by themselves. Until then, a restore would lose the later writes";

#[derive(Clone)]
pub(super) struct Delay(Arc<Mutex<Figures>>);

pub(super) struct Figures {
    /// A restore has every write from before this time, unless that is the start of this node.
    safe_until: Instant,
    /// The delay from before the start of this node. `None` once a shipper has reported to it.
    inherited: Option<Duration>,
    pub reason: Option<String>,
    pub sent_bytes: u64,
    pub gaps: u64,
}

impl Figures {
    fn delay(&self) -> Duration {
        self.safe_until.elapsed() + self.inherited.unwrap_or_default()
    }

    pub fn is_late(&self) -> bool {
        self.delay() > LATE_AFTER
    }
}

impl Delay {
    pub fn new() -> Delay {
        Delay(Arc::new(Mutex::new(Figures {
            safe_until: Instant::now(),
            inherited: Some(Duration::ZERO),
            reason: None,
            sent_bytes: 0,
            gaps: 0,
        })))
    }

    pub fn figures(&self) -> MutexGuard<'_, Figures> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The target has all writes from before this time.
    pub fn announce(&self, cluster: &Cluster, safe_until: Instant) {
        self.advance(safe_until);
        // The next message replaces a lost one.
        let _ = cluster.broadcast(TOPIC, safe_until.elapsed().as_millis().to_string());
    }

    /// Shows the figures and the problem, until the node has stopped.
    pub async fn show(&self, context: &Context, mut messages: Subscription) {
        let table = Table::new("backup_log", "Shipped log")
            .gauge("delay_seconds", "The age of the writes that a restore would lose.")
            .counter("sent_bytes", "The bytes that this node has shipped.")
            .counter("gaps", "How often this node had to skip entries that were freed before they were shipped.");
        let (delay, place) = (self.clone(), context.settings.address.to_string());
        let _table = context.cluster.show_table(table, move || {
            let figures = delay.figures();
            vec![(place.clone(), vec![figures.delay().as_secs(), figures.sent_bytes, figures.gaps])]
        });
        let mut shown = (None, None);
        loop {
            match timeout(LOOK_EVERY, messages.next()).await {
                Ok(None) => return,
                Ok(Some(Message::Heard { bytes, .. })) => {
                    let age = serde_json::from_slice(&bytes).ok().map(Duration::from_millis);
                    age.and_then(|age| Instant::now().checked_sub(age)).into_iter().for_each(|at| self.advance(at));
                }
                _ => {}
            }
            // The next look tries again.
            let _ = timeout(LOOK_EVERY, self.carry_over(&context.cluster)).await;
            let problem = self.problem().filter(|_| context.works());
            if problem != shown.0 {
                shown = (problem.clone(), problem.map(|problem| context.cluster.show_problem(problem)));
            }
        }
    }

    /// A restart must not end an alert. So the leader keeps the beginning of a long delay in a key.
    async fn carry_over(&self, cluster: &Cluster) -> Result<(), WriteError> {
        let (kv, now) = (cluster.kv(), Date(cluster.wall_time().0).seconds());
        let since: Option<u64> = kv.get_local(LATE_SINCE).and_then(|entry| entry.text().ok()?.parse().ok());
        let (delay, is_known) = {
            let mut figures = self.figures();
            let own = figures.safe_until.elapsed();
            if let Some(inherited) = &mut figures.inherited {
                *inherited = Duration::from_secs(now.saturating_sub(since.unwrap_or(now))).saturating_sub(own);
            }
            (figures.delay(), figures.inherited.is_none())
        };
        match since {
            _ if !cluster.is_leader() => Ok(()),
            None if delay > LATE_AFTER => {
                kv.put(LATE_SINCE, now.saturating_sub(delay.as_secs()).to_string()).await.map(drop)
            }
            Some(_) if is_known && delay < LATE_AFTER / 2 => kv.delete(LATE_SINCE).await.map(drop),
            _ => Ok(()),
        }
    }

    fn advance(&self, safe_until: Instant) {
        let mut figures = self.figures();
        figures.safe_until = figures.safe_until.max(safe_until);
        figures.inherited = None;
        figures.reason = None;
    }

    fn problem(&self) -> Option<Problem> {
        let figures = self.figures();
        let reason = figures
            .reason
            .as_deref()
            .unwrap_or("the target is slow, or the log waits for its base, or for the silence of a former owner");
        let text = format!("the log in the backup target is more than {LATE_AFTER:?} behind: {reason}");
        figures.is_late().then(|| Problem::custom("backup_log_late", text, REMEDY))
    }
}
