//! Accepts connections for tonic and closes them on shutdown, or when they are idle and the connection limit is reached.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use farview_config::tls::Reloading;
use farview_host::Stream;
use rustls::ServerConfig;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite, BufReader, ReadBuf};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::transport::server::Connected;

use crate::connections::{Connections, Slot, Usage};
use crate::flags::GrpcFlags;
use crate::listener::{HANDSHAKE_TIMEOUT, Listener, handshake};

/// Accepts connections until `stop` is cancelled.
pub(super) fn accept(
    listener: Listener,
    flags: &GrpcFlags,
    tls: Option<Arc<Reloading<ServerConfig>>>,
    stop: CancellationToken,
    cut: CancellationToken,
) -> ReceiverStream<io::Result<Connection>> {
    let open = Connections::new(flags.max_connections);
    let is_optional = flags.tls_rollout.is_some();
    if is_optional && tls.is_some() {
        tracing::warn!("the gRPC port accepts connections without TLS until --farview.tls-rollout is removed");
    }
    let (ready, incoming) = mpsc::channel(16);
    tokio::spawn(async move {
        loop {
            let accepted = async {
                let accepted = listener.accept().await;
                (open.reserve().await, accepted)
            };
            let (slot, (stream, peer)) = tokio::select! {
                () = stop.cancelled() => return,
                accepted = accepted => accepted,
            };
            let ready = ready.clone();
            let tls = tls.clone();
            let cut = cut.clone();
            // Handshakes run in separate tasks, so that a slow client does not delay others.
            tokio::spawn(async move {
                let usage = Arc::clone(&slot.usage);
                let end = Box::pin(async move {
                    tokio::select! {
                        () = cut.cancelled() => {}
                        () = usage.must_close() => {
                            tracing::debug!(%peer, "connection limit reached, closing an idle gRPC connection");
                        }
                    }
                });
                let io: Pin<Box<dyn Io>> = match tls {
                    None => Box::pin(stream),
                    Some(tls) => match secure(&tls, stream, is_optional).await {
                        Ok(stream) => stream,
                        Err(error) => {
                            tracing::debug!(error = %error, %peer, "TLS handshake failed");
                            return;
                        }
                    },
                };
                // Sending fails if the server has stopped. The connection is then dropped.
                let _ = ready.send(Ok(Connection { io, end, slot })).await;
            });
        }
    });
    ReceiverStream::new(incoming)
}

/// Performs a TLS handshake. If TLS is optional, the first byte shows whether the client wants one.
async fn secure(tls: &Reloading<ServerConfig>, stream: Stream, is_optional: bool) -> io::Result<Pin<Box<dyn Io>>> {
    const HANDSHAKE_RECORD: u8 = 22;
    // Larger reads bypass the buffer.
    let mut stream = BufReader::with_capacity(1, stream);
    if is_optional && tokio::time::timeout(HANDSHAKE_TIMEOUT, stream.fill_buf()).await?? != [HANDSHAKE_RECORD] {
        return Ok(Box::pin(stream));
    }
    Ok(Box::pin(handshake(tls, stream).await?))
}

trait Io: AsyncRead + AsyncWrite + Send {}
impl<T: AsyncRead + AsyncWrite + Send> Io for T {}

/// A connection. Reads fail when `end` completes, which closes the connection and ends all its calls.
pub(super) struct Connection {
    io: Pin<Box<dyn Io>>,
    end: Pin<Box<dyn Future<Output = ()> + Send>>,
    slot: Slot,
}

/// Information about the connection of a call.
#[derive(Debug, Clone)]
pub(super) struct Caller {
    pub(super) usage: Arc<Usage>,
    /// The connection limit, if this connection exceeds it. In this case, only health checks are answered.
    pub(super) max_connections: Option<usize>,
}

impl Connected for Connection {
    type ConnectInfo = Caller;

    fn connect_info(&self) -> Caller {
        Caller {
            usage: Arc::clone(&self.slot.usage),
            max_connections: self.slot.is_spare.then(|| self.slot.max_connections()),
        }
    }
}

impl AsyncRead for Connection {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.end.as_mut().poll(cx).is_ready() {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        self.io.as_mut().poll_read(cx, buf)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        self.io.as_mut().poll_write(cx, data)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.io.as_mut().poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.io.as_mut().poll_shutdown(cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.io.as_mut().poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }
}
