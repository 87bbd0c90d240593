//! Monitors whether this cluster owns its backup target, and sets the node's [`Access`] accordingly.
//!
//! Each node checks the target at its start, and again when its [`Inputs`] change. The leader also keeps polling,
//! and writes the *heartbeat*: an object in the target that shows that this cluster is alive. `repository/owner.rs`
//! explains the states of the ownership.
//!
//! A *rival* is another running cluster that writes to the same target. The leader records a rival in the key-value
//! store. All nodes then stop writing until an operator confirms, so that a test cluster does not take the target over
//! when the real one pauses. A *cloned cluster* is a rival that runs on copies of our disks. It has our uuid, so only
//! its heartbeats give it away.

use std::time::Duration;

use slimcluster::{Member, MemberState, Problem, Term};
use tokio::time::{Instant, sleep};

use super::context::{Access, Context, NAME};
use super::progress::{Cause, ProgressKeys};
use crate::error::{BackupError, Result};
use crate::repository::{
    CompletedBackup, Heartbeat, HeartbeatWriter, MISSED_HEARTBEATS, Ownership, OwnershipCheck, Repository, Series,
};

const TICK: Duration = Duration::from_millis(250);
/// The poll interval until the target is claimed. If two clusters claim an empty target together, one has overwritten
/// the other's heartbeat by then.
const UNCLAIMED_POLL_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// The owner lists the target only once in this many heartbeats, to save requests.
const HEARTBEATS_PER_LIST: u32 = 8;

/// The facts about the cluster on which a check depends. A change of any of them causes a check at once.
#[derive(PartialEq, Eq)]
struct Inputs {
    uuid: u128,
    /// The term, if this node is the leader.
    leads_in: Option<Term>,
    /// The last backup that the cluster has recorded in its key-value store.
    last: Option<CompletedBackup>,
    /// An operator has requested a backup, and thereby accepts a target that has lost its backups.
    is_loss_accepted: bool,
    /// The name of a rival's node, if one is recorded.
    rival: Option<String>,
}

struct OwnershipMonitor<'a> {
    context: &'a Context,
    repository: &'a Repository,
    keys: ProgressKeys,
    heartbeat_interval: Duration,
    began: Instant,
    ownership_check: OwnershipCheck,
    heartbeats: HeartbeatWriter,
    /// Whether this node has ruled out that a cloned cluster writes the heartbeat.
    has_checked_for_clone: bool,
    /// The time of the last list of the target, if it has shown this cluster as the owner.
    owner_confirmed_at: Option<Instant>,
}

/// Runs forever. `report` gets the error of each check, or `None` after a success.
pub(super) async fn run(context: &Context, repository: &Repository, report: impl Fn(Option<BackupError>)) {
    let (keys, heartbeat_interval) =
        (context.progress_keys(Series::Backups), Heartbeat::interval(context.settings.restore_after));
    let (ownership_check, heartbeats) = (OwnershipCheck::default(), HeartbeatWriter::new());
    let mut monitor = OwnershipMonitor {
        context,
        repository,
        keys,
        heartbeat_interval,
        began: Instant::now(),
        ownership_check,
        heartbeats,
        has_checked_for_clone: false,
        owner_confirmed_at: None,
    };
    let mut last_inputs: Option<Inputs> = None;
    let mut next_check = None;
    let mut frozen_problem = None;
    loop {
        sleep(TICK).await;
        if monitor.inputs() == last_inputs && next_check.is_none_or(|due| Instant::now() < due) {
            continue;
        }
        // A linearizable read needs a majority. So a cut-off leader writes no heartbeat, and the local keys are
        // current.
        let has_majority = monitor.keys.read_linearizable(&context.cluster.kv()).await.is_ok();
        if !has_majority {
            continue;
        }
        let Some(now) = monitor.inputs() else { continue };
        // A new leader, or an operator's dismissal of a rival, restarts the search for a cloned cluster's heartbeats.
        match &last_inputs {
            // The first check: start the clocks only now that the node has a cluster.
            None => (monitor.began, monitor.heartbeats) = (Instant::now(), HeartbeatWriter::new()),
            Some(then) if (then.leads_in, &then.rival) != (now.leads_in, &now.rival) => {
                monitor.heartbeats = HeartbeatWriter::new();
            }
            Some(_) => {}
        }
        // If this node is late with its heartbeat, another cluster may have taken the target. So list it again.
        let is_late = next_check.is_some_and(|due: Instant| due.elapsed() > heartbeat_interval);
        if last_inputs.as_ref() != Some(&now) || is_late {
            monitor.owner_confirmed_at = None;
        }
        let outcome = monitor.check_once(&now).await;
        // The target belongs to another cluster, has lost its backups, or has another backup key. A mere outage leaves
        // the access as it is.
        if let Err(BackupError::Refused(_) | BackupError::Key(_)) = outcome {
            context.access.send_replace(Access::Denied);
        }
        next_check =
            outcome.clone().unwrap_or(Some(RETRY_DELAY)).map(|wait| Instant::now() + wait.min(heartbeat_interval));
        report(outcome.err());
        // The problem is shown until this guard is dropped.
        frozen_problem = monitor.heartbeats.refusal().map(|refusal| {
            frozen_problem.take().unwrap_or_else(|| context.cluster.show_problem(frozen_heartbeat_problem(refusal)))
        });
        last_inputs = Some(now);
    }
}

/// The health problem for a bucket that rejects overwrites of the heartbeat.
fn frozen_heartbeat_problem(refusal: &BackupError) -> Problem {
    let text = format!(
        "the backup target no longer replaces the object `heartbeat`. Backups go on, and the heartbeats become new \
         objects. {refusal}"
    );
    let remedy = "Let old versions of that object expire, or lift its lock";
    Problem::custom("backup_heartbeat_frozen", text, remedy)
}

impl OwnershipMonitor<'_> {
    fn inputs(&self) -> Option<Inputs> {
        let cluster = &self.context.cluster;
        let uuid = self.context.uuid().ok()?;
        let progress = self.keys.read_local(&cluster.kv());
        Some(Inputs {
            uuid,
            leads_in: cluster.leader().filter(|leader| leader.is_self).map(|leader| leader.term),
            last: progress.record.last,
            is_loss_accepted: progress.cause == Cause::Operator,
            rival: self.keys.rival(&cluster.kv(), uuid),
        })
    }

    /// Checks the ownership once, and writes a heartbeat on the leader. Returns the time until the next check, or
    /// `None` if only a change of the inputs needs one.
    async fn check_once(&mut self, now: &Inputs) -> Result<Option<Duration>> {
        let last_listed =
            self.owner_confirmed_at.take().filter(|at| at.elapsed() < HEARTBEATS_PER_LIST * self.heartbeat_interval);
        if let Some(node) = &now.rival {
            return Err(self.taken_by(node));
        }
        let (mut ownership, lacks_last_backup) = match last_listed {
            Some(_) => (Ownership::Owner, false),
            None => {
                let target = self.ownership_check.poll(self.repository, now.uuid, now.last.as_ref()).await?;
                (target.ownership, target.is_lost)
            }
        };
        let leads = now.leads_in.is_some();
        let cluster = &self.context.cluster;
        let mut members = cluster.members();
        members.retain(|member| member.state == MemberState::Alive);
        // A heartbeat has a hash of its writer's address. A cloned cluster usually has other addresses.
        let address = |member: &Member| crc32c::crc32c(member.address.to_string().as_bytes());
        // A cloned cluster would see itself as the owner too. So watch the heartbeat once before the first write.
        if matches!(ownership, Ownership::Owner | Ownership::Unrecorded) && !self.has_checked_for_clone {
            let undecided =
                self.heartbeats.check_for_clone(self.repository, &Vec::from_iter(members.iter().map(address))).await?;
            self.has_checked_for_clone = undecided.is_none();
            ownership = undecided.unwrap_or(ownership);
        }
        // A cluster that has just claimed the target is new, so it has no clone yet.
        self.has_checked_for_clone |= ownership == Ownership::Claimed;
        let own = members.iter().find(|member| member.id == cluster.node_id()).map(address);
        // Only the leader writes a heartbeat, and not while another cluster may still be alive (`Waiting`). `beat`
        // returns the name of a node if it finds that a cloned cluster writes heartbeats too.
        let rival = match &ownership {
            _ if !leads => None,
            Ownership::Waiting => None,
            Ownership::Rival(node) => Some(node.clone()),
            _ => {
                self.heartbeats
                    .beat(self.repository, now.uuid, cluster.node_name(), own, self.heartbeat_interval)
                    .await?
            }
        };
        if let Some(node) = rival {
            // If this write fails, the rival's next heartbeat leads here again.
            let _ = self.keys.note_rival(&cluster.kv(), now.uuid, &node).await;
            return Err(self.taken_by(&node));
        }
        if lacks_last_backup
            && !now.is_loss_accepted
            && let Some(last) = &now.last
        {
            return Err(self.context.lost_backup_error(last));
        }
        // Only a backup turns the claim into ownership, so request one now.
        if leads && ownership == Ownership::Claimed && self.keys.read_local(&cluster.kv()).is_idle_since(&now.last) {
            self.keys.request(&cluster.kv(), Cause::Unscheduled).await.map_err(BackupError::local)?;
        }
        let (access, wait) = match ownership {
            // `Unrecorded`: the target has a newer backup with this cluster's uuid than the cluster knows. A cloned
            // cluster may have made it. Change nothing until the leader had the time to detect one.
            Ownership::Unrecorded if self.began.elapsed() < MISSED_HEARTBEATS * self.heartbeat_interval => {
                (*self.context.access.borrow(), Some(self.heartbeat_interval))
            }
            Ownership::Owner | Ownership::Unrecorded => {
                self.owner_confirmed_at = last_listed.or(Some(Instant::now()));
                // A follower writes no heartbeats, so it checks again only when its inputs change.
                (Access::Owner, leads.then_some(self.heartbeat_interval))
            }
            Ownership::Claimed => (Access::Claimed, Some(self.heartbeat_interval)),
            // `Free`: no other cluster is alive there. The leader has just written its heartbeat, and the next check
            // finds the target `Claimed`.
            Ownership::Free | Ownership::Waiting | Ownership::Rival(_) => {
                (Access::Denied, Some(UNCLAIMED_POLL_INTERVAL))
            }
        };
        self.context.access.send_replace(access);
        Ok(wait)
    }

    fn taken_by(&self, node: &str) -> BackupError {
        BackupError::Refused(format!(
            "{} has had heartbeats from the node {node:?} of another cluster, so this one writes nothing there: name \
             another target. If that cluster is gone for good, give `slimcluster run {NAME}`",
            self.repository.address
        ))
    }
}
