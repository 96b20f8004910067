//! Settings for connections and health checks of endpoints.

use std::time::Duration;

/// Settings for a connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChannelConfig {
    /// Timeout for TCP connect and TLS handshake together. Default 20 s, as in gRPC's connection backoff protocol.
    pub connect_timeout: Duration,
    /// Time by which an attempt may take longer than is usual for its endpoint. The attempt then continues, but nothing waits for it any more.
    /// Default 1 s.
    pub slow_connect: Duration,
    /// HTTP/2 receive window of one stream, in bytes. Default 4 MiB.
    pub stream_window: u32,
    /// HTTP/2 receive window of the connection, in bytes. Default 8 MiB.
    pub connection_window: u32,
    /// Maximum size of a message in bytes, for `max_decoding_message_size` of generated clients. Default 64 MiB: the
    /// default of tonic, 4 MiB, is too small for messages from Thanos.
    pub max_message: usize,
    /// Interval of HTTP/2 pings while streams are open. Default 10 s. Idle connections are not pinged: grpc-go servers
    /// close connections that send pings without open streams, or more often than every 10 s.
    pub ping_interval: Duration,
    /// Maximum time to wait for the answer to a ping. Default 5 s.
    pub ping_timeout: Duration,
    /// Maximum time without any bytes from a server while calls wait for it, despite a health check. Zero is no limit. Default 3 s.
    pub silence_timeout: Duration,
    /// Maximum number of connections that are opened concurrently. Default 64.
    pub concurrent_dials: usize,
    /// Whether to compress requests with Snappy. Servers then also compress their responses. Default false.
    pub snappy: bool,
}

impl Default for ChannelConfig {
    fn default() -> Self {
        Self {
            connect_timeout: Duration::from_secs(20),
            slow_connect: Duration::from_secs(1),
            stream_window: 4 << 20,
            connection_window: 8 << 20,
            max_message: 64 << 20,
            ping_interval: Duration::from_secs(10),
            ping_timeout: Duration::from_secs(5),
            silence_timeout: Duration::from_secs(3),
            concurrent_dials: 64,
            snappy: false,
        }
    }
}

/// Settings for health checks of an endpoint, see [`crate::Machine`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PeerConfig {
    /// Maximum time until an endpoint answers a probe in any way, with its health or its identity. Default 2 s.
    pub probe_timeout: Duration,
    /// Timeout of the request for the identity. Default 5 s.
    pub identity_timeout: Duration,
    /// Interval of probes, ±20 %. Default 5 s.
    pub probe_interval: Duration,
    /// Delay before the next attempt after a failure. Default 1 s.
    pub retry_interval: Duration,
    /// Number of consecutive failures after which the endpoint is ejected. Default 3.
    pub failures: u32,
    /// Number of consecutive refused connections after which the endpoint is ejected. Default 2.
    pub refusals: u32,
    /// Initial backoff after an ejection. Default 1 s.
    pub backoff_first: Duration,
    /// Maximum backoff after an ejection. Default 10 s.
    pub backoff_last: Duration,
    /// Time for which the connection to a removed endpoint stays open, so that it can be reused if the endpoint returns. Default 30 s.
    pub drain: Duration,
    /// Number of state changes kept per endpoint for the status page. Default 32.
    pub history: usize,
}

impl Default for PeerConfig {
    fn default() -> Self {
        Self {
            probe_timeout: Duration::from_secs(2),
            identity_timeout: Duration::from_secs(5),
            probe_interval: Duration::from_secs(5),
            retry_interval: Duration::from_secs(1),
            failures: 3,
            refusals: 2,
            backoff_first: Duration::from_secs(1),
            backoff_last: Duration::from_secs(10),
            drain: Duration::from_secs(30),
            history: 32,
        }
    }
}
