//! A client for memcached's text protocol. Keys are distributed by rendezvous hashing, so that adding or removing a server moves only its
//! own keys.

use super::breaker::Breaker;
use super::outer::{Backend, Watch, reason, within};
use arc_swap::ArcSwap;
use async_trait::async_trait;
use bytes::Bytes;
use farview_discovery::{Address, Addresses, Discovery};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::io::{Error, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use xxhash_rust::xxh64::xxh64;

/// Maximum length of a response line, in bytes.
const MAX_LINE_LEN: u64 = 1 << 10;
/// Maximum expiry in seconds. Memcached interprets larger values as a date.
const MAX_EXPIRY: u64 = 30 * 24 * 3_600;

/// Settings of the client.
#[derive(Debug, Clone)]
pub(crate) struct Settings {
    pub(crate) timeout: Duration,
    pub(crate) max_idle: usize,
    /// Maximum number of concurrent get requests.
    pub(crate) gets_at_once: usize,
    /// Maximum number of keys in a request.
    pub(crate) batch: usize,
    /// Maximum size of a value to accept, in bytes.
    pub(crate) max_item: usize,
    /// Expiry of values.
    pub(crate) ttl: Duration,
    /// Number of consecutive failures after which no requests are sent to a server, and for how long.
    pub(crate) patience: (u32, Duration),
}

/// A client for all servers of a cache.
pub(crate) struct Memcached {
    servers: Arc<ArcSwap<Vec<Arc<Server>>>>,
    gate: Semaphore,
    settings: Arc<Settings>,
    _discovery: Arc<Discovery>,
}

impl std::fmt::Debug for Memcached {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Memcached").field("servers", &self.servers).finish_non_exhaustive()
    }
}

impl Memcached {
    /// Creates a client that follows the discovered servers.
    pub(crate) fn new(settings: Settings, discovery: Arc<Discovery>, watch: Watch) -> Self {
        let mut addresses = discovery.addresses();
        let settings = Arc::new(settings);
        let servers: Arc<ArcSwap<Vec<Arc<Server>>>> = Arc::default();
        let shared = Arc::downgrade(&servers);
        let of = Arc::clone(&settings);
        let follow = move |now: &Addresses| {
            let Some(servers) = shared.upgrade() else { return false };
            let known: BTreeMap<SocketAddr, Arc<Server>> =
                servers.load().iter().map(|server| (server.address, Arc::clone(server))).collect();
            let server = |address: &Address| {
                let Address::Socket(address) = address else { return None };
                let known = known.get(address).cloned();
                Some(known.unwrap_or_else(|| Arc::new(Server::new(*address, Arc::clone(&of), watch.clone()))))
            };
            servers.store(Arc::new(now.set.iter().filter_map(server).collect()));
            true
        };
        follow(&addresses.borrow_and_update());
        tokio::spawn(
            async move { while addresses.changed().await.is_ok() && follow(&addresses.borrow_and_update()) {} },
        );
        let gate =
            Semaphore::new(if settings.gets_at_once == 0 { Semaphore::MAX_PERMITS } else { settings.gets_at_once });
        Self { servers, gate, settings, _discovery: discovery }
    }

    /// Assigns the indices of the keys to servers.
    fn divide<'a>(&self, names: impl Iterator<Item = &'a String>) -> Vec<(Arc<Server>, Vec<usize>)> {
        let servers = self.servers.load();
        let mut parts: Vec<(Arc<Server>, Vec<usize>)> =
            servers.iter().map(|server| (Arc::clone(server), Vec::new())).collect();
        for (i, name) in names.enumerate() {
            let first = parts.iter_mut().max_by_key(|(server, _)| xxh64(name.as_bytes(), server.seed));
            if let Some((_, part)) = first {
                part.push(i);
            }
        }
        parts.retain(|(_, part)| !part.is_empty());
        parts
    }

    /// Requests some of the keys from a server.
    async fn ask(&self, server: &Server, names: &[String], part: &[usize]) -> Vec<(usize, Bytes)> {
        // The semaphore is never closed.
        let _permit = self.gate.acquire().await.ok();
        let wanted: HashMap<&str, usize> = part.iter().map(|i| (names[*i].as_str(), *i)).collect();
        server.get(&wanted).await
    }
}

#[async_trait]
impl Backend for Memcached {
    async fn get(&self, names: &[String]) -> Vec<Option<Bytes>> {
        let mut found = vec![None; names.len()];
        let batch = if self.settings.batch == 0 { names.len().max(1) } else { self.settings.batch };
        let parts = self.divide(names.iter());
        let mut answers = FuturesUnordered::new();
        for (server, part) in &parts {
            part.chunks(batch).for_each(|part| answers.push(self.ask(server, names, part)));
        }
        while let Some(values) = answers.next().await {
            for (i, value) in values {
                found[i] = Some(value);
            }
        }
        found
    }

    async fn set(&self, items: Vec<(String, Bytes)>) {
        for (server, part) in self.divide(items.iter().map(|(name, _)| name)) {
            let items: Vec<&(String, Bytes)> = part.into_iter().map(|i| &items[i]).collect();
            server.set(&items).await;
        }
    }
}

/// One server with its idle connections.
#[derive(Debug)]
struct Server {
    address: SocketAddr,
    seed: u64,
    idle: Mutex<Vec<Connection>>,
    breaker: Breaker,
    settings: Arc<Settings>,
    watch: Watch,
}

impl Server {
    fn new(address: SocketAddr, settings: Arc<Settings>, watch: Watch) -> Self {
        let (patience, pause) = settings.patience;
        let seed = xxh64(address.to_string().as_bytes(), 0);
        Self { address, seed, idle: Mutex::default(), breaker: Breaker::new(patience, pause), settings, watch }
    }

    async fn connection(&self) -> std::io::Result<Connection> {
        loop {
            let Some(idle) = self.idle.lock().pop() else { break };
            if idle.is_open() {
                return Ok(idle);
            }
        }
        let stream = TcpStream::connect(self.address).await?;
        stream.set_nodelay(true)?;
        Ok(Connection { stream: BufReader::new(stream) })
    }

    /// Records the result of an operation. A connection is reused only after a success.
    fn done<T>(&self, operation: &'static str, start: Instant, result: std::io::Result<(Connection, T)>) -> Option<T> {
        self.breaker.record(result.is_ok());
        match result {
            Ok((connection, value)) => {
                self.watch.done(operation, start, Ok(()));
                let mut idle = self.idle.lock();
                if idle.len() < self.settings.max_idle {
                    idle.push(connection);
                }
                Some(value)
            }
            Err(error) => {
                self.watch.done(operation, start, Err(reason(&error)));
                tracing::debug!(%error, server = %self.address, operation, "a request to memcached failed");
                None
            }
        }
    }

    async fn get(&self, wanted: &HashMap<&str, usize>) -> Vec<(usize, Bytes)> {
        if !self.breaker.allows_request() {
            return Vec::new();
        }
        let start = Instant::now();
        let work = async {
            let mut connection = self.connection().await?;
            let values = connection.get(wanted, self.settings.max_item).await?;
            Ok((connection, values))
        };
        let result = within(self.settings.timeout, work).await;
        self.done("getmulti", start, result).unwrap_or_default()
    }

    async fn set(&self, items: &[&(String, Bytes)]) {
        if !self.breaker.allows_request() {
            return;
        }
        let start = Instant::now();
        let expiry = self.settings.ttl.as_secs().clamp(1, MAX_EXPIRY);
        let work = async {
            let mut connection = self.connection().await?;
            connection.set(items, expiry).await?;
            Ok((connection, ()))
        };
        let result = within(self.settings.timeout, work).await;
        self.done("set", start, result);
    }
}

#[derive(Debug)]
struct Connection {
    stream: BufReader<TcpStream>,
}

fn unexpected(line: &str) -> Error {
    Error::new(
        ErrorKind::InvalidData,
        format!("unexpected response from memcached: {:?}", line.chars().take(80).collect::<String>()),
    )
}

impl Connection {
    /// Returns whether an idle connection is usable: the server has neither closed it nor sent unexpected data.
    fn is_open(&self) -> bool {
        let waits = self.stream.get_ref().try_read(&mut [0]);
        self.stream.buffer().is_empty() && waits.is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
    }

    async fn line(&mut self) -> std::io::Result<String> {
        let mut line = Vec::new();
        (&mut self.stream).take(MAX_LINE_LEN).read_until(b'\n', &mut line).await?;
        match line.strip_suffix(b"\r\n") {
            Some(text) => Ok(String::from_utf8_lossy(text).into_owned()),
            None if line.is_empty() => Err(ErrorKind::UnexpectedEof.into()),
            None => Err(unexpected(&String::from_utf8_lossy(&line))),
        }
    }

    async fn get(&mut self, wanted: &HashMap<&str, usize>, max_item: usize) -> std::io::Result<Vec<(usize, Bytes)>> {
        let mut request = "get".to_owned();
        for name in wanted.keys() {
            request.push(' ');
            request.push_str(name);
        }
        request.push_str("\r\n");
        self.stream.write_all(request.as_bytes()).await?;
        let mut found = Vec::new();
        loop {
            let line = self.line().await?;
            if line == "END" {
                return Ok(found);
            }
            // VALUE name flags length
            let mut words = line.strip_prefix("VALUE ").unwrap_or_default().split(' ');
            let place = words.next().and_then(|name| wanted.get(name));
            let len = words.nth(1).and_then(|len| len.parse::<usize>().ok()).filter(|len| *len <= max_item);
            let (Some(place), Some(len)) = (place, len) else { return Err(unexpected(&line)) };
            let mut value = vec![0; len + 2];
            self.stream.read_exact(&mut value).await?;
            if !value.ends_with(b"\r\n") || found.len() >= wanted.len() {
                return Err(unexpected("a value longer than announced"));
            }
            value.truncate(len);
            found.push((*place, value.into()));
        }
    }

    async fn set(&mut self, items: &[&(String, Bytes)], expiry: u64) -> std::io::Result<()> {
        let mut request = Vec::new();
        for (name, value) in items {
            request.extend_from_slice(format!("set {name} 0 {expiry} {}\r\n", value.len()).as_bytes());
            request.extend_from_slice(value);
            request.extend_from_slice(b"\r\n");
        }
        self.stream.write_all(&request).await?;
        for _ in items {
            let line = self.line().await?;
            // A server may refuse a value, for example if it is out of memory. That is not an error.
            if line != "STORED" && line != "NOT_STORED" && !line.starts_with("SERVER_ERROR") {
                return Err(unexpected(&line));
            }
        }
        Ok(())
    }
}
