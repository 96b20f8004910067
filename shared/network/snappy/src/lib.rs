//! Snappy compression for gRPC messages. This is the encoding `snappy` in `grpc-encoding`, which Thanos uses with
//! `--grpc-compression=snappy` and tonic does not support. Messages have Snappy's framing format
//! (<https://github.com/google/snappy/blob/main/framing_format.txt>).
//!
//! Messages are compressed and decompressed below tonic, which only sees uncompressed ones. Servers add [`SnappyLayer`], and clients wrap
//! their bodies in [`Recoded`].

use bytes::{Buf, BufMut, Bytes, BytesMut};
use http::{HeaderMap, HeaderValue, Request, Response};
use http_body::Frame;
use std::future::Future;
use std::io::{Read, Write};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tonic::Status;
use tonic::body::Body;
use tower::{Layer, Service};

const ENCODING_HEADER: &str = "grpc-encoding";
const ENCODING: HeaderValue = HeaderValue::from_static("snappy");

/// Length of the prefix of each message, in bytes: a compression flag and the length of the message.
const PREFIX: usize = 5;

/// Maximum size of a decompressed request, in bytes. Requests contain matchers and queries.
const MAX_REQUEST: usize = 16 << 20;

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// The operation on each message.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Direction {
    Compress,
    Decompress,
}

/// A body that compresses or decompresses its messages.
#[derive(Debug)]
pub struct Recoded<B> {
    body: B,
    direction: Direction,
    /// Maximum size of a message in bytes, compressed or not.
    limit: usize,
    buffer: BytesMut,
}

impl<B> Recoded<B> {
    /// Compresses the messages of `body`.
    pub fn compressing(body: B) -> Self {
        Self { body, direction: Direction::Compress, limit: u32::MAX as usize, buffer: BytesMut::new() }
    }

    /// Decompresses the messages of `body`, of at most `limit` bytes each.
    pub fn decompressing(body: B, limit: usize) -> Self {
        Self { body, direction: Direction::Decompress, limit, buffer: BytesMut::new() }
    }

    /// Returns the next message if the buffer contains all of it.
    fn message(&mut self) -> Result<Option<Bytes>, Status> {
        let Some((flag, length)) = self.buffer.first().zip(self.buffer.get(1..PREFIX)) else { return Ok(None) };
        let length = length.iter().fold(0, |length, byte| length << 8 | usize::from(*byte));
        if length > self.limit {
            return Err(too_large(self.limit));
        }
        let is_compressed = *flag == 1;
        if self.buffer.len() < PREFIX + length {
            self.buffer.reserve(PREFIX + length - self.buffer.len());
            return Ok(None);
        }
        let message = self.buffer.split_to(PREFIX + length).freeze();
        match self.direction {
            Direction::Compress if !is_compressed => compressed(&message[PREFIX..]).map(Some),
            Direction::Decompress if is_compressed => decompressed(&message[PREFIX..], self.limit).map(Some),
            _ => Ok(Some(message)),
        }
    }
}

impl<B> http_body::Body for Recoded<B>
where
    B: http_body::Body<Data = Bytes> + Unpin,
    B::Error: Into<BoxError>,
{
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let this = &mut *self;
        loop {
            if let Some(message) = this.message()? {
                return Poll::Ready(Some(Ok(Frame::data(message))));
            }
            let frame = ready!(Pin::new(&mut this.body).poll_frame(cx)).transpose().map_err(Into::into)?;
            match frame.map(Frame::into_data) {
                Some(Ok(data)) => this.buffer.extend_from_slice(&data),
                Some(Err(trailers)) => return Poll::Ready(Some(Ok(trailers))),
                None if this.buffer.is_empty() => return Poll::Ready(None),
                None => {
                    this.buffer.clear();
                    return Poll::Ready(Some(Err(Status::internal("the stream ends within a message").into())));
                }
            }
        }
    }
}

fn too_large(limit: usize) -> Status {
    Status::out_of_range(format!("decoded message length too large: the limit is {limit} bytes"))
}

fn prefixed(flag: u8, room: usize) -> BytesMut {
    let mut out = BytesMut::with_capacity(PREFIX + room);
    out.put_u8(flag);
    out.put_u32(0);
    out
}

/// Writes the length of a message to its prefix.
fn finished(mut message: BytesMut) -> Result<Bytes, Status> {
    let length = u32::try_from(message.len() - PREFIX).map_err(|_| too_large(u32::MAX as usize))?;
    message[1..PREFIX].copy_from_slice(&length.to_be_bytes());
    Ok(message.freeze())
}

fn compressed(message: &[u8]) -> Result<Bytes, Status> {
    let mut encoder = snap::write::FrameEncoder::new(prefixed(1, message.len() / 2).writer());
    encoder.write_all(message).map_err(|error| Status::internal(format!("Snappy: {error}")))?;
    let out = encoder.into_inner().map_err(|error| Status::internal(format!("Snappy: {error}")))?;
    finished(out.into_inner())
}

fn decompressed(message: &[u8], limit: usize) -> Result<Bytes, Status> {
    let mut out = prefixed(0, (message.len() * 3).min(limit)).writer();
    let mut decoder = snap::read::FrameDecoder::new(message.reader()).take(limit as u64 + 1);
    let length = std::io::copy(&mut decoder, &mut out).map_err(|error| Status::internal(format!("Snappy: {error}")))?;
    if length > limit as u64 {
        return Err(too_large(limit));
    }
    finished(out.into_inner())
}

/// Compresses a complete request body and sets the header for its encoding.
///
/// # Errors
/// [`Status`] if `messages` does not contain gRPC messages.
pub fn compress_request(headers: &mut HeaderMap, messages: &Bytes) -> Result<Bytes, Status> {
    let mut recoded = Recoded::compressing(());
    recoded.buffer.extend_from_slice(messages);
    let mut out = BytesMut::new();
    while let Some(message) = recoded.message()? {
        out.extend_from_slice(&message);
    }
    headers.insert(ENCODING_HEADER, ENCODING);
    Ok(out.freeze())
}

/// Returns whether messages with these headers are compressed with Snappy, and removes the header.
pub fn take_encoding(headers: &mut HeaderMap) -> bool {
    let is_snappy = headers.get(ENCODING_HEADER) == Some(&ENCODING);
    if is_snappy {
        headers.remove(ENCODING_HEADER);
    }
    is_snappy
}

/// Lets a server accept requests that are compressed with Snappy. Their responses are compressed as well.
#[derive(Debug, Clone, Copy, Default)]
pub struct SnappyLayer;

impl<S> Layer<S> for SnappyLayer {
    type Service = SnappyService<S>;

    fn layer(&self, inner: S) -> SnappyService<S> {
        SnappyService { inner }
    }
}

/// The service that [`SnappyLayer`] creates.
#[derive(Debug, Clone)]
pub struct SnappyService<S> {
    inner: S,
}

impl<S, R> Service<Request<Body>> for SnappyService<S>
where
    S: Service<Request<Body>, Response = Response<R>>,
    S::Future: Send + 'static,
    R: http_body::Body<Data = Bytes> + Send + Unpin + 'static,
    R::Error: Into<BoxError>,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, S::Error>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let is_snappy = take_encoding(request.headers_mut());
        if is_snappy {
            request = request.map(|body| Body::new(Recoded::decompressing(body, MAX_REQUEST)));
        }
        let answer = self.inner.call(request);
        Box::pin(async move {
            let mut response = answer.await?;
            // An error without messages has its status in the headers.
            if !is_snappy || response.headers().contains_key("grpc-status") {
                return Ok(response.map(Body::new));
            }
            response.headers_mut().insert(ENCODING_HEADER, ENCODING);
            Ok(response.map(|body| Body::new(Recoded::compressing(body))))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http_body_util::{BodyExt, StreamBody};

    fn message(flag: u8, content: &[u8]) -> Vec<u8> {
        [&[flag][..], &(content.len() as u32).to_be_bytes(), content].concat()
    }

    /// Returns a body that arrives in pieces of `size` bytes.
    fn pieces(bytes: &[u8], size: usize) -> impl http_body::Body<Data = Bytes, Error = BoxError> + Unpin + use<> {
        let frames: Vec<_> = bytes.chunks(size).map(|part| Ok(Frame::data(Bytes::copy_from_slice(part)))).collect();
        StreamBody::new(futures::stream::iter(frames))
    }

    async fn all(body: Recoded<impl http_body::Body<Data = Bytes, Error = BoxError> + Unpin>) -> Result<Bytes, String> {
        body.collect().await.map(|all| all.to_bytes()).map_err(|error| error.to_string())
    }

    #[tokio::test]
    async fn messages_are_unchanged_after_compression_and_decompression() {
        let long = b"labels and chunks ".repeat(10_000);
        let plain = [message(0, b""), message(0, b"short"), message(0, &long)].concat();
        for size in [1, 7, 100_000, 1_000_000] {
            let sent = all(Recoded::compressing(pieces(&plain, size))).await.unwrap();
            assert!(sent.len() < plain.len() / 10, "{} bytes became {}", plain.len(), sent.len());
            assert_eq!(all(Recoded::decompressing(pieces(&sent, size), long.len())).await.unwrap(), plain);
        }
        let mut headers = HeaderMap::new();
        let sent = compress_request(&mut headers, &Bytes::from(plain.clone())).unwrap();
        assert!(take_encoding(&mut headers) && headers.is_empty());
        assert_eq!(all(Recoded::decompressing(pieces(&sent, 9), long.len())).await.unwrap(), plain);
    }

    #[tokio::test]
    async fn a_message_of_the_framing_format_is_read() {
        // The stream identifier and an uncompressed chunk: checksum and `Wikipedia`.
        let framed = b"\xff\x06\x00\x00sNaPpY\x01\x0d\x00\x00";
        let sum = {
            let whole = compressed(b"Wikipedia").unwrap();
            whole[PREFIX + 14..PREFIX + 18].to_vec()
        };
        let framed = [&framed[..], &sum, b"Wikipedia"].concat();
        let read = all(Recoded::decompressing(pieces(&message(1, &framed), 4), 100)).await.unwrap();
        assert_eq!(read, message(0, b"Wikipedia"));
    }

    #[tokio::test]
    async fn large_and_invalid_messages_are_rejected() {
        let sent = compressed(&[7; 1_000]).unwrap();
        for (body, limit, why) in [
            (sent.to_vec(), 999, "too large"),
            (message(1, b"no Snappy at all"), 999, "Snappy"),
            (sent[..20].to_vec(), 1_000, "ends within"),
            (vec![1, 0xff, 0xff, 0xff, 0xff], 1_000, "too large"),
        ] {
            let error = all(Recoded::decompressing(pieces(&body, 8), limit)).await.unwrap_err();
            assert!(error.contains(why), "{why}: {error}");
        }
    }
}
