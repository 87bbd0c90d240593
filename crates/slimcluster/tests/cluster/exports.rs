//! `Cluster::export` under constant writes, while one of its steps is slow.

use std::time::Duration;

use serde::{Deserialize, Serialize, Serializer};
use slimcluster::prelude::*;
use slimcluster::testing::TestCluster;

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
