//! The program that writes the contents of an archive. `compatibility/write-archive` runs it.
//! It continues the data that it finds, and ends like a process that is killed.

mod devices;
mod memos;
mod notes;
mod services;
mod shop;

use std::path::PathBuf;

use slimcluster::internal::{Catalog, ListableMachine};
use slimcluster::{MemoryNetwork, Serialization};

impl ListableMachine for notes::Notes {
    fn close_for_removal(&mut self) {}
}

#[tokio::main]
async fn main() {
    let directory = PathBuf::from(std::env::args().nth(1).expect("a directory"));
    let is_json = std::env::args().nth(2).expect("json or protobuf") == "json";
    let serialization = if is_json { Serialization::Json } else { Serialization::Protobuf };
    let network = MemoryNetwork::new();
    let nodes =
        shop::start((1..=3).map(|number| shop::node(&network, &directory, number, serialization).require_token(false)))
            .await;
    let save = |name: &str, bytes: &[u8]| std::fs::write(directory.join(name), bytes).unwrap();

    let clusters: Vec<_> = nodes.iter().map(|(cluster, _)| cluster.clone()).collect();
    for (number, round) in services::ROUNDS.into_iter().enumerate() {
        for cluster in clusters.iter().filter(|_| number > 0) {
            services::call(cluster, "POST", "/admin/snapshot", String::new()).await;
        }
        shop::trade(&nodes).await;
        services::fill(&clusters[0], &clusters[1..], round).await;
    }
    save("services.json", services::state(&clusters[0]).await.to_string().as_bytes());

    let (cluster, shop) = &nodes[1];
    let guard = cluster.lock("fence").acquire().await.unwrap();
    guard.submit(shop, shop::Command::Deliver { item: "fenced".to_owned(), count: 8 }).await.unwrap();
    guard.release().await.unwrap();

    let mut all = Vec::new();
    for (cluster, _) in &nodes {
        all.push(cluster.replicate_on_disk("notes", notes::Notes::default()).await.unwrap());
    }
    for (notes, text) in all.iter().zip(["one", "två", ""]) {
        notes.submit_within(std::time::Duration::from_secs(30), text.to_owned()).await.unwrap();
    }
    save("notes.json", &serde_json::to_vec(&**all[0].latest().await.unwrap()).unwrap());

    let mut all = Vec::new();
    for (cluster, _) in &nodes {
        all.push(cluster.replicate_on_disk("memos", memos::Memos::default()).await.unwrap());
    }
    for memos in &all {
        let memo = memos::Memo::Add(memos.cluster().node_name().to_owned());
        memos.submit_within(std::time::Duration::from_secs(30), memo).await.unwrap();
    }
    save("memos.json", &serde_json::to_vec(&**all[0].latest().await.unwrap()).unwrap());

    save("secret", nodes[0].0.secret("cookies").await.unwrap().as_bytes());

    let mut all = Vec::new();
    for (cluster, _) in &nodes {
        all.push(cluster.replicate::<devices::Devices>("devices").await.unwrap());
    }
    // The second node saves its state between the commands, and the others have them only in their logs.
    for (number, devices) in (0..).zip(&all) {
        let device = devices::Device::Online { address: [192, 0, 2, number].into(), key: vec![number, 200] };
        devices.submit_within(std::time::Duration::from_secs(30), device).await.unwrap();
        if number == 1 {
            services::call(devices.cluster(), "POST", "/admin/snapshot", String::new()).await;
        }
    }
    save("devices.json", &all[0].read(serde_json::to_vec).await.unwrap().unwrap());

    // The archives of `slimcluster-vfs` have a catalog with databases.
    let attach =
        |(cluster, _): &(_, _)| Catalog::attach::<notes::Notes>(cluster, "no machine has this engine").unwrap();
    nodes.iter().map(attach).collect::<Vec<_>>()[0].bring_into_force().await.unwrap();

    // The backup gets a history again, with the changes of a key that no longer exists.
    let kv = nodes[0].0.kv();
    save("compacted.json", kv.compact().await.unwrap().to_string().as_bytes());
    kv.put("after the compaction", "x").await.unwrap();
    kv.delete("after the compaction").await.unwrap();

    shop::trade(&nodes).await;
    save("shop.json", shop::state(&nodes[0].1).await.to_string().as_bytes());
    save("backup", &services::call(&nodes[0].0, "GET", "/admin/backup", String::new()).await);
    std::process::exit(0);
}
