//! Each node finds out whether the target belongs to its cluster. The leader keeps looking, and writes the heartbeat.

use std::time::Duration;

use slimcluster::{Member, MemberState, Problem, Term};
use tokio::time::{Instant, sleep};

use super::context::{Access, Context, NAME};
use super::progress::{Cause, Keys};
use crate::error::{BackupError, Result};
use crate::repository::{Claim, Heartbeat, MISSED, Made, Pulse, Repository, Series, Standing};

const TICK: Duration = Duration::from_millis(250);
/// Of two clusters that claim an empty target together, one has overwritten the other's heartbeat by then.
const WHILE_UNDECIDED: Duration = Duration::from_secs(1);
const AFTER_ERROR: Duration = Duration::from_secs(5);
const HEARTBEATS_PER_LOOK: u32 = 8;

/// A change of any of these is a reason to look at once.
#[derive(PartialEq, Eq)]
struct Situation {
    uuid: u128,
    leads_in: Option<Term>,
    last: Option<Made>,
    is_accepted: bool,
    rival: Option<String>,
}

struct Lookout<'a> {
    context: &'a Context,
    repository: &'a Repository,
    keys: Keys,
    pause: Duration,
    began: Instant,
    claim: Claim,
    pulse: Pulse,
    has_listened: bool,
    /// The last look, if it has found everything in order.
    settled: Option<Instant>,
}

pub(super) async fn run(context: &Context, repository: &Repository, report: impl Fn(Option<BackupError>)) {
    let (keys, pause) = (context.keys(Series::Backups), Heartbeat::pause(context.settings.restore_after));
    let (claim, pulse) = (Claim::default(), Pulse::new());
    let mut lookout = Lookout {
        context,
        repository,
        keys,
        pause,
        began: Instant::now(),
        claim,
        pulse,
        has_listened: false,
        settled: None,
    };
    let mut seen: Option<Situation> = None;
    let mut next = None;
    let mut shown = None;
    loop {
        sleep(TICK).await;
        if lookout.situation() == seen && next.is_none_or(|next| Instant::now() < next) {
            continue;
        }
        // Only a node with a majority can read.
        let has_majority = lookout.keys.latest(&context.cluster.kv()).await.is_ok();
        let Some(now) = lookout.situation().filter(|_| has_majority) else { continue };
        match &seen {
            None => (lookout.began, lookout.pulse) = (Instant::now(), Pulse::new()),
            Some(then) if (then.leads_in, &then.rival) != (now.leads_in, &now.rival) => lookout.pulse = Pulse::new(),
            Some(_) => {}
        }
        // After a silence of this node, another cluster may have taken the place.
        if seen.as_ref() != Some(&now) || next.is_some_and(|next: Instant| next.elapsed() > pause) {
            lookout.settled = None;
        }
        let outcome = lookout.turn(&now).await;
        if let Err(BackupError::Refused(_) | BackupError::Key(_)) = outcome {
            context.access.send_replace(Access::Nothing);
        }
        next = outcome.clone().unwrap_or(Some(AFTER_ERROR)).map(|wait| Instant::now() + wait.min(pause));
        report(outcome.err());
        shown = lookout
            .pulse
            .refusal()
            .map(|refusal| shown.take().unwrap_or_else(|| context.cluster.show_problem(frozen(refusal))));
        seen = Some(now);
    }
}

fn frozen(refusal: &BackupError) -> Problem {
    let text = format!(
        "the backup target no longer replaces the object `heartbeat`. Backups go on, but releases before 0.1.5 cannot \
         see that this cluster lives. {refusal}"
    );
    let remedy =
        "Let old versions of that object expire, or lift its lock. Until then, restore with no older tool or node";
    Problem::custom("backup_heartbeat_frozen", text, remedy)
}

impl Lookout<'_> {
    fn situation(&self) -> Option<Situation> {
        let cluster = &self.context.cluster;
        let uuid = self.context.uuid().ok()?;
        let progress = self.keys.local(&cluster.kv());
        Some(Situation {
            uuid,
            leads_in: cluster.leader().filter(|leader| leader.is_self).map(|leader| leader.term),
            last: progress.record.last,
            is_accepted: progress.cause == Cause::Operator,
            rival: self.keys.rival(&cluster.kv(), uuid),
        })
    }

    /// Returns the time until the next turn, if this situation needs one.
    async fn turn(&mut self, now: &Situation) -> Result<Option<Duration>> {
        let looked = self.settled.take().filter(|at| at.elapsed() < HEARTBEATS_PER_LOOK * self.pause);
        if let Some(node) = &now.rival {
            return Err(self.taken_by(node));
        }
        let (mut standing, is_lost) = match looked {
            Some(_) => (Standing::Owner, false),
            None => self.claim.look(self.repository, now.uuid, now.last.as_ref()).await?,
        };
        let leads = now.leads_in.is_some();
        let cluster = &self.context.cluster;
        let mut members = cluster.members();
        members.retain(|member| member.state == MemberState::Alive);
        let address = |member: &Member| crc32c::crc32c(member.address.to_string().as_bytes());
        if matches!(standing, Standing::Owner | Standing::Unrecorded) && !self.has_listened {
            let doubt = self.pulse.listen(self.repository, &Vec::from_iter(members.iter().map(address))).await?;
            self.has_listened = doubt.is_none();
            standing = doubt.unwrap_or(standing);
        }
        self.has_listened |= standing == Standing::Claimed;
        let own = members.iter().find(|member| member.id == cluster.node_id()).map(address);
        let rival = match &standing {
            _ if !leads => None,
            Standing::Waiting => None,
            Standing::Rival(node) => Some(node.clone()),
            _ => self.pulse.beat(self.repository, now.uuid, cluster.node_name(), own, self.pause).await?,
        };
        if let Some(node) = rival {
            // Without the note, the next heartbeat shows the rival again.
            let _ = self.keys.note_rival(&cluster.kv(), now.uuid, &node).await;
            return Err(self.taken_by(&node));
        }
        if let Some(last) = now.last.as_ref().filter(|_| is_lost && !now.is_accepted) {
            return Err(self.context.lost(last));
        }
        if leads && standing == Standing::Claimed && self.keys.local(&cluster.kv()).awaits_nothing_after(&now.last) {
            self.keys.request(&cluster.kv(), Cause::Other).await.map_err(BackupError::local)?;
        }
        let (access, wait) = match standing {
            // The leader needs this time to notice that the disks of this cluster are copies.
            Standing::Unrecorded if self.began.elapsed() < MISSED * self.pause => {
                (*self.context.access.borrow(), Some(self.pause))
            }
            Standing::Owner | Standing::Unrecorded => {
                self.settled = looked.or(Some(Instant::now()));
                (Access::All, leads.then_some(self.pause))
            }
            Standing::Claimed => (Access::First, Some(self.pause)),
            Standing::Free | Standing::Waiting | Standing::Rival(_) => (Access::Nothing, Some(WHILE_UNDECIDED)),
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
