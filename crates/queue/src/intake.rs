//! The queue's side of a transactional outbox: jobs as text for a database row, and pushes that add each job exactly
//! once. `slimcluster-outbox` builds on it.
//!
//! A transaction stores a [`JobText`] in a row of the outbox table. One task, the *relay*, moves the rows to the queue.
//! It runs under a [`Hold`], and repeats three steps:
//!
//! 1. [`Intake::push`] adds the jobs of the oldest rows. The queue keeps a *receipt* for each row: an idempotency key
//!    that never expires. So a push that is repeated after a crash adds no second job.
//! 2. The relay deletes these rows.
//! 3. [`Intake::forget_except`] deletes the receipts whose rows are gone.
//!
//! A row may also set or remove a stored schedule. `schedules/outbox.rs` applies it, in its order among the jobs.

// Receipts are stored as ordinary idempotency keys.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use slimcluster::{Codec, CodecError, Hold, MessagePack, Refused, Replicated, SubmitError};

use crate::error::check_name;
use crate::limits::{BATCH_MAX, KEY_BYTES_MAX, NAME_BYTES_MAX, QUEUE_BYTES_DEFAULT};
use crate::new_job::Options;
use crate::schedules::{ScheduleChange, ScheduleIntake};
use crate::state::{Backlog, Backlogs, Command, FOREVER, Machine, Push, Reply};
use crate::{NewJob, Pushed, Queue, QueueError, Queues};

/// The most receipts that one call deletes. It is more than one batch of pushes adds, so that a backlog shrinks.
const FORGOTTEN_MAX: usize = 8 * BATCH_MAX;

/// A validated job or change of a schedule as text, for a row of an outbox. Every later release can read these texts.
#[derive(Debug)]
#[non_exhaustive]
pub struct JobText {
    /// The name of the queue.
    pub queue: String,
    /// The options, as JSON.
    pub options: String,
    /// The payload, as JSON.
    pub payload: String,
}

/// A row of an outbox. Deserialize it from three texts: `token`, and the `options` and `payload` of its [`JobText`].
#[derive(Debug, Deserialize)]
#[non_exhaustive]
pub struct Pending {
    /// The row's deduplication token. No other row of this outbox ever has the same one.
    pub token: String,
    options: String,
    payload: String,
}

/// The column `options`: those of the job, the size limit of its queue if that is not the default, and the change of a
/// schedule. Release 0.1.8 cannot decode a list of three, so it leaves such a row in the table, and pushes nothing.
#[derive(Deserialize)]
struct RowOptions(Options, Option<u64>, #[serde(default)] Option<ScheduleChange>);

/// The handle through which the relay of one outbox pushes jobs to one queue.
#[doc(alias = "outbox")]
#[derive(Debug)]
#[non_exhaustive]
pub struct Intake {
    queue: Queue<()>,
    /// The state machine, for the commands that all releases can read. It is fenced by the relay's hold.
    plain: Replicated<Machine>,
    /// The same machine with the codec [`WithReceipts`], for the other commands.
    with_receipts: Replicated<Machine>,
    /// The beginning of all receipts of this outbox.
    prefix: String,
    schedules: ScheduleIntake,
}

/// The codec for the commands that release 0.1.2 cannot read: MessagePack under another codec id. The log refuses these
/// commands until all nodes have the codec.
///
/// A higher `VERSION` of the state machine would do that, too. But it would prevent a downgrade for every user of
/// queues, even for those without an outbox.
#[derive(Clone)]
pub(crate) struct WithReceipts;

impl JobText {
    /// Checks a job against the limits of this queue.
    ///
    /// # Errors
    /// The job is invalid, or the queue is [within](Queue::within) your own state machine.
    pub fn for_queue<J, P: Serialize + DeserializeOwned>(queue: &Queue<J>, job: NewJob<P>) -> Result<Self, QueueError> {
        JobText::new(JobText::name_of(queue)?, job, queue.bytes_max)
    }

    /// Like [`JobText::for_queue`], for code without a handle. `bytes_max` replaces the default size of the queue.
    ///
    /// # Errors
    /// The name or the job is invalid.
    pub fn new<J: Serialize + DeserializeOwned>(
        queue: &str,
        job: NewJob<J>,
        bytes_max: Option<u64>,
    ) -> Result<Self, QueueError> {
        JobText::check_queue_name(queue)?;
        // The queue's size limit goes into the row, too, because the push of this row must carry it.
        let options = (job.options.clone(), bytes_max);
        let push = job.encoded(bytes_max)?;
        // A job that never fits would block all later rows of its queue. The limit is half of the queue, because
        // receipts may take the other half.
        let bytes = push.bytes_with_receipt();
        let room = bytes_max.unwrap_or(QUEUE_BYTES_DEFAULT) / 2;
        if bytes > room {
            return Err(QueueError::TooLarge { bytes: bytes as usize, bytes_max: room as usize });
        }
        JobText::of(queue, &options, push.content.payload())
    }

    pub(crate) fn of(queue: &str, options: &impl Serialize, payload: &[u8]) -> Result<Self, QueueError> {
        let options = serde_json::to_string(options).map_err(unreadable)?;
        Ok(JobText { queue: queue.to_owned(), options, payload: String::from_utf8_lossy(payload).into_owned() })
    }

    /// The name of a queue that an outbox can reach.
    pub(crate) fn name_of<J>(queue: &Queue<J>) -> Result<&str, QueueError> {
        if !queue.service.has_own_machine() {
            return Err(QueueError::option("the queue", queue.name(), "an outbox needs a queue from Queues::queue"));
        }
        Ok(queue.name())
    }

    pub(crate) fn check_queue_name(queue: &str) -> Result<(), QueueError> {
        check_name("the queue name", queue, NAME_BYTES_MAX)?;
        if queue.contains('\0') {
            return Err(QueueError::option("the queue name", queue, "SQL needs a name without NUL"));
        }
        Ok(())
    }
}

impl Pending {
    fn options(&self) -> Result<RowOptions, QueueError> {
        serde_json::from_str(&self.options).map_err(unreadable)
    }

    /// Validates the row, and builds its push. Returns `None` if the row changes a schedule.
    fn checked(&self) -> Result<Option<Push>, QueueError> {
        check_name("the token", &self.token, KEY_BYTES_MAX)?;
        let RowOptions(options, bytes_max, None) = self.options()? else { return Ok(None) };
        options.checked(self.payload.as_bytes(), bytes_max).map(Some)
    }
}

impl Intake {
    /// `source` names the outbox, and becomes the owner of the schedules that it sets. The cluster rejects all commands
    /// of this handle once `hold` is lost, so a former relay cannot push a row again.
    pub fn new(queues: &Queues, queue: &str, source: &str, hold: &Hold) -> Result<Self, QueueError> {
        // The commands of these handles depend on `hold`.
        let [plain, with_receipts] = [&queues.plain, &queues.with_receipts].map(|machine| hold.fenced(machine));
        let queue = queues.queue(queue)?;
        let schedules = ScheduleIntake::new(queue.clone(), source, hold);
        Ok(Intake { queue, plain, with_receipts, prefix: format!("{source}/"), schedules })
    }

    /// Pushes the jobs of `rows`. Returns how many rows from the start are now in the queue, and the error of the next
    /// row, if there is one. Rows after that one may be in the queue, too.
    pub async fn push(&self, rows: &[Pending]) -> (usize, Option<QueueError>) {
        let mut queued = 0;
        let all = async {
            // This fails while a node is near its memory limit.
            self.queue.service.check_memory()?;
            while let Some(row) = rows.get(queued) {
                if let RowOptions(options, _, Some(change)) = row.options()? {
                    self.schedules.apply(&row.token, change, options, &row.payload).await?;
                    queued += 1;
                    continue;
                }
                for reply in self.submit_all(self.next_commands(&rows[queued..])?).await {
                    // A duplicate counts as queued. A refusal, such as a full queue, ends the push.
                    Pushed::from_reply(reply?)?;
                    queued += 1;
                }
            }
            Ok(())
        };
        let refusal = all.await.err();
        (queued, refusal)
    }

    /// Deletes a bounded number of this outbox's receipts, except those of `tokens`. Nothing is deleted while a node
    /// has an older build.
    ///
    /// `tokens` must include each row that still exists and may have been pushed. Otherwise its job is added twice.
    pub async fn forget_except(&self, tokens: Vec<String>) -> Result<(), QueueError> {
        self.schedules.forget_except(&tokens).await?;
        let kept: BTreeSet<String> = tokens.iter().map(|token| self.receipt(token)).collect();
        let spent = |queue: &Backlog| -> Vec<String> {
            let spent = queue.receipts(&self.prefix).filter(|receipt| !kept.contains(*receipt));
            spent.take(FORGOTTEN_MAX).map(str::to_owned).collect()
        };
        let commands =
            self.queue.read(spent).await?.chunks(BATCH_MAX).map(<[_]>::to_vec).map(Command::Forget).collect();
        match self.submit_all(commands).await.into_iter().find_map(Result::err) {
            // `Unreadable` means that a node has an older build, which cannot read the command.
            None | Some(SubmitError::NotCommitted(Refused::Unreadable { .. })) => Ok(()),
            Some(error) => Err(error.into()),
        }
    }

    /// The commands for the first rows that can be submitted as one batch.
    ///
    /// A batch has at most one ordered job for each job key. A full queue may refuse one job and accept the next,
    /// smaller one, which would break their order.
    fn next_commands(&self, rows: &[Pending]) -> Result<Vec<Command>, QueueError> {
        let mut commands = Vec::new();
        let mut ordered_keys = BTreeSet::new();
        for row in rows {
            // The change of a schedule ends the batch, and so does an invalid row. That one is reported once it comes
            // first, when all rows before it are queued.
            let push = match row.checked() {
                Ok(Some(push)) if !push.ordered || ordered_keys.insert(push.content.key()) => push,
                Err(error) if commands.is_empty() => return Err(error),
                _ => break,
            };
            let receipt = self.receipt(&row.token);
            // A push has room for only one idempotency key. If the user has set it, the receipt needs its own command.
            commands.push(match push.idempotency {
                None => Command::Push(Push { idempotency: Some((receipt, FOREVER)), ..push }),
                Some(_) => Command::PushWithReceipt(receipt, push),
            });
        }
        Ok(commands)
    }

    async fn submit_all(&self, commands: Vec<Command>) -> Vec<Result<Reply, SubmitError>> {
        // Plain pushes use the usual codec.
        let is_plain = commands.iter().all(|command| matches!(command, Command::Push(_)));
        let commands: Vec<_> = commands.into_iter().map(|command| (self.queue.name().to_owned(), command)).collect();
        (if is_plain { &self.plain } else { &self.with_receipts }).submit_all(commands).await
    }

    fn receipt(&self, token: &str) -> String {
        format!("{}{token}", self.prefix)
    }
}

/// Deletes the receipts of the outbox `source` in all queues.
pub(crate) async fn forget_all_receipts(queues: &Queues, source: &str, hold: &Hold) -> Result<(), QueueError> {
    let prefix = format!("{source}/");
    let commands = |all: &dyn Backlogs| {
        let mut commands = Vec::new();
        for (name, queue) in all.all() {
            // A token has no slash, so such a receipt belongs to an outbox with a longer name.
            let own = queue.receipts(&prefix).filter(|receipt| !receipt[prefix.len()..].contains('/'));
            let own: Vec<String> = own.map(str::to_owned).collect();
            commands.extend(own.chunks(BATCH_MAX).map(|batch| (name.to_owned(), Command::Forget(batch.to_vec()))));
        }
        commands
    };
    for command in queues.service.store.read(commands).await? {
        hold.submit(&queues.with_receipts, command).await?;
    }
    Ok(())
}

impl Codec<(String, Command)> for WithReceipts {
    /// Log entries store this number, so it must never change.
    fn id(&self) -> u8 {
        128
    }

    fn encode(&self, command: &(String, Command)) -> Result<Bytes, CodecError> {
        MessagePack.encode(command)
    }

    fn decode(&self, bytes: &[u8]) -> Result<(String, Command), CodecError> {
        MessagePack.decode(bytes)
    }
}

/// The error for options that cannot be converted to or from JSON.
fn unreadable(error: serde_json::Error) -> QueueError {
    QueueError::option(
        "the column",
        "options",
        format!("{error}; correct or delete the first row for this queue in the outbox table"),
    )
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use slimcluster::testing::TestCluster;

    use super::*;
    use crate::Priority;

    const SECOND: Duration = Duration::from_secs(1);

    fn row(token: &str, job: NewJob<u32>) -> Pending {
        let JobText { options, payload, .. } = JobText::new("jobs", job, Some(9_000)).unwrap();
        Pending { token: token.to_owned(), options, payload }
    }

    /// Databases of users have this text, so every later build must read it.
    #[test]
    fn all_options_keep_their_text_and_their_meaning() {
        let job = NewJob::new(1).key("k").ordered().concurrency(2).rate(3, SECOND).delay(SECOND).attempts(4);
        let job = job.priority(Priority::Low).unique_while_waiting("u").idempotency_key("i", SECOND);
        let text = concat!(
            r#"[{"key":"k","ordered":true,"concurrency":2,"rate":[3,S],"due":{"After":S},"priority":"low","#,
            r#""attempts":4,"unique":"u","idempotency":["i",S]},9000]"#
        );
        let row = row("a", job.clone());
        assert_eq!(row.options, text.replace('S', r#"{"secs":1,"nanos":0}"#));
        assert_eq!(format!("{:?}", row.checked()), format!("{:?}", job.encoded(Some(9_000)).map(Some)));
    }

    #[test]
    fn the_change_of_a_schedule_keeps_its_text_and_is_no_job_for_release_0_1_8() {
        let set = JobText::set_schedule_in("jobs", "n", "@daily", NewJob::new(1).key("k")).unwrap();
        let removal = JobText::remove_schedule_in("jobs", "n").unwrap();
        assert_eq!(set.options, r#"[{"key":"k"},null,{"name":"n","cron":"@daily"}]"#);
        assert_eq!(removal.options, r#"[{},null,{"name":"n","cron":null}]"#);
        for row in [set, removal] {
            assert!(serde_json::from_str::<(Options, Option<u64>)>(&row.options).is_err());
        }
    }

    #[tokio::test]
    async fn an_older_node_gets_no_new_command_and_an_earlier_relay_adds_no_job() {
        let test = TestCluster::start(2, |_| async { Ok(()) }).await.unwrap();
        let older = test.node(1).replicate_with::<Machine, _>(Machine::NAME, MessagePack).await.unwrap();
        let queues = Queues::attach(test.node(0)).await.unwrap();
        let guard = test.node(0).lock("relay").acquire().await.unwrap();
        let intake = Intake::new(&queues, "jobs", "shop", &guard).unwrap();

        assert_eq!(intake.push(&[row("a", 1.into())]).await, (1, None));
        intake.forget_except(Vec::new()).await.unwrap();
        let (_, refusal) = intake.push(&[row("b", NewJob::new(2).idempotency_key("i", SECOND))]).await;
        assert!(matches!(refusal, Some(QueueError::Submit(SubmitError::NotCommitted(Refused::Unreadable { .. })))));
        assert_eq!(older.read(|queues| queues.get("jobs").unwrap().receipts("shop/").count()).await, Ok(1));

        drop(guard);
        let lost = QueueError::Submit(Refused::Lost.into());
        assert_eq!(intake.push(&[row("c", 3.into())]).await, (0, Some(lost)));
    }
}
