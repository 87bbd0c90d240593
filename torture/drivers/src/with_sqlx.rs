//! The transactions as a user of sqlx writes them.

use slimcluster_vfs::Cause;
use sqlx::{Connection as _, Result, SqliteConnection, SqlitePool};
use torture_node::{Begin, Step};

use crate::lists::{READ, elements};
use crate::requests::Error;

pub async fn run(pool: &SqlitePool, begin: Begin, mut steps: Vec<Step>) -> Result<Vec<Step>> {
    let mut transaction = match begin {
        Begin::Plain => pool.begin().await?,
        Begin::Immediate => pool.begin_with("BEGIN IMMEDIATE").await?,
        Begin::Single => return take(&mut *pool.acquire().await?, &mut steps[0]).await.map(|()| steps),
    };
    for step in &mut steps {
        let mut nested = transaction.begin().await?;
        if take(&mut nested, step).await.is_ok() {
            nested.commit().await?;
        } else {
            drop(nested);
            take(&mut transaction, step).await?;
        }
    }
    // A transaction that has only read is dropped.
    if steps.iter().any(|step| matches!(step, Step::Append(..))) {
        transaction.commit().await?;
    }
    Ok(steps)
}

async fn take(db: &mut SqliteConnection, step: &mut Step) -> Result<()> {
    match step {
        Step::Append(key, element) => {
            let insert = sqlx::query("INSERT INTO receipts VALUES (?, ?) RETURNING element");
            insert.bind(*element).bind(*key).fetch_one(db).await?;
        }
        Step::Read(key, list) => *list = elements(sqlx::query_scalar(READ).bind(*key).fetch_optional(db).await?),
    }
    Ok(())
}

impl From<sqlx::Error> for Error {
    fn from(error: sqlx::Error) -> Self {
        let cause = error.as_database_error().and_then(|error| Cause::of_code(error.code()?.parse().ok()?));
        match error {
            sqlx::Error::PoolTimedOut => Error::Cluster(Cause::Busy),
            sqlx::Error::Database(error) if error.is_unique_violation() => Error::Duplicate,
            error => cause.map_or_else(|| Error::Other(format!("sqlx: {error:?}")), Error::Cluster),
        }
    }
}
