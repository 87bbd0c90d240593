//! A value comes back as it went in, or its first use gives an error with a remedy.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt as _, SeedableRng as _};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::json;
use slimcluster::prelude::*;
use slimcluster::{CodecError, MemoryNetwork, ProblemKind, ReadError, Refused};
use slimcluster_core::log::format::LogFormat;
use slimcluster_core::machine::{CODEC_HUMAN_READABLE, CODEC_JSON, CODEC_MESSAGE_PACK};
use slimcluster_harness::eventually;

use crate::common::{LONG, problem, problems, three};

/// The types that services use. Serde buffers whole subtrees, so an attribute affects them inside this enum, too.
#[derive(Clone, Debug, Serialize, Deserialize)]
enum Leaf {
    Address(IpAddr, SocketAddr),
    ByAddress(BTreeMap<IpAddr, u8>),
    List(Vec<u8>),
    Bytes(Bytes),
    Floats(f32, f64),
    MaybeFloat(Option<f64>),
    Wide(u128, i128),
    Uuid(uuid::Uuid),
    Date(chrono::DateTime<chrono::Utc>, chrono::NaiveDate, Duration),
    Decimal(rust_decimal::Decimal),
    Json(serde_json::Value),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
enum Shape {
    Plain(Leaf),
    Tagged(Tagged),
    Adjacent(Adjacent),
    Untagged(Untagged),
    UntaggedBytes(UntaggedBytes),
    Flattened(Flattened),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
enum Tagged {
    WithLeaf {
        leaf: Leaf,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        note: Option<char>,
    },
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "kind", content = "value")]
enum Adjacent {
    Leaf(Leaf),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(untagged)]
enum Untagged {
    Text(String),
    List(Vec<u8>),
    Leaf(Leaf),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(untagged)]
enum UntaggedBytes {
    Text(String),
    Bytes(Bytes),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Flattened {
    #[serde(flatten)]
    rest: BTreeMap<String, Leaf>,
}

fn draw(rng: &mut Xoshiro256PlusPlus) -> Shape {
    // Half of these bytes are valid text.
    let mask = if rng.random() { 0x7f } else { 0xff };
    let bytes: Vec<u8> = (0..rng.random_range(0..20)).map(|_| rng.random::<u8>() & mask).collect();
    let address = if rng.random() { IpAddr::from(rng.random::<[u8; 4]>()) } else { rng.random::<[u8; 16]>().into() };
    let float = [rng.random(), f64::from_bits(rng.random()), f64::NAN, f64::INFINITY][rng.random_range(0..4)];
    let date = chrono::DateTime::from_timestamp_nanos(rng.random());
    let leaf = match rng.random_range(0..11) {
        0 => Leaf::Address(address, SocketAddr::new(address, rng.random())),
        1 => Leaf::ByAddress([(address, rng.random())].into()),
        2 => Leaf::List(bytes.clone()),
        3 => Leaf::Bytes(bytes.clone().into()),
        4 => Leaf::Floats(rng.random(), float),
        5 => Leaf::MaybeFloat(rng.random::<bool>().then_some(float)),
        6 => Leaf::Wide(rng.random::<u128>() >> rng.random_range(0..128), rng.random()),
        7 => Leaf::Uuid(uuid::Uuid::from_u128(rng.random())),
        8 => Leaf::Date(date, date.date_naive(), Duration::from_nanos(rng.random())),
        9 => Leaf::Decimal(rust_decimal::Decimal::new(rng.random(), rng.random_range(0..20))),
        _ => Leaf::Json(json!({ "list": [bytes, float, null], "big": rng.random::<u64>(), "text": address })),
    };
    match rng.random_range(0..8) {
        0 => Shape::Plain(leaf),
        1 => Shape::Tagged(Tagged::WithLeaf { leaf, note: rng.random::<bool>().then(|| rng.random()) }),
        2 => Shape::Adjacent(Adjacent::Leaf(leaf)),
        3 => Shape::Untagged(Untagged::Leaf(leaf)),
        4 => Shape::Untagged(Untagged::List(bytes)),
        5 => Shape::Untagged(Untagged::Text(address.to_string())),
        6 => Shape::UntaggedBytes(UntaggedBytes::Bytes(bytes.into())),
        _ => Shape::Flattened(Flattened { rest: [("leaf".to_owned(), leaf)].into() }),
    }
}

/// Keeps the last command, and replies with it.
#[derive(Serialize, Deserialize)]
struct Last<T>(Option<T>);

impl<T> Default for Last<T> {
    fn default() -> Self {
        Last(None)
    }
}

impl<T: Clone + Serialize + DeserializeOwned + Send + Sync + 'static> StateMachine for Last<T> {
    type Command = T;
    type Reply = T;

    fn apply(&mut self, _: &ApplyContext, command: T) -> T {
        self.0.insert(command).clone()
    }
}

/// The value after its way as a command, as a reply and as a state.
fn round_trips(codec: u8, value: &Shape) -> [Result<Shape, CodecError>; 3] {
    let encoding = Last::<Shape>::ENCODING;
    let command = (encoding.encode_command)(codec, value).and_then(|bytes| {
        (encoding.check_command)(codec, value, &bytes)?;
        (encoding.decode_command)(LogFormat::default(), codec, &bytes)
    });
    let reply = (encoding.encode_reply)(codec, value).and_then(|bytes| (encoding.decode_reply)(&bytes));
    let mut bytes = Vec::new();
    let state = (encoding.write_state)(codec, &Last(Some(value.clone())), &mut bytes).and_then(|()| {
        let bytes = Bytes::from(bytes);
        (encoding.check_state)(&bytes)?;
        Ok((encoding.read_state)(&bytes)?.0.unwrap())
    });
    [command, reply, state]
}

#[test]
fn a_value_comes_back_or_is_refused_and_the_remedy_takes_all_that_json_takes() {
    let mut rng = Xoshiro256PlusPlus::seed_from_u64(1);
    let mut refused = BTreeMap::<u8, usize>::new();
    for _ in 0..2_000 {
        let value = draw(&mut rng);
        // NaN is not equal to itself, but its text is.
        let text = format!("{value:?}");
        let through_json = serde_json::to_vec(&value).and_then(|json| serde_json::from_slice::<Shape>(&json));
        let survives_json = through_json.is_ok_and(|back| format!("{back:?}") == text);
        for codec in [CODEC_MESSAGE_PACK, CODEC_JSON, CODEC_HUMAN_READABLE] {
            for (role, back) in ["command", "reply", "state"].into_iter().zip(round_trips(codec, &value)) {
                match back {
                    Ok(back) => assert_eq!(format!("{back:?}"), text, "as a {role}, codec {codec}"),
                    Err(error) => {
                        assert!(codec != CODEC_HUMAN_READABLE || !survives_json, "{text} as a {role}: {error}");
                        assert!(
                            codec == CODEC_JSON || !matches!(value, Shape::Plain(_)),
                            "{text} as a {role}: {error}"
                        );
                        *refused.entry(codec).or_default() += 1;
                    }
                }
            }
        }
    }
    assert!(refused[&CODEC_MESSAGE_PACK] > 5 * refused[&CODEC_HUMAN_READABLE], "{refused:?}");
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(untagged)]
enum Any {
    Address(IpAddr),
    Other(serde_json::Value),
}

/// Keeps and returns the variant that its command chooses.
#[derive(Default, Serialize, Deserialize)]
struct Chosen(Option<Any>, Option<IpAddr>);

impl StateMachine for Chosen {
    type Command = u8;
    type Reply = (Any, IpAddr);

    fn apply(&mut self, _: &ApplyContext, choice: u8) -> (Any, IpAddr) {
        let address = [192, 0, 2, 1].into();
        // The text comes back as an address, in JSON too.
        let any =
            [Any::Other(json!([1])), Any::Other(json!("192.0.2.1")), Any::Address(address)][choice as usize].clone();
        *self = Chosen(Some(any.clone()), Some(address));
        (any, address)
    }
}

#[tokio::test]
async fn a_reply_or_a_state_that_a_later_variant_would_take_fails_its_check() {
    let node = Cluster::builder("c").node_name("n1").transport(MemoryNetwork::new().port(1)).require_token(false);
    let cluster = node.consensus(Raft::nodes(1)).storage(Memory).handle_signals(false).start().await.unwrap();
    let chosen = cluster.replicate::<Chosen>("chosen").await.unwrap();
    let ops = cluster.serve_ops("127.0.0.1:0", cluster.admin_router()).await.unwrap();
    for choice in 0..3 {
        let reply = chosen.submit(choice).await;
        assert_eq!(reply.is_err_and(|error| error.to_string().contains("another variant")), choice == 2);
        let saved = crate::http_common::call(ops, "POST", "/admin/snapshot").await.unwrap();
        assert_eq!((saved.status == 200, saved.body.contains("another variant")), (choice < 2, choice == 2));
        // Stored data opens, whatever the check says of it.
        let mut bytes = Vec::new();
        let written = chosen.read(|state| (Chosen::ENCODING.write_state)(CODEC_MESSAGE_PACK, state, &mut bytes));
        written.await.unwrap().unwrap();
        (Chosen::ENCODING.read_state)(&Bytes::from(bytes)).unwrap();
    }
}

#[test]
fn a_command_that_a_later_variant_would_take_is_refused() {
    let encoding = Last::<Any>::ENCODING;
    let is_accepted = |codec, command: &Any| {
        (encoding.check_command)(codec, command, &(encoding.encode_command)(codec, command).unwrap()).is_ok()
    };
    let (address, other) = (Any::Address([192, 0, 2, 1].into()), Any::Other(json!({ "a": [1, 2.5, null] })));
    assert!(!is_accepted(CODEC_MESSAGE_PACK, &address));
    assert!(is_accepted(CODEC_HUMAN_READABLE, &address) && is_accepted(CODEC_MESSAGE_PACK, &other));
}

#[test]
fn changes_on_purpose_stay_legal() {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    #[serde(tag = "kind")]
    enum Lossy {
        All {
            #[serde(skip)]
            cache: u8,
            nested: Option<Option<u8>>,
            bytes: Bytes,
        },
    }
    let (encoding, bytes) = (Last::<Lossy>::ENCODING, Bytes::from("text"));
    let command = Lossy::All { cache: 1, nested: Some(None), bytes: bytes.clone() };
    for codec in [CODEC_MESSAGE_PACK, CODEC_JSON, CODEC_HUMAN_READABLE] {
        let encoded = (encoding.encode_command)(codec, &command).unwrap();
        assert_eq!((encoding.check_command)(codec, &command, &encoded), Ok(()));
        let expected = Lossy::All { cache: 0, nested: None, bytes: bytes.clone() };
        assert_eq!((encoding.decode_command)(LogFormat::default(), codec, &encoded), Ok(expected));
    }
}

/// The command has no attribute, but the reply and the state do. `A` is the type of the stored address.
#[derive(Serialize, Deserialize)]
struct Devices<A, const IS_HUMAN_READABLE: bool>(Vec<Device<A>>);

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "state")]
enum Device<A> {
    Online { address: A, report: String },
}

impl<A, const IS_HUMAN_READABLE: bool> Default for Devices<A, IS_HUMAN_READABLE> {
    fn default() -> Self {
        Devices(Vec::new())
    }
}

impl<A, const IS_HUMAN_READABLE: bool> StateMachine for Devices<A, IS_HUMAN_READABLE>
where
    A: From<IpAddr> + Serialize + DeserializeOwned + Send + Sync + 'static,
{
    type Command = (IpAddr, String);
    type Reply = Device<A>;
    const HUMAN_READABLE: bool = IS_HUMAN_READABLE;

    fn apply(&mut self, _: &ApplyContext, (address, report): Self::Command) -> Device<A> {
        self.0.push(Device::Online { address: address.into(), report });
        Device::Online { address: address.into(), report: String::new() }
    }
}

const ADDRESS: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 1));
const REMEDY: &str = "add `const HUMAN_READABLE: bool = true;` to the state machine";

async fn start<S: StateMachine>(data: &Path) -> Replicated<S> {
    let node = Cluster::builder("devices").node_name("n1").transport(MemoryNetwork::new().port(1));
    let node = node.consensus(Raft::nodes(1).snapshot_after(10_000)).storage(Wal::at(data)).request_timeout(LONG);
    node.handle_signals(false).start().await.unwrap().replicate("devices").await.unwrap()
}

/// Submits commands until a new snapshot counts. Returns how many.
async fn save<S: StateMachine<Command = (IpAddr, String)>>(devices: &Replicated<S>) -> usize {
    let (before, mut count) = (devices.cluster().status().snapshot, 0);
    eventually(LONG, "a snapshot", async || {
        devices.submit((ADDRESS, "x".repeat(5_000))).await.map(drop).unwrap();
        count += 1;
        devices.cluster().status().snapshot != before
    })
    .await;
    count
}

#[tokio::test]
async fn a_state_that_cannot_be_loaded_keeps_its_log_until_the_remedy() {
    let data = tempfile::tempdir().unwrap();
    let devices = start::<Devices<IpAddr, false>>(data.path()).await;
    let reply = devices.submit((ADDRESS, String::new())).await;
    assert!(matches!(&reply, Err(SubmitError::Reply(reason)) if reason.ends_with(REMEDY)), "{reply:?}");
    let early = problem(devices.cluster(), ProblemKind::SnapshotFailed).await;
    assert!(early.starts_with("no snapshot of \"devices\"") && early.ends_with(REMEDY), "{early}");

    for _ in 0..20 {
        assert!(matches!(devices.submit((ADDRESS, "x".repeat(5_000))).await, Err(SubmitError::Reply(_))));
    }
    let has_failed = async || problems(devices.cluster(), ProblemKind::SnapshotFailed).concat().contains("given up");
    eventually(LONG, "a failed snapshot", has_failed).await;
    assert_eq!(devices.cluster().status().snapshot, None);
    devices.cluster().shutdown().await;

    let devices = start::<Devices<IpAddr, true>>(data.path()).await;
    let count = 21 + save(&devices).await;
    devices.cluster().shutdown().await;
    // Every build of this release reads the new encoding, so the program may go back.
    let devices = start::<Devices<IpAddr, false>>(data.path()).await;
    assert_eq!(devices.read(|devices| devices.0.len()).await, Ok(count));
    devices.cluster().shutdown().await;
}

/// Has the bytes of an `IpAddr`, and also reads its compact form within `tag`. The book shows this function.
#[derive(Serialize, Deserialize)]
struct Rescued(#[serde(deserialize_with = "text_or_compact")] IpAddr);

fn text_or_compact<'de, D: Deserializer<'de>>(deserializer: D) -> Result<IpAddr, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged, rename_all_fields = "UPPERCASE")]
    enum Stored {
        Text(IpAddr),
        V4 { v4: [u8; 4] },
        V6 { v6: [u8; 16] },
    }
    Ok(match Stored::deserialize(deserializer)? {
        Stored::Text(address) => address,
        Stored::V4 { v4 } => v4.into(),
        Stored::V6 { v6 } => v6.into(),
    })
}

impl From<IpAddr> for Rescued {
    fn from(address: IpAddr) -> Self {
        Rescued(address)
    }
}

#[tokio::test]
async fn the_owner_of_a_snapshot_that_cannot_be_loaded_gets_it_back() {
    // Release 0.1.5 kept such a snapshot of a plain `IpAddr`, if the state was large.
    let data = tempfile::tempdir().unwrap();
    let old = start::<Devices<Rescued, false>>(data.path()).await;
    let mut count = save(&old).await + save(&old).await;
    old.cluster().shutdown().await;
    let halted = start::<Devices<IpAddr, false>>(data.path()).await;
    assert!(matches!(halted.read(|_| ()).await, Err(ReadError::Failed { .. })));
    halted.cluster().shutdown().await;

    let rescued = start::<Devices<Rescued, true>>(data.path()).await;
    // A snapshot during the replay still has the old encoding.
    count += save(&rescued).await + save(&rescued).await + save(&rescued).await;
    rescued.cluster().shutdown().await;
    let plain = start::<Devices<IpAddr, true>>(data.path()).await;
    let expected = Device::Online { address: ADDRESS, report: "x".repeat(5_000) };
    assert_eq!(plain.read(|devices| devices.0 == vec![expected; count]).await, Ok(true));
    plain.cluster().shutdown().await;
}

#[derive(Default, Serialize, Deserialize)]
struct Readable(Last<Untagged>);

impl StateMachine for Readable {
    type Command = Untagged;
    type Reply = Untagged;
    const HUMAN_READABLE: bool = true;

    fn apply(&mut self, cx: &ApplyContext, command: Untagged) -> Untagged {
        self.0.apply(cx, command)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn bytes_that_would_become_text_are_refused_and_the_remedy_works_at_once() {
    let bytes = Untagged::List(vec![1, 2, 3]);
    let refused = three::<Last<Untagged>>().await[0].submit(bytes.clone()).await;
    let Err(SubmitError::NotCommitted(Refused::Codec(reason))) = &refused else { panic!("{refused:?}") };
    assert!(reason.contains("would be read as text") && reason.ends_with(REMEDY), "{reason}");

    // These commands come before the cluster has formed.
    let setup = move |cluster: Cluster| {
        let bytes = bytes.clone();
        async move { Ok(cluster.replicate::<Readable>("last").await?.submit_within(LONG, bytes).await?) }
    };
    let test = slimcluster::testing::TestCluster::start(3, setup).await.unwrap();
    assert!(test.iter().all(|reply| matches!(reply, Untagged::List(bytes) if bytes == &[1, 2, 3])));
}
