//! The body of a forwarded request, made replayable for retries.
//!
//! A short body is buffered whole. A longer one is streamed, and its first 64 KiB are recorded. If the target node
//! refuses the request, the next attempt replays the recorded frames, and then continues with the client's stream.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use http::Version;
use http::request::Parts;
use http_body::{Body as _, Frame, SizeHint};
use tokio::time::timeout;

use crate::http::body::{AnswerTimer, CLIENT_TIMEOUT};
use crate::http::{answers, headers};

pub(super) enum Payload {
    Whole(Bytes),
    /// A body that is long, of unknown length, or may have trailers. It is sent while it arrives.
    Stream(Arc<Mutex<ReplayableBody>>),
}

impl Payload {
    /// Buffers or wraps the body. The error is the response for the client.
    pub async fn of(body: Body, head: &Parts) -> Result<Self, Response> {
        if body.is_end_stream() {
            return Ok(Payload::Whole(Bytes::new()));
        }
        // In HTTP/2, a body of known length may have trailers, too. A client that expects `100 Continue` must get that
        // only when the handler reads.
        if head.version == Version::HTTP_2
            || headers::expects_continue(head)
            || body.size_hint().exact().is_none_or(|bytes| bytes > RECORDED_BYTES_MAX as u64)
        {
            let to_replay = VecDeque::new();
            let recorded = Some(Vec::new());
            let replayable = ReplayableBody {
                length: body.size_hint().exact(),
                unread: Some(body),
                to_replay,
                recorded,
                bytes: 0,
                attempt: 0,
                error: None,
            };
            return Ok(Payload::Stream(Arc::new(Mutex::new(replayable))));
        }
        match timeout(CLIENT_TIMEOUT, axum::body::to_bytes(body, RECORDED_BYTES_MAX)).await {
            Ok(Ok(bytes)) => Ok(Payload::Whole(bytes)),
            Ok(Err(error)) => Err(answers::unreadable_body(error)),
            Err(_) => Err(answers::body_timed_out()),
        }
    }

    /// The body for the next attempt. [`Payload::rewind`] must succeed between two attempts.
    pub fn for_attempt(&self, timer: &Arc<AnswerTimer>) -> Body {
        self.reader(Some(Arc::clone(timer)))
    }

    /// The body for a handler on this node. No further attempt follows, so nothing is recorded.
    pub fn for_local_handler(&self) -> Body {
        self.stop_recording();
        self.reader(None)
    }

    /// Prepares a retry: invalidates the reader of the last attempt, and queues its frames for replay. Returns `false`
    /// if they were not all recorded.
    pub fn rewind(&self) -> bool {
        let Payload::Stream(replayable) = self else { return true };
        let replayable = &mut *lock(replayable);
        replayable.attempt += 1;
        let Some(recorded) = &mut replayable.recorded else { return false };
        recorded.drain(..).rev().for_each(|frame| replayable.to_replay.push_front(frame));
        replayable.bytes = 0;
        true
    }

    /// Frees the recorded frames, because no further attempt follows.
    pub fn stop_recording(&self) {
        if let Payload::Stream(replayable) = self {
            lock(replayable).recorded = None;
        }
    }

    /// Whether the whole body has been received from the client.
    pub fn has_arrived(&self) -> bool {
        let Payload::Stream(replayable) = self else { return true };
        let replayable = lock(replayable);
        // Use the declared length if there is one, because a handler need not poll again after the last byte.
        replayable.length.map_or(replayable.unread.is_none(), |length| replayable.bytes == length)
    }

    /// Why the client's body has broken off, if it has.
    pub fn error(&self) -> Option<String> {
        let Payload::Stream(replayable) = self else { return None };
        lock(replayable).error.clone()
    }

    pub fn is_whole(&self) -> bool {
        matches!(self, Payload::Whole(_))
    }

    fn reader(&self, timer: Option<Arc<AnswerTimer>>) -> Body {
        match self {
            Payload::Whole(bytes) => Body::from(bytes.clone()),
            Payload::Stream(replayable) => {
                Body::new(Reader { attempt: lock(replayable).attempt, replayable: Arc::clone(replayable), timer })
            }
        }
    }
}

/// A streamed body that can be replayed. In order, it consists of `recorded`, `to_replay` and `unread`.
pub(super) struct ReplayableBody {
    /// The frames that this attempt has read. `None` if they are too long, or the client's body has broken off.
    recorded: Option<Vec<Frame<Bytes>>>,
    /// The frames that only an earlier attempt has read.
    to_replay: VecDeque<Frame<Bytes>>,
    /// The frames that are still with the client. `None` after the last one.
    unread: Option<Body>,
    /// The length of the whole body, if the client has declared it.
    length: Option<u64>,
    /// The bytes that this attempt has read.
    bytes: u64,
    /// Counts the rewinds. Only the `Reader` with the same number may read.
    attempt: u64,
    /// Why the client's body has broken off.
    error: Option<String>,
}

impl ReplayableBody {
    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let next = match (self.to_replay.pop_front(), &mut self.unread) {
            (Some(frame), _) => Some(Ok(frame)),
            (None, Some(unread)) => ready!(Pin::new(unread).poll_frame(cx)),
            (None, None) => None,
        };
        match &next {
            Some(Ok(frame)) => self.record(frame),
            Some(Err(error)) => (self.recorded, self.error) = (None, Some(error.to_string())),
            None => self.unread = None,
        }
        Poll::Ready(next)
    }

    fn record(&mut self, frame: &Frame<Bytes>) {
        self.bytes += frame.data_ref().map_or(0, Bytes::len) as u64;
        // Beyond these limits, the recording is dropped, and the request can no longer be retried.
        self.recorded
            .take_if(|recorded| self.bytes > RECORDED_BYTES_MAX as u64 || recorded.len() >= RECORDED_FRAMES_MAX);
        if let Some(recorded) = &mut self.recorded {
            // Copy the bytes, because a short frame may keep a long buffer of the connection alive.
            let data = frame.data_ref().map(|data| Frame::data(Bytes::copy_from_slice(data)));
            recorded.extend(data.or_else(|| frame.trailers_ref().cloned().map(Frame::trailers)));
        }
    }
}

/// The body of one attempt. It fails after a rewind, so that it takes no frame from the next attempt.
struct Reader {
    replayable: Arc<Mutex<ReplayableBody>>,
    attempt: u64,
    timer: Option<Arc<AnswerTimer>>,
}

impl http_body::Body for Reader {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let mut replayable = lock(&self.replayable);
        if replayable.attempt != self.attempt {
            return Poll::Ready(Some(Err(axum::Error::new("the request has gone to another node"))));
        }
        let polled = replayable.poll_next(cx);
        if let Some(timer) = &self.timer {
            // A pending poll means that the request waits for its client, for which the timer has another limit.
            timer.record_poll(polled.is_pending());
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        let replayable = lock(&self.replayable);
        replayable.attempt == self.attempt
            && replayable.to_replay.is_empty()
            && replayable.unread.as_ref().is_none_or(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        let replayable = lock(&self.replayable);
        replayable
            .length
            .map_or_else(SizeHint::default, |length| SizeHint::with_exact(length.saturating_sub(replayable.bytes)))
    }
}

fn lock(replayable: &Mutex<ReplayableBody>) -> MutexGuard<'_, ReplayableBody> {
    replayable.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Up to this length, a request body can be sent again. Most commands are far shorter.
const RECORDED_BYTES_MAX: usize = 64 * 1024;
/// Each frame needs about 100 bytes, even an empty one.
const RECORDED_FRAMES_MAX: usize = 512;
