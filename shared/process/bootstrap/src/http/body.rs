//! Request bodies with limits, and response bodies that track how fast clients read them.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody};
use farview_config::ByteSize;
use http_body::{Frame, SizeHint};
use hyper::body::Incoming;
use tokio::time::{Instant, Sleep, sleep_until};

use crate::connections::{InFlight, Usage};

/// A request body that fails if it is not complete before the deadline, or if it is too large.
pub(super) struct BoundedBody {
    body: Incoming,
    deadline: Instant,
    /// Created only when waiting is necessary, because most bodies are available immediately.
    timer: Option<Pin<Box<Sleep>>>,
    max_size: ByteSize,
    left: u64,
}

/// The client did not send the request body in time.
#[derive(Debug, thiserror::Error)]
#[error("the body of the request took longer to arrive than --http.body-timeout allows")]
pub(super) struct SlowBody;

/// The request body is too large.
#[derive(Debug, thiserror::Error)]
#[error("the body of the request is larger than --http.max-body-size={0} allows")]
pub(super) struct LargeBody(pub(super) ByteSize);

impl BoundedBody {
    pub(super) fn new(body: Incoming, deadline: Instant, max_size: ByteSize) -> Self {
        Self { body, deadline, timer: None, max_size, left: max_size.get() }
    }
}

impl HttpBody for BoundedBody {
    type Data = Bytes;
    type Error = axum::BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::BoxError>>> {
        let this = &mut *self;
        if let Poll::Ready(frame) = Pin::new(&mut this.body).poll_frame(cx) {
            if let Some(Ok(frame)) = &frame {
                let len = frame.data_ref().map_or(0, |data| data.len() as u64);
                match this.left.checked_sub(len) {
                    Some(left) => this.left = left,
                    None => return Poll::Ready(Some(Err(LargeBody(this.max_size).into()))),
                }
            }
            return Poll::Ready(frame.map(|f| f.map_err(Into::into)));
        }
        let timer = this.timer.get_or_insert_with(|| Box::pin(sleep_until(this.deadline)));
        ready!(timer.as_mut().poll(cx));
        Poll::Ready(Some(Err(SlowBody.into())))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// The amount of data that a client must read within `--http.write-timeout`, in bytes.
const STRIDE: u64 = 512 << 10;

/// The progress of a client reading a response.
#[derive(Debug, Default)]
pub(super) struct Reading {
    /// The time since which the client has read less than [`STRIDE`], on the clock of [`Usage`]; 0 if the client is waiting for the server.
    since: AtomicU64,
}

impl Reading {
    /// Returns whether the client has exceeded the time limit for reading [`STRIDE`] bytes.
    pub(super) fn is_too_slow(&self, now: u64, limit: Duration) -> bool {
        let since = self.since.load(Ordering::Relaxed);
        since > 0 && u128::from(now.saturating_sub(since)) > limit.as_millis()
    }

    /// Records that a part was passed to the client, which means that it has read the previous ones.
    fn record_part(&self, now: u64, taken: &mut u64, part: u64) {
        if self.since.load(Ordering::Relaxed) == 0 || *taken >= STRIDE {
            self.since.store(now.max(1), Ordering::Relaxed);
            *taken = 0;
        }
        *taken += part;
    }
}

/// Maximum size of the parts into which a response is split, in bytes. Small parts are requested more often, which
/// makes the measurement more precise.
const PART: usize = 64 << 10;

/// A response body that marks its request as in progress and records how fast it is read.
pub(super) struct WatchedBody {
    body: Body,
    /// The rest of a frame that was larger than [`PART`].
    rest: Bytes,
    usage: Arc<Usage>,
    reading: Arc<Reading>,
    /// The number of bytes sent since [`Reading::since`].
    taken: u64,
    _in_flight: InFlight,
}

impl WatchedBody {
    pub(super) fn new(body: Body, usage: Arc<Usage>, reading: Arc<Reading>, in_flight: InFlight) -> Self {
        Self { body, rest: Bytes::new(), usage, reading, taken: 0, _in_flight: in_flight }
    }
}

impl HttpBody for WatchedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let this = &mut *self;
        if this.rest.is_empty() {
            let Poll::Ready(next) = Pin::new(&mut this.body).poll_frame(cx) else {
                this.reading.since.store(0, Ordering::Relaxed);
                return Poll::Pending;
            };
            match next {
                Some(Ok(frame)) => match frame.into_data() {
                    Ok(data) => this.rest = data,
                    Err(trailers) => return Poll::Ready(Some(Ok(trailers))),
                },
                end => return Poll::Ready(end),
            }
        }
        let part = this.rest.split_to(this.rest.len().min(PART));
        // hyper requests the next part when its buffer has space, which means that the client has read previous data.
        this.reading.record_part(this.usage.now(), &mut this.taken, part.len() as u64);
        Poll::Ready(Some(Ok(Frame::data(part))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let hint = self.body.size_hint();
        let rest = self.rest.len() as u64;
        let mut all = SizeHint::new();
        all.set_lower(hint.lower() + rest);
        if let Some(upper) = hint.upper() {
            all.set_upper(upper + rest);
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_clients_that_read_too_slowly_are_detected() {
        let limit = Duration::from_secs(30);
        let part = PART as u64;
        let reading = Reading::default();
        let mut taken = 0;
        assert!(!reading.is_too_slow(9_000_000, limit), "the client is waiting for the server");
        // A part every three seconds. Eight parts are one stride, which takes less than the limit.
        for n in 0..1_000 {
            assert!(!reading.is_too_slow(n * 3_000, limit), "{n}");
            reading.record_part(n * 3_000, &mut taken, part);
        }
        assert!(reading.is_too_slow(3_031_000, limit), "the client has stopped reading");
        // A part every ten seconds, which is too slow.
        let reading = Reading::default();
        let mut taken = 0;
        (0..4).for_each(|n| reading.record_part(n * 10_000, &mut taken, part));
        assert!(reading.is_too_slow(31_000, limit));
    }
}
