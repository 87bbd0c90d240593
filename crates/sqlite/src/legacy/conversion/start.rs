//! Begins the conversion of a database of release 0.1.2 as soon as no node has an objection, such as a lack of disk
//! space.

use std::fs;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use slimcluster::{BoxError, MessageError, ProblemKind, log};
use slimcluster_pages::MAIN_FILE;
use tokio::time::timeout;

use super::passes;
use crate::engine::{Engine, Support};
use crate::legacy::statements::WAL;
use crate::lock;
use crate::machine::{CONVERT, EngineStage, Write};

/// The room for the log and the journals, beside that for the copy.
const SPARE_BYTES_MAX: u64 = 1 << 30;
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const ANSWER_WITHIN: Duration = Duration::from_secs(5);
/// The question "can you convert now?". An empty answer means yes, and any other is the objection.
const IS_READY: &[u8] = b"ready";

/// Answers the questions of other nodes, and converts the database if it needs that.
pub(crate) fn start_conversion(engine: &Arc<Engine>) -> Result<(), MessageError> {
    // Enter the database's tokio runtime, because `answer` runs its handler on the current one.
    let _runtime = engine.attached.runtime().enter();
    let asked = Arc::clone(engine);
    engine.machine.cluster().answer(&topic(engine), move |_, _| {
        let asked = Arc::clone(&asked);
        async move { objection(&asked).unwrap_or_default() }
    })?;
    engine.spawn(run(Arc::clone(engine)));
    Ok(())
}

/// The name of the topic for the questions between nodes, and of the conversion lock.
pub(super) fn topic(engine: &Engine) -> String {
    format!("slimcluster/convert/{}", engine.machine.name())
}

/// Shows an obstacle to callers and in the status, and logs it unless it is the previous one.
pub(super) fn report_obstacle(engine: &Engine, text: String) {
    if std::mem::replace(&mut *lock(&engine.local.legacy.progress), text.clone()) != text {
        log!(WARN, database = engine.machine.name(), "the conversion to pages waits: {text}");
    }
}

async fn run(engine: Arc<Engine>) {
    let mut stages = engine.local.stage.subscribe();
    let mut last_stage = EngineStage::Closed;
    loop {
        let stage = engine.local.stage();
        if std::mem::replace(&mut last_stage, stage) != stage {
            lock(&engine.local.legacy.progress).clear();
        }
        match stage {
            EngineStage::Closed | EngineStage::Blank => {}
            EngineStage::Statements => {
                if let Err(obstacle) = begin(&engine).await {
                    report_obstacle(&engine, obstacle.to_string());
                }
            }
            EngineStage::Converting => passes::take_turn(&engine).await,
            EngineStage::Pages => return,
        }
        let _ = timeout(POLL_INTERVAL, stages.changed()).await;
    }
}

async fn begin(engine: &Engine) -> Result<(), BoxError> {
    let machine = &engine.machine;
    // A linearizable read, because another node may have begun the conversion.
    machine.latest().await?;
    if engine.local.stage() != EngineStage::Statements {
        return Ok(());
    }
    if let Support::OlderBuilds(nodes) | Support::Unattached(nodes) = engine.support(CONVERT) {
        return Err(format!("start this build on {}", nodes.join(", ")).into());
    }
    let own = machine.cluster().status().machines.into_iter().find(|it| it.name == machine.name());
    // A node without a version has not attached this database.
    for node in own.ok_or("this node is starting")?.nodes.into_iter().filter(|node| node.version.is_some()) {
        match machine.cluster().request(node.id, &topic(engine), IS_READY, ANSWER_WITHIN).await {
            Ok(objection) if objection.is_empty() => {}
            Ok(objection) => return Err(format!("{} {}", node.name, String::from_utf8_lossy(&objection)).into()),
            Err(_) => return Err(format!("{} does not answer: start it, or remove it", node.name).into()),
        }
    }
    machine.submit(Write::Convert).await??;
    log!(INFO, database = machine.name(), "the conversion to pages has begun");
    Ok(())
}

/// Why this node cannot convert now. A conversion cannot be undone, so it must neither fill a disk nor choose between
/// replicas that differ.
fn objection(engine: &Engine) -> Option<String> {
    use ProblemKind::{ReplicasDiffer, SlowStatement, StateOnDisk};
    let problems = engine.machine.cluster().status().problems;
    if let Some(problem) = problems.iter().find(|it| [ReplicasDiffer, SlowStatement, StateOnDisk].contains(&it.kind)) {
        return Some(format!("has a problem: {problem}"));
    }
    let file = engine.local.main_file();
    lack_of_space(file.parent()?.parent()?, &file)
}

/// Why the volume of `file` may be too small for the copies. `machines` has the folders of all databases of this node,
/// because the other old ones may convert at the same time.
fn lack_of_space(machines: &Path, file: &Path) -> Option<String> {
    let measure = || -> io::Result<(u64, u64)> {
        let folders = fs::read_dir(machines)?.flatten().map(|entry| entry.path());
        // Only the statement engine has this WAL file.
        let old = folders.filter(|folder| folder.join(WAL).exists());
        let bytes = old.flat_map(|folder| folder.join(MAIN_FILE).metadata()).map(|file| file.len()).sum();
        Ok((bytes, crate::os::available_bytes(file)?))
    };
    let (bytes, available) = match measure() {
        Ok(sizes) => sizes,
        Err(error) => return Some(format!("cannot measure its free space: {error}")),
    };
    // The copies, plus spare room of twice their size or `SPARE_BYTES_MAX`. Rounding up to 64 MiB keeps the text the
    // same while the files grow a little, so that it is not logged again.
    let needed = (bytes + SPARE_BYTES_MAX.min(2 * bytes)).next_multiple_of(64 << 20);
    (available < needed).then(|| format!("needs {} MiB of free space for the copy", needed >> 20))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_measurement_is_an_objection() {
        let folder = tempfile::tempdir().unwrap();
        let (present, missing) = (folder.path(), &*folder.path().join("missing"));
        assert_eq!(lack_of_space(present, present), None);
        for (machines, file) in [(missing, present), (present, missing)] {
            assert!(lack_of_space(machines, file).unwrap().starts_with("cannot measure"));
        }
    }
}
