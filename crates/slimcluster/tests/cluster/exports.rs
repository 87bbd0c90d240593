//! Backups and repairs get their images, although saving a state is slow.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use serde::{Deserialize, Serialize, Serializer};
use slimcluster::prelude::*;
use slimcluster::testing::TestCluster;
use tokio::time::{sleep, timeout};

use crate::archives::notes::Notes;
use crate::common::{LONG, within};

/// Longer than a machine on disk keeps an image that nobody uses.
const SLOW_SECONDS: u64 = 5;

/// Saving this state takes as many seconds as its last command says.
#[derive(Default, Deserialize)]
#[serde(transparent)]
struct Heavy(u64);

impl Serialize for Heavy {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        std::thread::sleep(Duration::from_secs(self.0));
        self.0.serialize(serializer)
    }
}

impl StateMachine for Heavy {
    type Command = u64;
    type Reply = ();

    fn apply(&mut self, _: &ApplyContext, seconds: u64) {
        self.0 = seconds;
    }

    fn frozen(&self) -> Option<Self> {
        Some(Heavy(self.0))
    }
}

async fn export_under_writes(snapshot_seconds: u64, image_seconds: u64) {
    let attach = move |node: Cluster| async move {
        let mut notes = Notes::default();
        notes.export_takes = Duration::from_secs(image_seconds);
        Ok((node.replicate::<Heavy>("heavy").await?, node.replicate_on_disk("notes", notes).await?))
    };
    let nodes = TestCluster::start_with(1, |_, node| node.request_timeout(LONG), attach).await.unwrap();
    let (heavy, notes) = &nodes[0];
    heavy.submit(snapshot_seconds).await.unwrap();
    notes.submit("before the export".to_owned()).await.unwrap();
    let write = async {
        loop {
            notes.submit(String::new()).await.unwrap();
        }
    };
    let export = tokio::select! {
        export = within("an export", nodes.node(0).export()) => export.unwrap(),
        never = write => never,
    };
    let bytes: Vec<u8> = export.into_sections().into_iter().flatten().flat_map(Result::unwrap).collect();
    assert!(String::from_utf8_lossy(&bytes).contains("before the export"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_image_waits_for_a_slow_snapshot() {
    export_under_writes(SLOW_SECONDS, 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_waits_for_a_slow_image() {
    export_under_writes(0, SLOW_SECONDS).await;
}

/// Each export must not get one image, and keep it from the other one, in turns.
#[tokio::test(flavor = "multi_thread")]
async fn two_exports_of_two_machines_both_end() {
    let attach = |node: Cluster| async move {
        let one = node.replicate_on_disk("one", Notes::default()).await?;
        let two = node.replicate_on_disk("two", Notes::default()).await?;
        Ok((node.replicate::<Heavy>("heavy").await?, one, two))
    };
    let nodes = TestCluster::start_with(1, |_, node| node.request_timeout(LONG), attach).await.unwrap();
    let (heavy, one, two) = &nodes[0];
    let write_both = || async move {
        one.submit(String::new()).await.unwrap();
        two.submit(String::new()).await.unwrap();
    };
    write_both().await;
    // An earlier backup still reads its last machine.
    let last_section = nodes.node(0).export().await.unwrap().into_sections().pop();
    sleep(Duration::from_secs(SLOW_SECONDS)).await;
    write_both().await;
    heavy.submit(SLOW_SECONDS).await.unwrap();
    let write = async {
        loop {
            write_both().await;
            sleep(Duration::from_millis(20)).await;
        }
    };
    let first = async { drop(nodes.node(0).export().await.unwrap()) };
    let second = async {
        sleep(Duration::from_secs(2)).await;
        drop(last_section);
        drop(nodes.node(0).export().await.unwrap());
    };
    tokio::select! {
        both = timeout(2 * LONG, async { tokio::join!(first, second) }) => both.expect("both exports end"),
        never = write => never,
    };
}

/// The node asks each of four peers for 2 s. An image must still exist when the node comes back.
#[tokio::test(flavor = "multi_thread")]
async fn one_of_five_nodes_is_repaired_although_images_are_slow() {
    let attach = |node: Cluster| async move {
        let mut notes = Notes::default();
        notes.export_takes = Duration::from_secs(3);
        let is_damaged = Arc::clone(&notes.is_damaged);
        let texts = slimcluster::disk::DiskStateMachine::reader(&notes);
        Ok((node.replicate_on_disk("notes", notes).await?, is_damaged, texts))
    };
    let nodes = TestCluster::start_with(5, |_, node| node.request_timeout(LONG), attach).await.unwrap();
    let (notes, is_damaged, texts) = &nodes[4];
    notes.submit("before the damage".to_owned()).await.unwrap();
    is_damaged.store(true, Ordering::Relaxed);
    nodes[0].0.submit("after the damage".to_owned()).await.unwrap();
    within("the repair", async {
        while texts.read().unwrap().len() < 2 {
            sleep(Duration::from_millis(100)).await;
        }
    })
    .await;
}
