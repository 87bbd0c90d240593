//! The test kit runs a queue under all faults.
//!
//! The kit's clients cannot react to answers. So each command is only a seed, and [`Shop`] turns it into what a caller,
//! a worker or an operator might do in the present state. It works in rounds: a time with mishaps, then a time of calm
//! in which all jobs must end.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use slimcluster::{ApplyContext, LogTime, StateMachine};
use slimcluster_sim::{Faults, Random, Sim};

use super::model::{Model, NARROW, SLOW};
use crate::Priority;
use crate::state::claims::Holder;
use crate::state::{
    BackOff, Backlog, Backlogs, Command, Content, Due, Ended, Ending, Machine, Offer, Push, Reply, WorkerId,
};

const QUEUE: &str = "mails";
const WILD_STEPS: u64 = 120;
/// The calm lasts too long if it has more steps than this, and takes more time.
const CALM_MAX: (u64, Duration) = (400, Duration::from_secs(8));

#[derive(Default, Serialize, Deserialize)]
struct Shop {
    queues: Machine,
    model: Model,
    /// The steps of this round, and when its calm began.
    steps: u64,
    calm_since: LogTime,
    rounds: u64,
    last_worker: u64,
}

impl StateMachine for Shop {
    type Command = u64;
    type Reply = Reply;

    fn apply(&mut self, cx: &ApplyContext, seed: u64) -> Reply {
        let (empty, rng) = (Backlog::default(), &mut Random::new(seed));
        let queue = self.queues.get(QUEUE).unwrap_or(&empty);
        self.steps += 1;
        self.last_worker += 1;
        let new_worker = WorkerId(self.last_worker);
        let command = if self.steps <= WILD_STEPS {
            self.calm_since = cx.log_time();
            wild(cx, rng, queue, new_worker)
        } else {
            let is_late = self.steps > WILD_STEPS + CALM_MAX.0 && cx.log_time().since(self.calm_since) > CALM_MAX.1;
            self.model.require(!is_late, "the jobs do not end after the mishaps");
            if self.model.is_drained() {
                (self.steps, self.rounds) = (0, self.rounds + 1);
            }
            calm(queue, new_worker)
        };
        let reply = self.queues.apply(cx, (QUEUE.to_owned(), command.clone()));
        self.model.note(cx, &command, &reply);
        self.judge(cx);
        reply
    }

    fn deadline(&self, cx: &ApplyContext) -> Option<LogTime> {
        self.queues.deadline(cx)
    }

    fn on_deadline(&mut self, cx: &ApplyContext) {
        self.queues.on_deadline(cx);
        self.judge(cx);
    }
}

impl Shop {
    fn judge(&mut self, cx: &ApplyContext) {
        let Some(queue) = self.queues.get(QUEUE) else { return };
        self.model.judge(cx, queue);
        let fits = queue.workers.present().all(|(_, worker)| worker.holds.len() <= worker.offer.slots as usize);
        self.model.require(fits, "a worker has more jobs than slots");
        self.model.require(!queue.jobs.is_empty() || queue.bytes == 0, "bytes remain without a job");
    }
}

fn millis(rng: &mut Random, most: u64) -> Duration {
    Duration::from_millis(rng.below(most + 1))
}

fn wild(cx: &ApplyContext, rng: &mut Random, queue: &Backlog, new_worker: WorkerId) -> Command {
    let (workers, claims): (Vec<_>, Vec<_>) = (queue.workers().collect(), queue.claims.iter().collect());
    let any_job = rng.pick(&queue.jobs.iter().map(|(id, _)| *id).collect::<Vec<_>>()).copied().unwrap_or_default();
    let worker = rng.pick(&workers).copied().unwrap_or(new_worker);
    // Some commands come late, or from the wrong kind of holder.
    let (id, token, is_worker) = match rng.pick(&claims) {
        Some((id, claim)) => (*id, claim.token - rng.below(12) / 11, matches!(claim.holder, Holder::Worker(_))),
        None => (any_job, 1, false),
    };
    match rng.below(43) {
        0..14 => Command::Push(push(cx, rng)),
        14..26 if is_worker != rng.chance(1, 12) => Command::Report(vec![Ended(id, token, ending(rng))]),
        14 | 15 => Command::Finish(vec![(id, token), (any_job, token)]),
        16..26 => Command::End(Ended(id, token, ending(rng))),
        26..28 if workers.len() < 3 => offer(new_worker, 1 + rng.below(3) as u32, rng.chance(1, 5)),
        28 => Command::Leave(worker),
        29 => Command::Retire(worker),
        30 => Command::Begin(id, token),
        31 => Command::Extend { id, token, ttl: Some(millis(rng, 100)) },
        32 if rng.chance(1, 3) => Command::Pause,
        32 | 33 => Command::Resume,
        34 => Command::Cancel(any_job),
        35 | 36 => Command::Retry(queue.dead.first().map_or(any_job, |(id, ())| *id)),
        37 => Command::Delete(any_job),
        38 => Command::Hasten(any_job),
        39 => Command::Recall(id, token),
        40 => Command::Clear { state: None, key: push(cx, rng).content.key(), before: any_job },
        _ => Command::Claim { owner: "client".to_owned(), ttl: millis(rng, 100), max: 1 + rng.below(3) as usize },
    }
}

/// Clients do nothing any more, and workers finish their jobs. Dead jobs are deleted.
fn calm(queue: &Backlog, new_worker: WorkerId) -> Command {
    let finished = |worker| queue.given_to(worker, 0).map(|job| Ended(job.id, job.token, Ending::Finished));
    match queue.dead.first() {
        _ if queue.is_paused => Command::Resume,
        _ if queue.workers().next().is_none() => offer(new_worker, 3, false),
        Some((id, ())) => Command::Delete(*id),
        None => Command::Report(queue.workers().flat_map(finished).collect()),
    }
}

pub fn offer(worker: WorkerId, slots: u32, is_reserve: bool) -> Command {
    let back_off = BackOff { first: Duration::from_millis(10), longest: Duration::from_millis(50) };
    Command::Offer(worker, Offer { node: "n1".to_owned(), slots, is_reserve, back_off })
}

fn push(cx: &ApplyContext, rng: &mut Random) -> Push {
    let key = *rng.pick(&["", "plain", "ordered", "mixed", NARROW.0, SLOW.0]).expect("a key");
    let name = |rng: &mut Random| rng.chance(1, 6).then(|| rng.below(3).to_string());
    Push {
        content: Content::new(key, &[rng.below(256) as u8]),
        due: match rng.below(8) {
            0 => Due::After(millis(rng, 100)),
            1 => Due::At(cx.wall_time() + millis(rng, 100)),
            _ => Due::Now,
        },
        priority: *rng.pick(&[Priority::High, Priority::Normal, Priority::Low]).expect("a priority"),
        attempts: Some(1 + rng.below(3) as u16),
        ordered: key == "ordered" || key != "plain" && rng.chance(1, 3),
        concurrency: (key == NARROW.0).then_some(NARROW.1),
        rate: (key == SLOW.0).then_some((SLOW.1, SLOW.2)),
        unique: name(rng),
        idempotency: name(rng).map(|key| (key, millis(rng, 100))),
        bytes_max: Some(6_000),
    }
}

fn ending(rng: &mut Random) -> Ending {
    match rng.below(30) {
        0..8 => Ending::Failed("no answer".to_owned(), rng.chance(2, 3).then(|| millis(rng, 50))),
        8..10 => Ending::GaveUp("gone".to_owned()),
        10..14 => Ending::Snoozed(millis(rng, 50)),
        14 => Ending::Unreadable("unknown field".to_owned()),
        15..18 => Ending::Returned,
        _ => Ending::Finished,
    }
}

#[test]
fn the_guarantees_hold_under_all_faults_and_all_jobs_end_afterwards() {
    let seeds = std::env::var("QUEUE_SEEDS").map_or(3, |seeds| seeds.parse().expect("a number of seeds"));
    let are_kept = |shop: &Shop| {
        assert_eq!(shop.model.broken, [""; 0]);
        true
    };
    let runs = Sim::<Shop>::nodes(3)
        .seeds(0..seeds)
        .faults(Faults::all())
        .always("the guarantees hold", are_kept)
        .eventually("a round has ended", |shop| shop.rounds > 0 && shop.model.finished > 0)
        .run(Random::next);
    println!("{runs}");
    assert!(runs.commands_under_faults > 100 * runs.seeds && runs.crashes > runs.seeds, "{runs}");
}
