//! The headers of calls: the authority, the timeout and the compression.

use bytes::Buf as _;
use http::uri::PathAndQuery;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tonic::codec::CompressionEncoding;
use tonic::{Code, Request};
use tonic_prost::ProstCodec;

use super::servers::*;
use crate::import::client::HTTP2_GREETING;
use crate::proto::*;

/// Asks for the status with this encoded authority, and returns whether a message comes back.
async fn is_answered(socket: &mut TcpStream, id: u32, authority: &[u8]) -> bool {
    let headers = [b"\x83\x86\x04\x20/etcdserverpb.Maintenance/Status", authority, b"\x0f\x10\x10application/grpc"];
    for (kind_and_flags, payload) in [([1, 4], headers.concat()), ([0, 1], vec![0; 5])] {
        let frame = [&(payload.len() as u32).to_be_bytes()[1..], &kind_and_flags, &id.to_be_bytes(), &payload];
        socket.write_all(&frame.concat()).await.unwrap();
    }
    loop {
        let mut head = [0; 9];
        socket.read_exact(&mut head).await.unwrap();
        socket.read_exact(&mut vec![0; (&head[..]).get_uint(3) as usize]).await.unwrap();
        // DATA, RST_STREAM or GOAWAY. A server may still reset the stream before, after its whole answer.
        if let kind @ (0 | 3 | 7) = head[3]
            && [0, id].contains(&(&head[5..]).get_u32())
        {
            return kind == 0;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn any_authority_is_answered_also_from_the_table_of_headers() {
    let (test, etcd) = (nodes(1).await, Etcd::start().await);
    let names: [&[u8]; 5] =
        [b"\x41", b"\x01", b"\x11", b"\x40\x0a:authority", b"\x40\x88\xb8\x3b\x53\x39\xec\x32\x7d\x7f"];
    // The long value makes the client's table overflow. The last one is `////` in Huffman code.
    let long = [&b"\x7f\x81\x0f"[..], &[b'/'; 2_048]].concat();
    let values: [&[u8]; 6] =
        [b"\x0ahttp://a:1", b"\x14#initially=[a:1;b:1]", b"\x09/run/etcd", b"\x08::1:2379", &long, b"\x83\x61\x86\x18"];
    for port in test.iter().chain(etcd.as_ref().map(|(_, port)| port)) {
        let (mut socket, mut ids) = (TcpStream::connect(port.address).await.unwrap(), (1..).step_by(2));
        socket.set_nodelay(true).unwrap();
        socket.write_all(HTTP2_GREETING).await.unwrap();
        for literal in names.iter().flat_map(|name| values.map(|value| [name, value].concat())) {
            for field in [&literal[..], b"\xbe"] {
                assert!(soon(is_answered(&mut socket, ids.next().unwrap(), field)).await, "{}", literal.escape_ascii());
            }
        }
    }
}

/// The calls use the gateway, because a client of gRPC would end them by itself.
#[tokio::test(flavor = "multi_thread")]
async fn a_call_ends_at_its_timeout_and_leaves_the_queue_of_the_lock() {
    let test = nodes(1).await;
    let head = |path, time: &str| http::Request::post(format!("/v3/{path}")).header("grpc-timeout", time.as_bytes());
    let lock = async |time| test[0].exchange(head("lock/lock", time), r#"{"name": "YQ=="}"#).await.0;
    assert_eq!(test[0].exchange(head("kv/put", "0S"), r#"{"key": "YQ=="}"#).await.0, 504);
    assert_eq!(lock("99999999H").await, 200);
    for time in ["1S", "50m", "50000u", "50000000n", "-1M"] {
        assert_eq!(lock(time).await, 504, "{time}");
    }
    for time in ["", "S", "5", "5s", "1.5S", "5ü", "99999999999999999999H"] {
        assert_eq!(lock(time).await, 400, "{time}");
    }
    until(async || test[0].all().await.len() == 1).await;
    assert_eq!(test[0].exchange(head("election/observe", "50m"), r#"{"name": "Yg=="}"#).await.0, 504);
}

#[tokio::test(flavor = "multi_thread")]
async fn gzip_is_read_within_the_limit_and_other_compression_is_refused_as_in_go() {
    let test = nodes(1).await;
    let mut port = test[0].clone();
    port.client.grpc = port.client.grpc.send_compressed(CompressionEncoding::Gzip);
    let mut watch = port.watch_all(WatchCreateRequest::default()).await;
    port.send(PUT, put("a", vec![7; 1 << 20])).await.unwrap();
    assert!(watch.next().await.unwrap().events[0].kv.as_ref().unwrap().value == vec![7; 1 << 20]);
    let large = port.client.call::<Done>(PUT, put("a", vec![7; 3 << 20])).await;
    assert_eq!(large.unwrap_err().code(), Code::ResourceExhausted);

    let (mut grpc, mut request) = (test[0].client.grpc.clone(), Request::new(everything()));
    request.metadata_mut().insert("grpc-encoding", "snappy".parse().unwrap());
    grpc.ready().await.unwrap();
    let status =
        grpc.unary::<_, Done, _>(request, PathAndQuery::from_static(RANGE), ProstCodec::new()).await.unwrap_err();
    assert_eq!(status.code(), Code::Unimplemented);
    assert_eq!(status.message(), r#"grpc: Decompressor is not installed for grpc-encoding "snappy""#);
}
