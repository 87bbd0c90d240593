//! The transactions as a user of diesel writes them.

use std::sync::{Arc, Mutex};

use diesel::connection::{AnsiTransactionManager, TransactionManager as _};
use diesel::prelude::*;
use diesel::result::DatabaseErrorKind::UniqueViolation;
use diesel::result::Error::DatabaseError;
use slimcluster_vfs::Failure;
use torture_node::{Begin, Step};

use crate::lists::elements;
use crate::requests::Error;

diesel::table!(lists (key) { key -> BigInt, elements -> Text });
diesel::table!(receipts (element) { element -> BigInt, list -> BigInt });

/// Connections stay through all faults.
pub struct Pool {
    uri: String,
    idle: Mutex<Vec<SqliteConnection>>,
}

impl Pool {
    pub fn new(uri: String) -> Self {
        Pool { uri, idle: Mutex::default() }
    }

    pub async fn run(self: Arc<Self>, begin: Begin, mut steps: Vec<Step>) -> Result<Vec<Step>, Error> {
        let work = move || {
            let idle = || self.idle.lock().expect("no holder panics");
            let found = idle().pop();
            let mut db = found.map_or_else(|| SqliteConnection::establish(&self.uri).map_err(explained), Ok)?;
            let result = transact(&mut db, begin, &mut steps).map(|()| steps).map_err(|error| match error {
                DatabaseError(UniqueViolation, _) => Error::Duplicate,
                error => explained(error),
            });
            // diesel still counts a transaction whose commit has failed. Its own pools drop such a connection.
            if AnsiTransactionManager::transaction_manager_status_mut(&mut db).transaction_depth() != Ok(None) {
                let ended = AnsiTransactionManager::rollback_transaction(&mut db);
                ended.map_err(|error| Error::Other(format!("diesel cannot roll back: {error:?}")))?;
            }
            idle().push(db);
            result
        };
        tokio::task::spawn_blocking(slimcluster_vfs::in_request(work))
            .await
            .map_err(|_| Error::Cluster(slimcluster_vfs::Cause::Unknown))?
    }
}

fn transact(db: &mut SqliteConnection, begin: Begin, steps: &mut [Step]) -> QueryResult<()> {
    let nested = |db: &mut SqliteConnection| {
        steps.iter_mut().try_for_each(|step| db.transaction(|db| take(db, step)).or_else(|_| take(db, step)))
    };
    match begin {
        Begin::Plain => db.transaction(nested),
        Begin::Immediate => db.immediate_transaction(nested),
        Begin::Single => take(db, &mut steps[0]),
    }
}

fn take(db: &mut SqliteConnection, step: &mut Step) -> QueryResult<()> {
    match step {
        Step::Append(key, element) => {
            let row = (receipts::element.eq(i64::from(*element)), receipts::list.eq(i64::from(*key)));
            diesel::insert_into(receipts::table).values(row).get_result::<(i64, i64)>(db)?;
        }
        Step::Read(key, list) => {
            *list = elements(lists::table.find(i64::from(*key)).select(lists::elements).first(db).optional()?);
        }
    }
    Ok(())
}

fn explained(error: impl std::fmt::Debug) -> Error {
    Failure::take_from_thread()
        .map_or_else(|| Error::Other(format!("diesel: {error:?}")), |it| Error::Cluster(it.cause()))
}
