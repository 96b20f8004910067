//! A scrape target for tests.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::{SystemTime, UNIX_EPOCH};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::{CancellationToken, DropGuard};

/// The status and content type of responses in Prometheus' text format.
const TEXT: &str = "200 OK\r\nContent-Type: text/plain; version=0.0.4";
const OPENMETRICS: &str = "200 OK\r\nContent-Type: application/openmetrics-text; version=1.0.0";

/// A scrape target whose samples have explicit timestamps, so that every stored value can be verified:
/// `farview_linear{series="<i>"}` is `(i + 1) × t`, and `farview_total{series="<i>"}` is a counter with the same value,
/// where `t` is the timestamp of the sample in seconds. It stops when dropped.
#[derive(Debug)]
pub struct ScrapeTarget {
    addr: SocketAddr,
    _stop: DropGuard,
}

impl ScrapeTarget {
    /// Starts a target with `series` series of each metric on a free port of 127.0.0.1.
    pub async fn start(series: usize) -> anyhow::Result<Self> {
        Self::serve(TEXT, move || Self::text(series, now_millis())).await
    }

    /// Starts a target that returns the given text.
    pub async fn saying(text: &str) -> anyhow::Result<Self> {
        let text = text.to_owned();
        Self::serve(TEXT, move || text.clone()).await
    }

    /// Starts a target that returns the OpenMetrics text created by `text`, which receives the time of the scrape in milliseconds.
    pub async fn openmetrics(text: impl Fn(i64) -> String + Send + Sync + Clone + 'static) -> anyhow::Result<Self> {
        Self::serve(OPENMETRICS, move || text(now_millis())).await
    }

    /// Starts a target that rejects all requests, so that it is down.
    pub async fn unavailable() -> anyhow::Result<Self> {
        Self::serve("503 Service Unavailable", String::new).await
    }

    /// Returns the address to scrape.
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// Returns the value of series `i` at a time in milliseconds.
    pub fn value(i: usize, millis: i64) -> f64 {
        (i + 1) as f64 * (millis as f64 / 1_000.0)
    }

    fn text(series: usize, millis: i64) -> String {
        let mut text = String::new();
        for (name, kind) in [("farview_linear", "gauge"), ("farview_total", "counter")] {
            text += &format!("# HELP {name} Rises with time.\n# TYPE {name} {kind}\n");
            for i in 0..series {
                text += &format!("{name}{{series=\"{i}\"}} {} {millis}\n", Self::value(i, millis));
            }
        }
        text
    }

    /// `head` is the status with optional headers.
    async fn serve(
        head: &'static str,
        text: impl Fn() -> String + Send + Sync + Clone + 'static,
    ) -> anyhow::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let addr = listener.local_addr()?;
        let stop = CancellationToken::new();
        let stopped = stop.clone();
        tokio::spawn(async move {
            loop {
                tokio::select! {
                    () = stopped.cancelled() => return,
                    accepted = listener.accept() => if let Ok((socket, _)) = accepted {
                        let text = text.clone();
                        tokio::spawn(stopped.clone().run_until_cancelled_owned(answer(socket, head, text)));
                    },
                }
            }
        });
        Ok(Self { addr, _stop: stop.drop_guard() })
    }
}

/// Answers the requests of a connection.
async fn answer(mut socket: TcpStream, head: &str, text: impl Fn() -> String) {
    let mut request = Vec::new();
    loop {
        match socket.read_buf(&mut request).await {
            Ok(0) | Err(_) => return,
            Ok(_) => {}
        }
        while let Some(end) = request.windows(4).position(|four| four == b"\r\n\r\n") {
            request.drain(..end + 4);
            let body = text();
            let head = format!("HTTP/1.1 {head}\r\nContent-Length: {}\r\n\r\n", body.len());
            if socket.write_all(&[head.as_bytes(), body.as_bytes()].concat()).await.is_err() {
                return;
            }
        }
    }
}

fn now_millis() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as i64)
}
