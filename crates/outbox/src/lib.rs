//! Jobs in a SQL transaction: a job is queued if and only if the transaction commits.
//!
//! ```no_run
//! # use slimcluster_sqlite::{Database, Statement};
//! use slimcluster_outbox::{self as outbox, Outbox};
//!
//! # async fn example(db: Database, queues: slimcluster_queue::Queues) -> slimcluster::Result<()> {
//! Outbox::start(&db, &queues)?.ready().await?;
//! let mails = queues.queue::<String>("mails")?;
//! # async fn add(db: Database, mails: slimcluster_queue::Queue<String>) -> slimcluster_sqlite::Result<()> {
//! let user = Statement::new("INSERT INTO users (name) VALUES (?)", ["anna"])?;
//! db.transaction([user, outbox::statement(&mails, "anna".to_owned())?]).await?;
//! # Ok(())
//! # }
//! # Ok(())
//! # }
//! ```
//!
//! This is the transactional outbox pattern. The transaction adds a row to the table `slimcluster_outbox`, and a
//! *relay*, which is a task on the leader, moves that row to its queue.
//!
//! Where to read on:
//! * [`Outbox`]: starts the relay. [`Outboxes`] does so for the databases of all tenants.
//! * `statement`, `statement_for_each` and `push`: the calls for a `Database`.
//! * [`sqlx_push!`]: the call for sqlx. Other drivers use [`INSERT`] and [`param`].
//! * [`set_schedule_param`]: changes a stored schedule in a transaction. Each API above has such a call.
//! * `docs/use/queues.md` in the repository: queues and the outbox, with the call for each driver.

#![warn(missing_docs)]

// From the top: `outbox` starts a `relay`, or the `dispatcher` of many. `table` has the SQL, and runs it through
// `database` or `driver`.
// `queue/src/intake.rs` makes each push of the relay count exactly once.
#[cfg(feature = "database")]
mod database;
mod dispatcher;
mod driver;
mod outbox;
mod relay;
mod table;

#[cfg(feature = "database")]
pub use database::{
    push, remove_schedule, remove_schedule_statement, set_schedule, set_schedule_statement, statement,
    statement_for_each,
};
pub use driver::{param, remove_schedule_param, set_schedule_param};
pub use outbox::{Outbox, Outboxes};
pub use table::INSERT;
