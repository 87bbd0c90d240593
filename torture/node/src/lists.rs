//! Transactions on lists through `Database`.

use serde::{Deserialize, Serialize};
use slimcluster::{Cluster, SubmitError};
use slimcluster_sqlite::{Command, Database, Error, SqlError, SqlErrorKind, Transaction};
use torture_node::{Answer, Element, Outcome, Request, Step, is_control};

/// The padding spreads the lists of one transaction over several pages.
pub const CREATE: &str = "CREATE TABLE IF NOT EXISTS lists (key INTEGER PRIMARY KEY, padding BLOB, elements TEXT)";
pub const APPEND: &str = "INSERT INTO lists VALUES (?1, randomblob(1950), ?2)
    ON CONFLICT (key) DO UPDATE SET elements = elements || ' ' || ?2";
pub const READ: &str = "SELECT elements FROM lists WHERE key = ?";

#[derive(Serialize, Deserialize)]
struct Steps(Vec<Step>);

impl Command for Steps {
    const NAME: &'static str = "steps";
    type Reply = Vec<Step>;

    fn apply(mut self, tx: &mut Transaction<'_>) -> Result<Vec<Step>, SqlError> {
        for step in &mut self.0 {
            match step {
                Step::Append(key, element) => drop(tx.execute(APPEND, [*key, *element])?),
                Step::Read(key, list) => *list = elements(tx.query_optional(READ, [*key])?),
            }
        }
        Ok(self.0)
    }
}

pub async fn attach(cluster: &Cluster) -> Result<Database, Error> {
    Database::builder("lists").migration(1, CREATE).command::<Steps>().attach(cluster).await
}

pub async fn transact(db: Database, Request { steps, .. }: Request) -> Answer {
    let db = if is_control() { db.local() } else { db };
    let answer = match steps[..] {
        [Step::Read(key, _)] => db.query_optional(READ, [key]).await.map(|text| vec![Step::Read(key, elements(text))]),
        [Step::Append(key, element)] => db.execute(APPEND, [key, element]).await.map(|_| steps),
        _ => db.submit(Steps(steps)).await,
    };
    answer.map_err(|error| match &error {
        Error::Submit(SubmitError::NotCommitted(_))
        | Error::Read(_)
        | Error::Unavailable(_)
        // A pause lets a call exceed its time.
        | Error::Sql(SqlError { kind: SqlErrorKind::Limit, .. }) => Outcome::NotCommitted(error.to_string()),
        Error::Submit(_) => Outcome::Unknown(error.to_string()),
        _ => Outcome::unexpected(format!("Database: {error}")),
    })
}

pub fn elements(text: Option<String>) -> Vec<Element> {
    text.unwrap_or_default().split_whitespace().map(|word| word.parse().expect("a list has numbers")).collect()
}
