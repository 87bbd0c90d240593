//! Troubles of one call that must not reach the others.

use std::sync::Barrier;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::task::{Context, Waker};

use serde::{Deserialize, Serialize};
use slimcluster_sqlite::{Command, SqlError, Transaction};

use crate::{HANG, builder, cluster_of};

#[tokio::test(flavor = "multi_thread")]
async fn a_write_that_was_dropped_while_it_waited_never_runs() {
    static GATE: Barrier = Barrier::new(2);
    static RUNS: AtomicU64 = AtomicU64::new(0);

    #[derive(Serialize, Deserialize)]
    enum Step {
        Block,
        Count,
    }

    impl Command for Step {
        const NAME: &'static str = "step";
        type Reply = ();

        fn apply(self, _: &mut Transaction<'_>) -> Result<(), SqlError> {
            match self {
                Step::Block => (0..2).for_each(|_| _ = GATE.wait()),
                Step::Count => _ = RUNS.fetch_add(1, SeqCst),
            }
            Ok(())
        }
    }

    let cluster = cluster_of(1, || builder().command::<Step>()).await;
    let [db, other] = [(); 2].map(|()| cluster[0].within(HANG));
    db.migrated().await.unwrap();
    let blocker = tokio::spawn(async move { other.submit(Step::Block).await });
    GATE.wait();
    assert!(Box::pin(db.submit(Step::Count)).as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
    GATE.wait();
    blocker.await.unwrap().unwrap();
    db.submit(Step::Count).await.unwrap();
    assert_eq!(RUNS.load(SeqCst), 1);
}
