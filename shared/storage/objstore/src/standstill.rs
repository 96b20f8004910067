//! Ends requests whose data do not move. A request may last as long as they do move.

use bytes::Bytes;
use http::Method;
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt;
use object_store::client::{
    HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse, HttpResponseBody, HttpService,
};
use parking_lot::Mutex;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::time::{Instant, Sleep};

/// Default of `http_config.standstill_timeout`.
pub(crate) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);
/// Higher values of `http_config.standstill_timeout` count as this one.
pub(crate) const MAX_TIMEOUT: Duration = Duration::from_secs(86_400);
/// Factor for the timeout while a server joins the parts of an object. Some servers copy the whole object for that.
const JOIN_FACTOR: u32 = 12;
/// Size of the pieces in which a body is passed to the connection, in bytes.
const PIECE: usize = 64 << 10;
/// Number of bytes that may wait in the buffers of a connection: the default limit of Linux.
const MAX_BUFFERED: usize = 4 << 20;
/// Rate at which the buffers of all uploads together are assumed to drain, in bytes per second.
const DRAIN_RATE: u32 = 32 << 10;
/// Maximum time for the buffers of a connection to drain.
const MAX_DRAIN: Duration = Duration::from_secs(600);
/// A download with fewer bytes per second counts as standing still. Hundreds of downloads may share a slow line.
const MIN_RESPONSE_RATE: u64 = 100;

#[derive(Debug, thiserror::Error)]
enum Stalled {
    #[error("timed out: no data moved for {0:.0?}; check the network, or raise http_config.standstill_timeout")]
    Still(Duration),
    #[error("the response is too slow: {0} bytes in {1:?}")]
    TooSlow(u64, Duration),
}

impl From<Stalled> for HttpError {
    fn from(error: Stalled) -> Self {
        Self::new(HttpErrorKind::Timeout, error)
    }
}

/// Watches the requests to one server.
#[derive(Debug, Clone)]
pub(crate) struct Standstill {
    timeout: Duration,
    /// Number of running uploads, which share the line.
    uploads: Arc<AtomicU32>,
}

impl Standstill {
    pub(crate) fn new(timeout: Duration) -> Self {
        Self { timeout, uploads: Arc::default() }
    }

    /// Sends a request. The request and the body of its response fail if they stand still.
    pub(crate) async fn send(&self, client: &reqwest::Client, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let query = request.uri().query().unwrap_or_default();
        // While S3 joins parts, it sends a space now and then.
        let joins = request.method() == Method::POST && query.contains("uploadId=") || query.contains("comp=blocklist");
        let (timeout, min_rate) =
            if joins { (self.timeout * JOIN_FACTOR, 0) } else { (self.timeout, MIN_RESPONSE_RATE) };
        let response = if request.body().content_length() <= PIECE {
            tokio::time::timeout(timeout, client.call(request)).await.map_err(|_| Stalled::Still(timeout))??
        } else {
            let progress = Progress::start(&self.uploads);
            progress.watch(timeout, upload(client, request, Arc::clone(&progress.sent))).await??
        };
        Ok(response.map(|body| HttpResponseBody::new(Download::new(body, timeout, min_rate))))
    }
}

/// The number of bytes that the connection has taken, and the time at which it took the last ones.
type Sent = Arc<Mutex<(usize, Instant)>>;

/// The progress of a running upload.
struct Progress<'a> {
    sent: Sent,
    uploads: &'a AtomicU32,
}

impl<'a> Progress<'a> {
    fn start(uploads: &'a AtomicU32) -> Self {
        uploads.fetch_add(1, Ordering::Relaxed);
        Self { sent: Arc::new(Mutex::new((0, Instant::now()))), uploads }
    }

    /// Waits for `response` while the upload moves. Data in the buffers of the kernel and of proxies move unseen, so they get extra time.
    async fn watch<T>(&self, timeout: Duration, response: impl Future<Output = T>) -> Result<T, Stalled> {
        let mut response = pin!(response);
        let mut sharing = 1;
        loop {
            if let Ok(response) = tokio::time::timeout(timeout / 4, &mut response).await {
                return Ok(response);
            }
            sharing = self.uploads.load(Ordering::Relaxed).max(sharing);
            let (bytes, moved) = *self.sent.lock();
            let drain = Duration::from_secs(bytes.min(MAX_BUFFERED) as u64) / DRAIN_RATE * sharing;
            if moved.elapsed() >= timeout + drain.min(MAX_DRAIN) {
                return Err(Stalled::Still(moved.elapsed()));
            }
        }
    }
}

impl Drop for Progress<'_> {
    fn drop(&mut self) {
        self.uploads.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Sends a request with a large body, and records its progress in `sent`.
async fn upload(client: &reqwest::Client, request: HttpRequest, sent: Sent) -> Result<HttpResponse, HttpError> {
    let request = request
        .map(|body| reqwest::Body::wrap(Upload { left: body.content_length(), body, current: Bytes::new(), sent }));
    let response = client.execute(request.try_into().map_err(upload_error)?).await.map_err(upload_error)?;
    Ok(http::Response::from(response).map(|body| HttpResponseBody::new(body.map_err(upload_error))))
}

fn upload_error(error: reqwest::Error) -> HttpError {
    // `object_store` repeats requests after errors of the kind `Request`. That is safe, because they write the same content again.
    let kind = if error.is_timeout() && !error.is_connect() { HttpErrorKind::Timeout } else { HttpErrorKind::Request };
    HttpError::new(kind, error.without_url())
}

/// A request body in small pieces.
struct Upload {
    body: HttpRequestBody,
    current: Bytes,
    left: usize,
    sent: Sent,
}

impl Body for Upload {
    type Data = Bytes;
    type Error = HttpError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, HttpError>>> {
        while self.current.is_empty() {
            let Some(frame) = ready!(Pin::new(&mut self.body).poll_frame(context)) else { return Poll::Ready(None) };
            self.current = frame?.into_data().unwrap_or_default();
        }
        let len = self.current.len().min(PIECE);
        let piece = self.current.split_to(len);
        self.left -= len;
        let mut sent = self.sent.lock();
        *sent = (sent.0 + len, Instant::now());
        Poll::Ready(Some(Ok(Frame::data(piece))))
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.left as u64)
    }
}

/// A response body that fails if it stands still. The time that the reader takes does not count.
struct Download {
    body: HttpResponseBody,
    timeout: Duration,
    /// In bytes per second.
    min_rate: u64,
    bytes: u64,
    waited: Duration,
    /// Start and end of the current wait for data.
    wait: Option<(Instant, Pin<Box<Sleep>>)>,
}

impl Download {
    fn new(body: HttpResponseBody, timeout: Duration, min_rate: u64) -> Self {
        Self { body, timeout, min_rate, bytes: 0, waited: Duration::ZERO, wait: None }
    }
}

impl Body for Download {
    type Data = Bytes;
    type Error = HttpError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, HttpError>>> {
        let timeout = self.timeout;
        let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(context) else {
            let (_, end) = self.wait.get_or_insert_with(|| (Instant::now(), Box::pin(tokio::time::sleep(timeout))));
            return end.as_mut().poll(context).map(|()| Some(Err(Stalled::Still(timeout).into())));
        };
        if let Some((start, _)) = self.wait.take() {
            self.waited += start.elapsed();
        }
        if let Some(Ok(frame)) = &frame {
            self.bytes += frame.data_ref().map_or(0, |data| data.len() as u64);
            if self.waited > timeout && self.bytes < self.waited.as_secs() * self.min_rate {
                return Poll::Ready(Some(Err(Stalled::TooSlow(self.bytes, self.waited).into())));
            }
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::StreamExt;
    use futures::stream::BoxStream;

    /// Returns `part` bytes after each interval of `wait`.
    struct Ticking {
        sleep: Pin<Box<tokio::time::Sleep>>,
        wait: Duration,
        part: usize,
    }

    impl Body for Ticking {
        type Data = Bytes;
        type Error = HttpError;

        fn poll_frame(
            mut self: Pin<&mut Self>,
            context: &mut Context<'_>,
        ) -> Poll<Option<Result<Frame<Bytes>, HttpError>>> {
            std::task::ready!(self.sleep.as_mut().poll(context));
            self.sleep = Box::pin(tokio::time::sleep(self.wait));
            Poll::Ready(Some(Ok(Frame::data(Bytes::from(vec![0; self.part])))))
        }
    }

    fn every(wait: Duration, part: usize) -> BoxStream<'static, Result<Bytes, HttpError>> {
        let body = HttpResponseBody::new(Ticking { sleep: Box::pin(tokio::time::sleep(wait)), wait, part });
        HttpResponseBody::new(Download::new(body, DEFAULT_TIMEOUT, MIN_RESPONSE_RATE)).bytes_stream()
    }

    #[tokio::test(start_paused = true)]
    async fn slow_responses_fail_and_slow_readers_do_not() {
        let mut trickle = every(Duration::from_secs(3), 1);
        let mut parts = 0;
        let error = loop {
            match trickle.next().await.unwrap() {
                Ok(_) => parts += 1,
                Err(error) => break error,
            }
        };
        assert!(parts < 5 && matches!(error.kind(), HttpErrorKind::Timeout), "{parts}: {error:?}");
        let mut steady = every(Duration::from_secs(1), 32 << 10);
        for _ in 0..20 {
            steady.next().await.unwrap().unwrap();
            tokio::time::sleep(Duration::from_secs(60)).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn downloads_go_on_with_a_small_share_of_a_line_and_end_when_it_stands_still() {
        let mut shared = every(Duration::from_secs(2), 1_400);
        for _ in 0..1_800 {
            shared.next().await.unwrap().unwrap();
        }
        let error = every(Duration::from_secs(11), 1 << 20).next().await.unwrap().unwrap_err();
        assert!(error.to_string().contains("no data moved for 10s"), "{error}");
    }

    /// Uploads 64 MiB through a buffer of 4 MiB. The line has `rate` bytes per second, and stands still after `until` bytes.
    async fn send(uploads: &AtomicU32, rate: u32, until: usize) -> Result<(), Stalled> {
        let progress = Progress::start(uploads);
        let left = 64 << 20;
        let sent = Arc::clone(&progress.sent);
        let mut body = Upload { body: vec![0; left].into(), current: Bytes::new(), left, sent };
        let pass = |bytes: usize| tokio::time::sleep(Duration::from_secs(bytes as u64) / rate);
        let line = async {
            while body.frame().await.is_some() {
                match left - body.left {
                    taken if taken > until => std::future::pending().await,
                    taken if taken > MAX_BUFFERED => pass(PIECE).await,
                    _ => {}
                }
            }
            pass(MAX_BUFFERED).await;
        };
        progress.watch(DEFAULT_TIMEOUT, line).await
    }

    #[tokio::test(start_paused = true)]
    async fn uploads_last_as_long_as_they_move() {
        let uploads = AtomicU32::new(0);
        send(&uploads, 100_000, usize::MAX).await.unwrap();
        futures::future::try_join_all((0..4).map(|_| send(&uploads, 25_000, usize::MAX))).await.unwrap();
        for (until, seconds) in [(0, 15), (30 << 20, 145)] {
            let error = send(&uploads, 100_000, until).await.unwrap_err();
            assert!(matches!(error, Stalled::Still(time) if time.as_secs() < seconds), "{error}");
        }
    }
}
