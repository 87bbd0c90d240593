//! The JSON of etcd's messages, and the frames of HTTP/2 in which the server replaces a header.

use std::fmt::Debug;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use prost::Message;
use tokio::io::{AsyncRead, ReadBuf};

use super::requests::ETCD_SAMPLES;
use crate::authority::AnyAuthority;
use crate::draw::Draw;
use crate::proto::{self, Json};
use crate::seeds::Seed;

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const HEADERS: u8 = 1;

/// These messages have every kind of field.
pub fn json(bytes: &[u8]) {
    let Ok(value) = serde_json::from_slice(bytes) else { return };
    assert_stable::<proto::TxnRequest>(&value);
    assert_stable::<proto::RangeRequest>(&value);
    assert_stable::<proto::WatchRequest>(&value);
    assert_stable::<proto::LeaseGrantRequest>(&value);
    assert_stable::<proto::AuthenticateRequest>(&value);
    assert_stable::<proto::AlarmRequest>(&value);
}

/// The first byte is the size of each read. That size changes nothing, and only frames of headers may shrink.
pub fn framing(bytes: &[u8]) {
    let mut draw = Draw::new(bytes);
    let size = usize::from(draw.u8()) + 1;
    let input = [PREFACE, draw.rest()].concat();
    let output = replaced(&input, size);
    assert_eq!(output, replaced(&input, input.len()));
    let [before, after] = [&input, &output].map(|bytes| frames(&bytes[PREFACE.len()..]));
    assert_eq!(before.len(), after.len());
    for (before, after) in before.into_iter().zip(after) {
        assert!(before == after || before[3] == HEADERS && before[3..9] == after[3..9] && after.len() <= before.len());
    }
}

pub fn seeds() -> Vec<Seed> {
    let bodies = ETCD_SAMPLES.iter().flat_map(|sample| sample.lines()).filter_map(|line| line.splitn(3, ' ').nth(2));
    let frames: [&[u8]; 2] = [
        b"\x03\0\0\x06\x01\x04\0\0\0\x01\x83\x41\x03a:b\0\0\x01\0\x01\0\0\0\x01x",
        b"\xff\0\0\x16\x01\x2c\0\0\0\x01\x01\0\0\0\0\0\0\x0a:authority\x02ab\0",
    ];
    [Seed::numbered("etcd_json", bodies), Seed::numbered("etcd_framing", frames)].concat()
}

fn assert_stable<M: Json + Message + Default + PartialEq + Debug>(value: &serde_json::Value) {
    let Ok(message) = M::read(value, &[]) else { return };
    let mut text = String::new();
    message.write(&[], &mut text);
    assert_eq!(M::read(&text.parse().unwrap(), &[]).unwrap(), message);
    assert_eq!(M::decode(&message.encode_to_vec()[..]).unwrap(), message);
}

fn replaced(input: &[u8], size: usize) -> Vec<u8> {
    let mut reader = AnyAuthority::new(input);
    let mut output = Vec::new();
    let mut space = vec![0; size];
    loop {
        let mut buffer = ReadBuf::new(&mut space);
        let read = Pin::new(&mut reader).poll_read(&mut Context::from_waker(Waker::noop()), &mut buffer);
        assert_eq!(read.map(io::Result::unwrap), Poll::Ready(()));
        if buffer.filled().is_empty() {
            return output;
        }
        output.extend(buffer.filled());
    }
}

/// The whole frames.
fn frames(mut bytes: &[u8]) -> Vec<&[u8]> {
    let next = || {
        let &[a, b, c] = bytes.first_chunk()?;
        bytes.split_off(..9 + u32::from_be_bytes([0, a, b, c]) as usize)
    };
    std::iter::from_fn(next).collect()
}
