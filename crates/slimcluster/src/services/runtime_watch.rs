//! Reports the health problem `task_lost` if the application drops a tokio runtime on which the library has started
//! background work. The node has a runtime of its own, so it would otherwise go on without that work, and look healthy.

use crate::{Cluster, ProblemKind};

/// A drop guard that belongs in the background task. Dropping it without [`RuntimeWatch::end`] reports the problem.
pub(crate) struct RuntimeWatch {
    /// `None` after an orderly end.
    cluster: Option<Cluster>,
    work: String,
}

impl RuntimeWatch {
    /// `work` describes the task for operators. This clears the problem of an earlier task with the same description.
    pub fn new(cluster: &Cluster, work: String) -> Self {
        cluster.services().reported.set_for(ProblemKind::TaskLost, &work, None);
        RuntimeWatch { cluster: Some(cluster.unowned()), work }
    }

    pub fn end(mut self) {
        self.cluster = None;
    }
}

impl Drop for RuntimeWatch {
    fn drop(&mut self) {
        // This writes no log line, because the runtime of a program also ends when `main` returns.
        if let Some(cluster) = &self.cluster {
            let text = format!("{} has ended with the tokio runtime that started it", self.work);
            cluster.services().reported.set_for(ProblemKind::TaskLost, &self.work, Some(text));
        }
    }
}
