//! The actions of `slimcluster databases`. It passes all others to the shell of their database.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use slimcluster::metrics::{Action, ActionAnswer};
use slimcluster::{ExtensionError, Result, log};
use tokio::sync::mpsc;

use super::{Shells, request};
use crate::base::address::Reads;
use crate::base::lock;
use crate::replica::{Node, Replica};
use crate::{Databases, Error};

/// The actions that an API token with the scope `read` may use.
pub(crate) const READ_ONLY: &[&str] = &["read", "list", "export"];

const PIECE_BYTES: usize = 256 << 10;

/// An export keeps an old version of the database, so it ends if its client takes no byte for this time.
const SILENCE_MAX: Duration = Duration::from_secs(30);

pub(crate) async fn act(node: Arc<Node>, action: Action) -> Result<ActionAnswer> {
    // A user has confirmed the change for the creation after the `@`, and not for a later database with that name.
    let row = action.row.clone();
    let confirmed = row.split_once('@').and_then(|(name, creation)| Some((name, Some(creation.parse().ok()?))));
    let (name, creation) = confirmed.unwrap_or((&row, None));
    let logged = |done: &str| {
        log!(INFO, node = node.cluster.node_name(), database = name, "an operator has {done} the database");
        whole(&json!({ done: name }))
    };
    match action.name.as_str() {
        "list" => Ok(whole(&list(&node).await?)),
        "create" => Ok(databases(&node).await?.create(name).await.map(|_| logged("created"))?),
        "remove" => Ok(databases(&node).await?.remove_creation(name, creation).await.map(|()| logged("removed"))?),
        #[cfg(feature = "libsql")]
        scope @ ("token" | "read-token") => {
            Ok(whole(&json!({ "token": databases(&node).await?.sign_token(name, scope == "token").await? })))
        }
        "export" => export(find(&node, name).await?).await,
        _ => {
            let replica = find(&node, name).await?;
            if creation.is_some_and(|creation| creation != replica.creation()) {
                return Err(Error::NotFound { name: name.to_owned() }.into());
            }
            let shells = Arc::clone(lock(&replica.shells).get_or_insert_with(|| Shells::new(Arc::clone(&replica))));
            request::answer(shells, action).await
        }
    }
}

fn whole(line: &Value) -> ActionAnswer {
    ActionAnswer::Whole(format!("{line}\n").into_bytes())
}

/// An operator must not make a node attach the stored databases, because its next start would not.
async fn databases(node: &Node) -> Result<Databases> {
    if node.catalog.get().is_none() {
        let reason =
            "nothing has changed: the program must first call attach_stored, Databases or Tenants on each node";
        return Err(ExtensionError::not_applied(409, reason).into());
    }
    Ok(Databases::attach(&node.cluster).await?)
}

/// The names of the catalog, with every change that any node had acknowledged before the call.
async fn listed(node: &Node) -> Result<Vec<String>> {
    Ok(if node.catalog.get().is_some() { databases(node).await?.list().await? } else { Vec::new() })
}

async fn list(node: &Arc<Node>) -> Result<Value> {
    let mut names = BTreeSet::from_iter(listed(node).await?);
    // This adds each `Database` of `slimcluster-sqlite`.
    names.extend(node.names().iter().map(ToString::to_string));
    let row = |name: &String| {
        let replica = node.find(name)?;
        Some(json!({ "name": name, "bytes": replica.pages.figures().bytes, "creation": replica.creation() }))
    };
    Ok(names.iter().filter_map(row).collect())
}

async fn find(node: &Arc<Node>, name: &str) -> Result<Arc<Replica>> {
    if let Some(replica) = node.find(name) {
        return Ok(replica);
    }
    // Another node may just have created it.
    listed(node).await?;
    Ok(node.find(name).ok_or_else(|| Error::NotFound { name: name.to_owned() })?)
}

async fn export(replica: Arc<Replica>) -> Result<ActionAnswer> {
    replica.prepare_for_shell(false).await?;
    let background = Arc::clone(&replica.background);
    let snapshot =
        background.run_blocking(move || replica.snapshot(Reads::Linearizable)).await?.map_err(Error::from)?;
    let (pieces, answer) = mpsc::channel(1);
    let runtime = background.runtime.clone();
    // After a failure, the answer is shorter than its first line says.
    background.runtime.spawn_blocking(move || {
        let send = |piece| runtime.block_on(pieces.send_timeout(piece, SILENCE_MAX)).ok();
        send(format!("{}\n", json!({ "bytes": snapshot.bytes() })).into_bytes())?;
        (0..snapshot.bytes()).step_by(PIECE_BYTES).try_for_each(|offset| {
            let mut piece = vec![0; PIECE_BYTES];
            let length = snapshot.read(offset, &mut piece).ok()?;
            piece.truncate(length);
            send(piece)
        })
    });
    Ok(ActionAnswer::Streamed(answer))
}
