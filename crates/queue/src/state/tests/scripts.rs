//! The scripts in `testscripts/state`. Each command shows its reply, and then the jobs that have changed.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::de::DeserializeOwned;
use slimcluster::{ApplyContext, LogTime};
use slimcluster_harness::golden::{Args, Log, START, Script, few, run_scripts, short};

use crate::state::*;

#[test]
fn golden_scripts() {
    run_scripts::<Queues>("state");
}

#[test]
fn a_push_needs_room_among_all_queues() {
    let cx = ApplyContext::for_script(1, LogTime(0), START, None);
    let push = Command::Push(push(&mut Args { words: Vec::new(), keys: BTreeMap::new() }));
    let replies = [199, 200].map(|room| Backlog::default().apply(&cx, push.clone(), room));
    assert_eq!(replies, [Reply::AllFull, Reply::Added(JobId(1))]);
}

#[derive(Default)]
struct Queues {
    log: Log<Machine>,
    /// The last `queue=NAME`.
    name: String,
    shown: BTreeMap<JobId, String>,
}

impl Script for Queues {
    fn run(&mut self, name: &str, args: &mut Args) -> Vec<String> {
        if let Some(name) = args.get("queue") {
            self.name = name;
            self.shown.clear();
        }
        let commands = match name {
            // refuse JOB: its worker cannot read it, and gets it again at once.
            "refuse" => {
                let id = JobId(args.word());
                let token = self.queue().claims.get(&id).unwrap().token;
                vec![Command::Report(vec![Ended(id, token, Ending::Unreadable("bad".into()))]), Command::Hasten(id)]
            }
            "die" => {
                let worker = WorkerId(args.word());
                [self.queue().verdicts_after_death(worker), vec![Command::Retire(worker)]].concat()
            }
            _ => Vec::from_iter(self.command(name, args)),
        };
        if commands.is_empty() {
            return self.view(name, args).unwrap_or_else(|| vec![self.log.run(name, args)]);
        }
        let replies = commands.into_iter().map(|command| match self.log.apply((self.name.clone(), command)) {
            Reply::Claimed(jobs) => ids(jobs.into_iter().map(|(id, _)| id)),
            Reply::Added(id) => format!("added {id}"),
            Reply::Duplicate(id) => format!("duplicate of {id}"),
            reply => format!("{reply:?}"),
        });
        vec![replies.collect::<Vec<_>>().join(", ")]
    }

    fn effects(&mut self) -> Vec<String> {
        self.log.note_state();
        let queue = self.queue();
        let jobs = queue.jobs.iter().map(|(id, _)| (*id, describe(&queue, *id))).collect();
        let before = std::mem::replace(&mut self.shown, jobs);
        let gone = before.keys().filter(|id| !self.shown.contains_key(id)).map(|id| format!("{id} is gone"));
        let changed = self.shown.iter().filter(|(id, line)| before.get(id) != Some(line));
        few(gone.chain(changed.map(|(id, line)| format!("{id} {line}"))).collect())
    }
}

impl Queues {
    fn queue(&self) -> Backlog {
        self.log.machine.get(&self.name).cloned().unwrap_or_default()
    }

    fn command(&self, name: &str, args: &mut Args) -> Option<Command> {
        Some(match name {
            "push" => match args.get("receipt") {
                Some(receipt) => Command::PushWithReceipt(receipt, push(args)),
                None => Command::Push(push(args)),
            },
            "forget" => Command::Forget(args.rest()),
            "worker" => {
                let id = args.word();
                let back_off = BackOff { first: Duration::from_secs(4), longest: Duration::from_secs(10) };
                let slots = args.get("slots").unwrap_or(1);
                Command::Offer(
                    WorkerId(id),
                    Offer { node: format!("w{id}"), slots, is_reserve: args.flag("reserve"), back_off },
                )
            }
            "leave" => Command::Leave(WorkerId(args.word())),
            "claim" => Command::Claim {
                owner: "client".into(),
                ttl: Duration::from_secs(5),
                max: args.get("max").unwrap_or(1),
            },
            // These take the present token of the job, unless they name another. Workers report, and clients end.
            "begin" | "report" | "end" | "finish" | "extend" | "judge" => {
                let id = JobId(args.word());
                let token = args.get("token").or(self.queue().claims.get(&id).map(|claim| claim.token)).unwrap_or(0);
                match name {
                    "begin" => Command::Begin(id, token),
                    "report" => Command::Report(vec![Ended(id, token, ending(args))]),
                    "end" => Command::End(Ended(id, token, ending(args))),
                    "finish" => Command::Finish(vec![(id, token)]),
                    "extend" => Command::Extend { id, token, ttl: args.time("ttl") },
                    _ => Command::End(Ended(id, token, self.queue().verdict_after_expiry(id)?)),
                }
            }
            "pause" => Command::Pause,
            "resume" => Command::Resume,
            "remove" => Command::Remove,
            "cancel" => Command::Cancel(JobId(args.word())),
            "retry" => Command::Retry(JobId(args.word())),
            "delete" => Command::Delete(JobId(args.word())),
            "hasten" => Command::Hasten(JobId(args.word())),
            "release" => self.queue().release_of(JobId(args.word()))?,
            "clear" => {
                let JobFilter { state, key } = filter(args);
                Command::Clear { state, key, before: JobId(args.get("before").unwrap_or(u64::MAX)) }
            }
            _ => return None,
        })
    }

    fn view(&self, name: &str, args: &mut Args) -> Option<Vec<String>> {
        let queue = self.queue();
        let line = match name {
            "judge" => "no verdict".to_owned(),
            "counts" => {
                let more = format!(
                    "can_start={} ready={} key_bytes={}",
                    queue.can_start(),
                    queue.count_ready(),
                    queue.key_bytes()
                );
                return Some(vec![format!("{:?}", queue.counts(START + self.log.now)).replace(": ", "="), more]);
            }
            "queues" => {
                let names = self.log.machine.all().iter().map(|(name, _)| (*name).to_owned()).collect();
                format!("{:?} is_used={}", few(names), self.log.machine.is_used())
            }
            "job" => {
                let job = queue.job::<u32>(JobId(args.word())).unwrap();
                let times = [job.pushed_at, job.started_at].map(|date| date.map(time));
                format!("{job:?} payload={:?} pushed and started {times:?}", job.payload().ok())
            }
            "room" => push(args).bytes_with_receipt().to_string(),
            "receipts" => format!("{:?}", Vec::from_iter(queue.receipts(&args.word::<String>()))),
            "lost" => format!("suspects {:?}", Vec::from_iter(queue.lost_at_clients(args.get("below").unwrap()))),
            "workers" => {
                let seen = args.get("seen").unwrap_or(0);
                let own = queue.workers().map(|worker| {
                    let jobs = ids(queue.given_to(worker, seen).map(|job| job.id));
                    format!(
                        "{} has {jobs}, must end {:?}",
                        worker.lock(),
                        Vec::from_iter(queue.cancelled_tokens(worker))
                    )
                });
                return Some(own.chain(queue.worker_views().iter().map(|view| format!("{view:?}"))).collect());
            }
            "list" => {
                let mut page =
                    Page::<()>::new(args.get::<u64>("after").map(JobId::from), args.get("limit").unwrap_or(9_999));
                let filter = filter(args);
                let steps = (1..9).find(|_| queue.fill(&mut page, &filter)).unwrap();
                format!("{} more={} steps={steps}", ids(page.jobs.iter().map(|job| job.id)), page.has_more)
            }
            // browse STATE: all pages of two jobs.
            "browse" => {
                let state = variant(args.word());
                let first = queue.browse(state, Cursor::default(), 2);
                let pages = std::iter::successors(Some(first), |(_, next)| Some(queue.browse(state, (*next)?, 2)));
                pages.take(9).map(|(jobs, _)| ids(jobs.into_iter())).collect()
            }
            _ => return None,
        };
        Some(vec![line])
    }
}

fn push(args: &mut Args) -> Push {
    let [key, payload] = ["key", "payload"].map(|name| args.get::<String>(name).unwrap_or_default());
    Push {
        content: Content::new(&key, payload.as_bytes()),
        due: args.time("delay").map(Due::After).or(args.time("at").map(|at| Due::At(START + at))).unwrap_or_default(),
        priority: args.get("priority").map(variant).unwrap_or_default(),
        attempts: args.get("attempts"),
        ordered: args.flag("ordered"),
        concurrency: args.get("concurrency"),
        rate: args.get("rate").zip(args.time("per")),
        unique: args.get("unique"),
        idempotency: args.get("once").zip(args.time("within")),
        bytes_max: args.get("bytes_max"),
    }
}

fn ending(args: &mut Args) -> Ending {
    let error = args.get("error").unwrap_or_else(|| "bad".to_owned());
    let ending = match &*args.word::<String>() {
        "finished" => Ending::Finished,
        "failed" => Ending::Failed(error, args.time("pause")),
        "gave_up" => Ending::GaveUp(error),
        "unreadable" => Ending::Unreadable(error),
        "snoozed" => Ending::Snoozed(args.time("pause").unwrap()),
        other => panic!("{other} is no ending"),
    };
    ending.shortened()
}

fn filter(args: &mut Args) -> JobFilter {
    let filter = args.get("state").map(variant).into_iter().fold(JobFilter::default(), JobFilter::state);
    args.get::<String>("key").into_iter().fold(filter, JobFilter::key)
}

fn variant<T: DeserializeOwned>(name: String) -> T {
    serde_json::from_value(name.into()).unwrap()
}

fn describe(queue: &Backlog, id: JobId) -> String {
    let job = queue.job::<()>(id).unwrap();
    let claimed = queue.claims.get(&id).and_then(|claim| queue.claimed(id, claim.token));
    let parts = [
        Some(format!("{:?}", job.state).to_lowercase()),
        job.owner.map(|owner| format!("on {owner}")),
        job.ready_at
            .filter(|_| job.state == JobState::Delayed)
            .or(job.expires_at)
            .map(|at| format!("until {:.1?}", time(at))),
        (job.attempt > 0).then(|| format!("attempt={}", job.attempt)),
        claimed.map(|job| format!("token={}{}", job.token, if job.must_run_alone() { " alone" } else { "" })),
        job.is_cancelled.then(|| "cancelled".to_owned()),
        job.error.filter(|_| job.state != JobState::Running).map(|error| format!("({})", short(&error))),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join(" ")
}

fn ids(ids: impl Iterator<Item = JobId>) -> String {
    let ids: Vec<String> = ids.map(|id| u64::from(id).to_string()).collect();
    format!("[{}]", if ids.len() > 50 { few(ids) } else { ids }.join(" "))
}

fn time(date: SystemTime) -> Duration {
    date.duration_since(UNIX_EPOCH + Duration::from_micros(START.0)).unwrap()
}
