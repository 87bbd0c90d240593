//! The HTTP response of each error, also after `?`. This package sees all crates with errors.
//! The documentation of each error names the same status, so change both together.

use axum::response::{IntoResponse, Response};
use slimcluster::*;
use slimcluster_core::SessionId;
use slimcluster_queue::QueueError;
use slimcluster_sqlite::{self as sqlite, SqlError, SqlErrorKind};
use slimcluster_vfs::{self as vfs, Cause};

const NOT_APPLIED: Option<&str> = Some("not-applied");
const UNKNOWN: Option<&str> = Some("unknown");
const ID: CommandId = CommandId { session: SessionId(1), number: 2 };

/// Checks errors with one status and one outcome.
macro_rules! check {
    ($wrap:expr, $status:expr, $outcome:expr; $($error:expr),+ $(,)?) => {
        $(assert_meaning(stringify!($error), $wrap($error).into(), $status, $outcome);)+
    };
}

fn assert_meaning(name: &str, error: Error, status: u16, outcome: Option<&str>) {
    assert_eq!(meaning(error), (status, outcome.map(str::to_owned), matches!(status, 429 | 503)), "{name}");
}

/// The status, the outcome, and whether the client should try again.
fn meaning(error: impl IntoResponse) -> (u16, Option<String>, bool) {
    let response: Response = error.into_response();
    let outcome = response.headers().get("slimcluster-outcome").map(|value| value.to_str().unwrap().to_owned());
    (response.status().as_u16(), outcome, response.headers().contains_key("retry-after"))
}

/// Converts an error of another crate, which must keep its response and its value.
fn kept<E: std::error::Error + IntoResponse + Into<Error> + Clone + PartialEq + 'static>(error: E) -> Error {
    let general: Error = error.clone().into();
    assert_eq!(meaning(error.clone().into()), meaning(error.clone()), "{error}");
    assert!(matches!(general, Error::Read(_) | Error::Replicate(_)) || general.downcast_ref() == Some(&error));
    general
}

fn text() -> String {
    "text".to_owned()
}

#[test]
fn errors_of_commands_reads_and_keys() {
    let within_any = |reason: Refused| {
        let submit = SubmitError::NotCommitted(reason.clone());
        let others: [Error; 5] = [
            LockError::Refused(reason.clone()).into(),
            RateError::Refused(reason).into(),
            WriteError::Submit(submit.clone()).into(),
            QueueError::Submit(submit.clone()).into(),
            sqlite::Error::Submit(submit.clone()).into(),
        ];
        others.into_iter().for_each(|other| assert_eq!(meaning(other), meaning(submit.clone()), "{submit}"));
        submit
    };
    check! { within_any, 503, NOT_APPLIED;
        Refused::NoLeader { reason: text() }, Refused::Overloaded, Refused::Unreadable { nodes: Vec::new() },
        Refused::SlowWriter, Refused::StateUnusable { reason: text() }, Refused::ShuttingDown,
        Refused::Failed { reason: text() }, Refused::AfterFailure, Refused::Lost,
        Refused::MemoryFull { reason: text() },
    }
    check! { within_any, 413, NOT_APPLIED; Refused::TooLarge { bytes: 2, bytes_max: 1 } }
    check! { within_any, 500, NOT_APPLIED; Refused::Codec(text()) }
    check! { Error::from, 504, UNKNOWN;
        SubmitError::Unknown { id: ID }, SubmitError::Forgotten { id: ID }, SubmitError::NodeStopped,
        SubmitError::Halted { id: ID, reason: text() },
    }
    check! { Error::from, 500, Some("applied"); SubmitError::Reply(text()) }
    check! { Error::from, 503, NOT_APPLIED;
        ReadError::NoLeader { reason: text() }, ReadError::Overloaded, ReadError::Behind, ReadError::ShuttingDown,
        ReadError::Failed { reason: text() }, EventError::Stopped { reason: text() }, WriteError::Lost,
        WriteError::Full,
    }
    check! { Error::from, 409, None; ReadError::LeasesOff, WriteError::Conflict { key: text(), revision: None } }
    check! { Error::from, 500, None; ReadError::WithinApply }
    check! { Error::from, 410, None; EventError::Missed { after: "b-17-2".parse().unwrap() } }
    check! { Error::from, 400, None; EventError::Position { text: text() }, WriteError::Invalid { problem: text() } }
}

#[test]
fn errors_of_locks_tasks_and_rate_limits() {
    check! { Error::from, 500, NOT_APPLIED;
        LockError::NoConsensus, LockError::Name { name: text(), bytes_max: 1 }, LockError::NoPermits { name: text() },
        RateError::Invalid { problem: text() },
    }
    check! { Error::from, 503, NOT_APPLIED;
        LockError::TooMany, RateError::TooMany, RateError::TimedOut,
        ShardError::OtherCount { name: text(), count: 1, in_force: 2 }, ShardError::ShuttingDown,
    }
    check! { Error::from, 503, UNKNOWN; Lost }
    check! { Error::from, 500, None;
        TaskError::NoConsensus, TaskError::Name { name: text(), bytes_max: 1 }, TaskError::InUse { name: text() },
        TaskError::Cron { cron: text(), problem: text() }, TaskError::ShuttingDown, ShardError::NoConsensus,
        ShardError::Name { name: text(), bytes_max: 1 }, ShardError::Count { count: 2, count_max: 1 },
        ShardError::InUse { name: text() },
    }
}

#[test]
fn errors_of_messages_and_changes() {
    let unanswered = |reason| MessageError::Unanswered { member: text(), topic: text(), reason };
    check! { unanswered, 503, NOT_APPLIED; Unanswered::NoHandler, Unanswered::Overloaded }
    check! { unanswered, 504, UNKNOWN; Unanswered::Gone, Unanswered::Timeout }
    check! { unanswered, 500, None; Unanswered::Panicked, Unanswered::TooLarge, Unanswered::Dropped }
    check! { Error::from, 503, NOT_APPLIED;
        MessageError::UnknownMember { id: NodeId(1) }, MessageError::Overloaded, MessageError::ShuttingDown,
        TransferError::Unavailable { name: text(), reason: text() },
    }
    check! { Error::from, 504, UNKNOWN; TransferError::Unknown { name: text(), reason: text() } }
    check! { Error::from, 500, None;
        MessageError::Topic { topic: text() }, MessageError::InUse { topic: text() },
        MessageError::TooManyMembers { members: 1 }, MessageError::TooFewFiles { members: 1, files: 1 },
        LeaveError::Needed { reason: text() }, LeaveError::ShuttingDown, TagError::Characters { tag: text() },
        TagError::TooLarge { name: text(), bytes: 1 },
    }
    check! { Error::from, 413, None; MessageError::TooLarge { bytes: 1 } }
    check! { Error::from, 409, None;
        ChangeError { reason: text() }, TransferError::Refused { name: text(), reason: text() },
    }
}

#[test]
fn errors_of_queues() {
    check! { kept, 400, NOT_APPLIED;
        QueueError::Option { option: "name", value: text(), remedy: text() }, QueueError::Payload(text()),
    }
    check! { kept, 413, NOT_APPLIED; QueueError::TooLarge { bytes: 2, bytes_max: 1 } }
    check! { kept, 429, NOT_APPLIED; QueueError::Full { bytes_max: 1 }, QueueError::AllFull, QueueError::TooManyQueues }
    check! { kept, 503, NOT_APPLIED; QueueError::Read(ReadError::Behind) }
    check! { kept, 500, UNKNOWN; QueueError::NoReply }
    check! { kept, 504, UNKNOWN; QueueError::PartlyCleared { cleared: 1, reason: text() } }
    check! { kept, 500, None; QueueError::Replicate(ReplicateError::NoConsensus) }
    check! { Error::from, 400, None; QueueError::Schedule(WriteError::Invalid { problem: text() }) }
}

#[test]
fn errors_of_sql() {
    let of_kind = |kind| {
        let mut error = SqlError::refusal(text());
        error.kind = kind;
        assert_eq!(meaning(kept(sqlite::Error::Sql(error.clone()))), meaning(Error::from(error.clone())));
        error
    };
    check! { of_kind, 400, NOT_APPLIED;
        SqlErrorKind::Invalid, SqlErrorKind::Duplicate, SqlErrorKind::Constraint, SqlErrorKind::NotAllowed,
        SqlErrorKind::Limit, SqlErrorKind::Refusal,
    }
    check! { of_kind, 500, NOT_APPLIED; SqlErrorKind::Panic }
    check! { of_kind, 500, None; SqlErrorKind::Mismatch }
    check! { kept, 503, NOT_APPLIED; sqlite::Error::Read(ReadError::Behind), sqlite::Error::Unavailable(text()) }
    check! { kept, 500, NOT_APPLIED; sqlite::Error::Migration { number: 1, error: SqlError::refusal(text()) } }
    check! { kept, 500, None;
        sqlite::Error::File { path: text().into(), reason: text() }, sqlite::Error::Attach(ReplicateError::NoConsensus),
    }
    let without_reply = kept(sqlite::Error::Submit(SubmitError::Reply(text())));
    assert!(without_reply.to_string().starts_with("the outcome is unknown"));
    assert_eq!(meaning(without_reply), meaning(SubmitError::NodeStopped));
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_of_sqlite_drivers() {
    check! { Error::from, 503, NOT_APPLIED;
        Cause::Busy, Cause::Unavailable, Cause::Interrupted, Cause::TooSlow, Cause::DiskFull,
    }
    check! { Error::from, 413, NOT_APPLIED; Cause::TooLarge }
    check! { Error::from, 500, NOT_APPLIED; Cause::Refused, vfs::Error::Setting(text()), vfs::Error::System(text()) }
    check! { Error::from, 409, NOT_APPLIED; vfs::Error::NotEmpty }
    check! { Error::from, 504, UNKNOWN; Cause::Unknown }
    check! { Error::from, 500, None; vfs::Error::Attach(ReplicateError::NoConsensus) }

    let attach = |node: Cluster| async move { Ok(vfs::attach(&node, "shop").await?) };
    let (nodes, folder) = (testing::TestCluster::start(1, attach).await.unwrap(), tempfile::tempdir().unwrap());
    let connect = |_: &vfs::DatabaseFile| Err::<(), _>("no pool");
    let tenants = vfs::Tenants::attach(nodes.node(0), "t-", connect, |_| async { Ok::<_, Error>(()) }).await.unwrap();
    // In this order: `Error::NotFound`, `Error::Tenant`, `Error::Exists` and `Error::InvalidName`.
    let errors =
        [tenants.open("a").await, tenants.create("a").await, tenants.create("a").await, tenants.create("A").await];
    let statuses = errors.map(|result| Error::from(result.unwrap_err()).into_response().status().as_u16());
    assert_eq!(statuses, [404, 500, 409, 400]);
    let missing = Error::from(nodes[0].import(folder.path().join("missing")).await.unwrap_err());
    assert!(matches!(missing.downcast_ref(), Some(vfs::Error::File { .. })), "{missing}");
    assert_meaning("Error::File", missing, 500, NOT_APPLIED);
}
