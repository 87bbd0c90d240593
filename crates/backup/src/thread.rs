//! Runs the work of this crate on threads of its own, each with its own tokio runtime.
//!
//! Encryption keeps a core busy, and a file operation on a network mount may hang. On the runtime of the user's
//! program, either would delay its requests.

use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use slimcluster::log;
use tokio::sync::oneshot;

use crate::error::{BackupError, Result};

/// The most blocking threads of one runtime. A hung folder holds eight (`CALLS_MAX` in `store/folder.rs`), which leaves
/// one for the export of a backup, and one for that of a base backup.
const BLOCKING_THREADS_MAX: usize = 10;

/// Runs `work` on a new thread, with a runtime of its own.
pub(crate) fn spawn(work: impl AsyncFnOnce() + Send + 'static) -> Result<()> {
    spawn_boxed(Box::new(|| Box::pin(work())))
}

/// The part of [`spawn`] that is not generic, so that it is compiled only once.
fn spawn_boxed(work: Box<dyn FnOnce() -> LocalBoxFuture<'static, ()> + Send>) -> Result<()> {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    // Keep the blocking threads alive. glibc gives each new thread the next of its arenas, and each arena keeps several
    // MiB of freed chunks. With new threads for each backup, the process would grow in steps until it has used all
    // arenas: eight for each core.
    builder.enable_all().thread_name("backup").thread_keep_alive(Duration::from_secs(365 * 86_400));
    // tokio starts another thread whenever none is idle yet, even if one has just finished its call. Without a limit,
    // such threads would add up.
    builder.max_blocking_threads(BLOCKING_THREADS_MAX);
    let run = move || match builder.build() {
        Ok(runtime) => {
            crate::os::block_sigpipe();
            runtime.block_on(work());
            // Dropping the runtime would wait for its blocking threads, which may hang on a network mount.
            runtime.shutdown_background();
        }
        Err(error) => {
            log!(ERROR, "backups cannot run: {error}")
        }
    };
    std::thread::Builder::new().name("backup".to_owned()).spawn(run).map(drop).map_err(BackupError::local)
}

/// Like [`spawn`], and returns the result. Dropping the future ends the work.
pub(crate) async fn run<T: Send + 'static>(work: impl AsyncFnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    let (mut answer, answered) = oneshot::channel();
    spawn(async move || {
        tokio::select! {
            result = work() => drop(answer.send(result)),
            () = answer.closed() => {}
        }
    })?;
    answered.await.map_err(|_| BackupError::local("the thread for backups has ended; the log says why"))?
}

/// Runs `work` on a blocking thread of the current runtime.
pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(BackupError::local)?
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;
    use std::io::{IoSlice, Write as _};
    use std::net::{Shutdown, TcpListener, TcpStream};
    use std::process::Command;
    use std::sync::{Arc, Barrier};

    use futures_util::FutureExt as _;
    use futures_util::future::{join_all, try_join_all};
    use slimcluster_harness::{die_of_sigpipe, ran_in_own_process};

    use super::*;
    use crate::store::{RetryPolicy, TargetAddress};

    #[tokio::test]
    async fn a_write_to_a_closed_socket_raises_no_sigpipe() {
        if ran_in_own_process() {
            return;
        }
        die_of_sigpipe();
        let write = || {
            let server = TcpListener::bind("127.0.0.1:0").unwrap();
            let mut stream = TcpStream::connect(server.local_addr().unwrap()).unwrap();
            stream.shutdown(Shutdown::Write).unwrap();
            Ok(stream.write_vectored(&[IoSlice::new(b"a"), IoSlice::new(b"b")]).is_err())
        };
        assert_eq!(run(async move || Ok([write()?, blocking(write).await?])).await, Ok([true; 2]));
    }

    #[tokio::test]
    async fn many_calls_share_a_few_threads() {
        let slow_call = || {
            std::thread::sleep(Duration::from_millis(200));
            Ok(std::thread::current().id())
        };
        let threads = run(async move || try_join_all((0..30).map(|_| blocking(slow_call))).await);
        let threads: HashSet<_> = threads.await.unwrap().into_iter().collect();
        assert!(threads.len() <= BLOCKING_THREADS_MAX, "{} threads", threads.len());
    }

    #[tokio::test]
    #[cfg_attr(not(target_os = "linux"), ignore = "LEFT OUT: a named pipe of Linux stands for the hung file server")]
    async fn a_hung_folder_leaves_threads_for_both_exports() {
        let folder = tempfile::tempdir().unwrap();
        // Opening this pipe waits for a writer.
        let pipe = folder.path().join("hung");
        assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());
        let store = TargetAddress::Folder(folder.path().to_owned()).open(RetryPolicy::default()).unwrap();
        let exports = run(async move || {
            let mut hung = join_all((0..30).map(|_| store.get("hung")));
            assert!((&mut hung).now_or_never().is_none());
            let both = Arc::new(Barrier::new(2));
            try_join_all([Arc::clone(&both), both].map(|both| blocking(move || Ok(both.wait().is_leader())))).await
        });
        tokio::time::timeout(Duration::from_secs(60), exports).await.unwrap().unwrap();
        std::fs::File::options().read(true).write(true).open(pipe).unwrap();
    }
}
