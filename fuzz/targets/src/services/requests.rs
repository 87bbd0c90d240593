//! Each line of an input is one request: two words, and then the body. No request may cause an internal error.

use super::server::{send, with_server};
use crate::seeds::Seed;

const REQUESTS_MAX: usize = 6;

/// The words are the method, and the path below a new queue.
const QUEUE_SAMPLES: &[&str] = &[
    r#"POST /jobs?key=a&ordered=true&concurrency=2&rate=5&rate_per_ms=1000&priority=high&attempts=3 {}
POST /claim {"owner":"w","ttl_ms":1000,"wait_ms":0,"max":10,"trials":true}
POST /jobs/1/extend {"token":1,"ttl_ms":2000}
POST /jobs/1/fail {"token":1,"error":"no","retry_after_ms":10,"give_up":true}
GET /dead?after=0&limit=5&key=a
POST /jobs/1/retry"#,
    r#"POST /jobs?unique_name=u&idempotency_key=i&idempotency_ms=50 x
POST /claim {"owner":"w","ttl_ms":1000}
POST /jobs/1/snooze {"token":1,"delay_ms":5}
POST /finish {"jobs":[{"id":1,"token":1}]}
POST /jobs/1/finish {"token":1}"#,
    "POST /jobs?delay_ms=99 x\nPOST /jobs?at_ms=1900000000000 y\nGET /jobs?state=delayed\nPOST /clear?key=&state=delayed",
    "POST /jobs x\nGET /jobs/1\nPOST /jobs/1/release\nPOST /jobs/1/cancel\nDELETE /jobs/1",
    "POST /pause\nGET ?\nPOST /resume\nDELETE ?",
];

/// The words are the path and the timeout.
pub const ETCD_SAMPLES: &[&str] = &[
    r#"v3/lease/grant 1S {"TTL":"5","ID":7}
v3/kv/put 1S {"key":"YQ==","value":"Yg","lease":"7","prev_kv":true,"ignoreValue":false}
v3/lease/timetolive 1H {"ID":7,"keys":true}
v3/lease/keepalive 5m {"ID":7}{"ID":8}
v3/lease/revoke 1S {"ID":7}"#,
    r#"v3/kv/range 1S {"key":"AA==","range_end":"AA==","limit":2,"revision":1,"sort_order":"DESCEND","sort_target":2}
v3/kv/deleterange 1S {"key":"YQ==","range_end":"eg==","prev_kv":true}
v3/kv/compaction 1S {"revision":2,"physical":true}"#,
    r#"v3/kv/txn 1S {"compare":[{"key":"YQ==","target":"MOD","result":"LESS","mod_revision":"9"}],"success":[{"request_txn":{}}]}
v3/kv/txn 1S {"success":[{"request_put":{"key":"YQ=="}},{"request_range":{"key":"YQ==","min_mod_revision":1}}]}"#,
    r#"v3/watch 2m {"create_request":{"key":"YQ==","start_revision":1,"filters":["NOPUT"],"watch_id":3}}{"progress_request":{}}"#,
    r#"v3/lock/lock 5m {"name":"bA==","lease":7}
v3/election/campaign 5m {"name":"ZQ==","lease":7,"value":"dg=="}
v3/election/proclaim 1S {"leader":{"name":"ZQ==","key":"ZS83","rev":3,"lease":7},"value":"dw=="}"#,
    r#"v3/maintenance/alarm 1S {"action":"GET","memberID":"1","alarm":"NOSPACE"}
v3/auth/authenticate 1S {"name":"r\u00f6\"t","password":"p"}"#,
    "etcdserverpb.Lease/LeaseGrant 1S \0\0\0\0\x04\x08\x05\x10\x07",
    "etcdserverpb.KV/Txn 1S \0\0\0\0\x04\x12\x02\x22\0",
    "slimcluster.Etcd/Import 1S \0\0\0\0\x02\x08\x01",
];

pub fn queue(bytes: &[u8]) {
    with_server(|server| {
        let queue = format!(" /v1/queues/q{}", server.inputs);
        for [method, path, body] in requests(bytes) {
            assert_no_internal_error(&send(
                server.queues,
                &[method, queue.as_bytes(), path, b" HTTP/1.1"].concat(),
                body,
            ));
        }
    });
}

/// The server chooses between JSON and gRPC by the path, and reads both from HTTP/1.1.
pub fn etcd(bytes: &[u8]) {
    const HEADERS: &[u8] = b" HTTP/1.1\r\ncontent-type: application/grpc\r\ngrpc-encoding: gzip\r\ngrpc-timeout: ";
    with_server(|server| {
        for [path, timeout, body] in requests(bytes) {
            let answer = send(server.etcd, &[b"POST /", path, HEADERS, timeout].concat(), body);
            // etcd itself answers ordinary errors of locks and elections with code 2 and status 500.
            if !String::from_utf8_lossy(&answer).contains(r#""code":2"#) {
                assert_no_internal_error(&answer);
            }
        }
    });
}

/// Each sample also comes with each of its numbers at a limit.
pub fn seeds() -> Vec<Seed> {
    let variants = |sample: &&str| {
        let parts: Vec<&[u8]> = sample.as_bytes().chunk_by(|a, b| a.is_ascii_digit() == b.is_ascii_digit()).collect();
        let mut variants = vec![parts.concat()];
        for at in (0..parts.len()).filter(|&at| parts[at][0].is_ascii_digit()) {
            for limit in [0, u32::MAX.into(), i64::MIN.into(), i64::MAX.into(), i128::from(u64::MAX)] {
                variants
                    .push([parts[..at].concat(), limit.to_string().into_bytes(), parts[at + 1..].concat()].concat());
            }
        }
        variants
    };
    let samples = [("queue_routes", QUEUE_SAMPLES), ("etcd_calls", ETCD_SAMPLES)];
    samples.map(|(target, samples)| Seed::numbered(target, samples.iter().flat_map(variants))).concat()
}

fn requests(bytes: &[u8]) -> impl Iterator<Item = [&[u8]; 3]> {
    bytes.splitn(REQUESTS_MAX, |&byte| byte == b'\n').map(|line| {
        let mut parts = line.splitn(3, |&byte| byte == b' ');
        [(); 3].map(|()| parts.next().unwrap_or_default())
    })
}

fn assert_no_internal_error(answer: &[u8]) {
    assert!(!answer.starts_with(b"HTTP/1.1 500"), "{}", answer.escape_ascii());
}
