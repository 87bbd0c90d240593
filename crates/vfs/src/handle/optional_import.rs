//! [`DatabaseFile::import_if_exists`]: imports a SQLite file if any node has it, and otherwise starts empty.
//!
//! Often only one node has the file. If the others went on to their migrations, they would serve an empty database. So
//! a node without the file asks all others, and goes on only when each has answered that it lacks the file, too. A node
//! with the file also writes its name into the key-value store. So the others wait for it even if the cluster replaces
//! it after a failed import.

use std::future::ready;
use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use slimcluster::discovery::BoxFuture;
use slimcluster::{Cluster, Problem, log};
use tokio::time::sleep;

use crate::replica::Replica;
use crate::{Cause, DatabaseFile, Error, Failure, transfer};

/// The `RUST_LOG` filters of users name this target, so it does not follow the path of the module.
const LOG_TARGET: &str = "slimcluster_vfs::optional_import";
const ASK_EVERY: Duration = Duration::from_millis(100);
const ANSWER_WITHIN: Duration = Duration::from_secs(5);
const WAIT_SHOWN_AFTER: Duration = Duration::from_secs(3);

impl DatabaseFile {
    /// Like [`import`](DatabaseFile::import), but the database stays empty if no node has the file. Make the call on
    /// every node, once, before the migrations.
    ///
    /// While the database is empty, the call waits for all other nodes without a limit, and says so in the health.
    ///
    /// # Errors
    /// Like [`import`](DatabaseFile::import). A file that appears after an empty start gives [`Error::NotEmpty`].
    pub async fn import_if_exists(&self, file: impl AsRef<Path>) -> Result<bool, Error> {
        self.import_if_exists_boxed(file.as_ref()).await
    }

    fn import_if_exists_boxed<'a>(&'a self, file: &'a Path) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(async move {
            let replica = &self.replica;
            // A broken link or an unreadable folder does not count as a missing file. The import reports those.
            let lacks_file = file.symlink_metadata().is_err_and(|error| error.kind() == ErrorKind::NotFound);
            if lacks_file {
                // A driver may block the program's runtime while the others still ask.
                let _runtime = replica.background.runtime.enter();
                // Only a node without the file answers. This fails if an earlier call has set that up.
                let _ = replica.cluster().answer(&topic(replica), |_, _| ready(""));
            }
            // A node that already has data needs no majority to know that nothing is left to import.
            tokio::select! {
                caught_up = replica.wait_until_caught_up() => caught_up?,
                () = has_data(replica) => {}
            }
            if !lacks_file {
                return self.announce_and_import(file).await;
            }
            tokio::select! {
                biased;
                () = has_data(replica) => {}
                () = replica.cluster().stopping() => Err(Failure::new(Cause::Unavailable, "the node is stopping"))?,
                () = all_lack_file(replica) => {
                    let node = replica.cluster().node_name();
                    let file = std::path::absolute(file).map_err(transfer::at(file))?;
                    log!(
                        target: LOG_TARGET,
                        WARN,
                        node,
                        "no node has {}, so the database {:?} begins empty",
                        file.display(),
                        self.name()
                    );
                }
            }
            Ok(false)
        })
    }

    /// Imports the file. Meanwhile, a key names this node, so that nodes without the file wait for it.
    async fn announce_and_import(&self, file: &Path) -> Result<bool, Error> {
        // No node waits once the database has data. `import` only finds out whether that data came from an import.
        if self.replica.pages.figures().bytes > 0 {
            return self.import(file).await;
        }
        let cluster = self.replica.cluster();
        let key = topic(&self.replica);
        let announced = cluster.kv().put(&key, cluster.node_name().to_owned()).await;
        announced.map_err(|error| Failure::new(Cause::Unavailable, format!("the import cannot begin: {error}")))?;
        let is_imported = self.import(file).await?;
        // The key has no effect once the database has data.
        let _ = cluster.kv().delete(&key).await;
        Ok(is_imported)
    }
}

/// The topic of the question between the nodes. It is also the key under which an importing node leaves its name.
fn topic(replica: &Replica) -> String {
    format!("slimcluster/import/{}", replica.name())
}

/// Waits until the database is not empty on this node.
async fn has_data(replica: &Replica) {
    while replica.pages.figures().bytes == 0 {
        sleep(ASK_EVERY).await;
    }
}

/// Waits until all nodes have answered that they lack the file. A long wait is a health problem.
async fn all_lack_file(replica: &Replica) {
    let cluster = replica.cluster();
    let began = replica.now();
    let mut shown = None;
    while let Some(node) = first_unconfirmed_node(cluster, &topic(replica)).await {
        // The health problem lasts as long as its value in `shown`. It is replaced when the awaited node changes.
        if replica.now().since(began) > WAIT_SHOWN_AFTER && shown.as_ref().is_none_or(|(last, _)| *last != node) {
            let text = format!("this node waits for {node}, which may have the file for {:?}", replica.name());
            let remedy = "Start that node with this build, with or without the file. Or give this node the file";
            shown = Some((node, cluster.show_problem(Problem::custom("import_waits", text, remedy))));
        }
        sleep(ASK_EVERY).await;
    }
}

/// The name of a node that has not said that it lacks the file.
async fn first_unconfirmed_node(cluster: &Cluster, topic: &str) -> Option<String> {
    let status = cluster.status();
    let importer = match cluster.kv().get(topic).await {
        Ok(entry) if !status.voters.is_empty() => entry.map(|it| String::from_utf8_lossy(&it.value).into_owned()),
        // The key or the list of nodes is not known yet, so no node can be named.
        _ => return Some("a voter".to_owned()),
    };
    let members = cluster.members();
    for name in importer.into_iter().chain(status.voters).chain(status.learners) {
        match members.iter().find(|member| member.name == name && member.is_present()) {
            // Any answer means "I lack the file", because only such a node answers on this topic.
            Some(member) if cluster.request(member, topic, "", ANSWER_WITHIN).await.is_ok() => {}
            _ => return Some(name),
        }
    }
    None
}
