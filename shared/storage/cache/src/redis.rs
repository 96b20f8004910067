//! A client for Redis, Valkey and compatible servers: a single server, a master behind sentinels, or a cluster.

use super::breaker::Breaker;
use super::outer::{Backend, Watch, reason, within};
use async_trait::async_trait;
use bytes::Bytes;
use farview_discovery::{Address, Answer, Lookup, Target, resolve};
use redis::aio::MultiplexedConnection;
use redis::cluster::ClusterClientBuilder;
use redis::cluster_async::ClusterConnection;
use redis::io::AsyncDNSResolver;
use redis::{
    AsyncConnectionConfig, Client, ConnectionAddr, IntoConnectionInfo, RedisConnectionInfo, RedisError, RedisFuture,
};
use std::io::{Error, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::Instant;

/// Settings of the client.
#[derive(Debug, Clone)]
pub(crate) struct Settings {
    /// One server, some servers of a cluster, or sentinels.
    pub(crate) servers: Vec<Target>,
    /// Name of the master, if the servers are sentinels.
    pub(crate) master: Option<String>,
    /// User, password and database.
    pub(crate) login: RedisConnectionInfo,
    pub(crate) tls: Option<Tls>,
    pub(crate) prefix: String,
    pub(crate) dial_timeout: Duration,
    pub(crate) read_timeout: Duration,
    pub(crate) write_timeout: Duration,
    /// Maximum number of concurrent get requests.
    pub(crate) gets_at_once: usize,
    /// Maximum number of keys in a request.
    pub(crate) batch: usize,
    /// Expiry of values.
    pub(crate) ttl: Duration,
    /// Number of consecutive failures after which no requests are sent, and for how long.
    pub(crate) patience: (u32, Duration),
}

/// TLS settings of the client.
#[derive(Debug, Clone)]
pub(crate) struct Tls {
    /// Expected name in the server's certificate.
    pub(crate) server_name: String,
    pub(crate) insecure: bool,
    pub(crate) certificates: redis::TlsCertificates,
}

/// The shared connection. Clones use the same connection.
#[derive(Clone)]
enum Connection {
    Server(MultiplexedConnection),
    /// Sends each request to the servers that hold the keys.
    Cluster(ClusterConnection),
}

/// A client for a server or a cluster.
pub(crate) struct Redis {
    settings: Settings,
    lookup: Arc<dyn Lookup>,
    connection: Mutex<Option<Connection>>,
    gate: Semaphore,
    breaker: Breaker,
    watch: Watch,
}

impl std::fmt::Debug for Redis {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Redis").field("settings", &self.settings).finish_non_exhaustive()
    }
}

/// Resolves server names for the Redis library.
struct Resolver {
    lookup: Arc<dyn Lookup>,
    /// The configured server, which is resolved instead of the given host, because that is the name in the TLS certificate. `None` for a
    /// cluster, whose servers are resolved by their own names.
    server: Option<Target>,
}

impl AsyncDNSResolver for Resolver {
    fn resolve<'a, 'b: 'a>(
        &'a self,
        host: &'b str,
        port: u16,
    ) -> RedisFuture<'a, Box<dyn Iterator<Item = SocketAddr> + Send + 'a>> {
        Box::pin(async move {
            let places = match &self.server {
                Some(server) => found(server, resolve(self.lookup.as_ref(), server).await)?,
                None => vec![Address::new(host, port)],
            };
            let mut all = Vec::new();
            for place in places {
                match place {
                    Address::Socket(address) | Address::Shared(address, _) => all.push(address),
                    Address::Name(name, port) => {
                        let ips = found(&name, self.lookup.addresses(&name).await)?;
                        all.extend(ips.into_iter().map(|ip| SocketAddr::new(ip, port)));
                    }
                }
            }
            Ok(Box::new(all.into_iter()) as Box<dyn Iterator<Item = SocketAddr> + Send>)
        })
    }
}

fn found<T>(name: impl std::fmt::Display, answer: Answer<T>) -> std::io::Result<T> {
    let unknown = |why: &str| Err(Error::new(ErrorKind::NotFound, format!("{name}: {why}")));
    match answer {
        Answer::Found { records, .. } => Ok(records),
        Answer::Absent => unknown("the name does not exist"),
        Answer::Unavailable(why) => unknown(&why.to_string()),
    }
}

fn redis_error(error: RedisError) -> Error {
    let kind = match () {
        () if error.is_timeout() => ErrorKind::TimedOut,
        () if error.is_io_error() => ErrorKind::ConnectionAborted,
        () => ErrorKind::InvalidData,
    };
    Error::new(kind, error)
}

impl Redis {
    pub(crate) fn new(settings: Settings, lookup: Arc<dyn Lookup>, watch: Watch) -> Self {
        let gate =
            Semaphore::new(if settings.gets_at_once == 0 { Semaphore::MAX_PERMITS } else { settings.gets_at_once });
        let breaker = Breaker::new(settings.patience.0, settings.patience.1);
        Self { settings, lookup, connection: Mutex::default(), gate, breaker, watch }
    }

    async fn dial(&self, server: Target, login: RedisConnectionInfo) -> std::io::Result<MultiplexedConnection> {
        let port = server.port().unwrap_or_default();
        let client = match &self.settings.tls {
            None => ConnectionAddr::Tcp(server.host().to_owned(), port)
                .into_connection_info()
                .map(|info| Client::open(info.set_redis_settings(login))),
            Some(tls) => {
                let host = tls.server_name.clone();
                let insecure = tls.insecure;
                let address = ConnectionAddr::TcpTls { host, port, insecure, tls_params: None };
                address
                    .into_connection_info()
                    .map(|info| Client::build_with_tls(info.set_redis_settings(login), tls.certificates.clone()))
            }
        };
        let client = client.flatten().map_err(redis_error)?;
        // Timeouts are applied to each request instead.
        let config = AsyncConnectionConfig::new()
            .set_connection_timeout(None)
            .set_response_timeout(None)
            .set_dns_resolver(Resolver { lookup: Arc::clone(&self.lookup), server: Some(server) });
        client.get_multiplexed_async_connection_with_config(&config).await.map_err(redis_error)
    }

    /// Connects to a cluster through the configured servers.
    async fn join(&self) -> std::io::Result<ClusterConnection> {
        let login = &self.settings.login;
        let nodes = self.settings.servers.iter().map(|server| {
            let host = server.host().to_owned();
            let port = server.port().unwrap_or_default();
            match &self.settings.tls {
                None => ConnectionAddr::Tcp(host, port),
                Some(tls) => ConnectionAddr::TcpTls { host, port, insecure: tls.insecure, tls_params: None },
            }
        });
        // Timeouts are applied to each request instead.
        let mut builder = ClusterClientBuilder::new(nodes)
            .connection_timeout(self.settings.dial_timeout)
            .async_dns_resolver(Resolver { lookup: Arc::clone(&self.lookup), server: None });
        if let Some(username) = login.username() {
            builder = builder.username(username);
        }
        if let Some(password) = login.password() {
            builder = builder.password(password);
        }
        if let Some(tls) = &self.settings.tls {
            builder = builder.certs(tls.certificates.clone());
        }
        builder.build().map_err(redis_error)?.get_async_connection().await.map_err(redis_error)
    }

    /// Queries a sentinel for the address of the master.
    async fn master(&self, sentinel: &Target, name: &str) -> std::io::Result<Target> {
        let mut sentinel = self.dial(sentinel.clone(), RedisConnectionInfo::default()).await?;
        let mut ask = redis::cmd("SENTINEL");
        let ask = ask.arg("get-master-addr-by-name").arg(name);
        let (host, port): (String, u16) = ask.query_async(&mut sentinel).await.map_err(redis_error)?;
        let server = Address::new(&host, port).to_string().parse::<Target>();
        server.map_err(|error| Error::new(ErrorKind::InvalidData, error))
    }

    async fn open(&self) -> std::io::Result<Connection> {
        let login = self.settings.login.clone();
        if let Some(master) = &self.settings.master {
            // Use the first response of any sentinel.
            let asked = self.settings.servers.iter().map(|sentinel| Box::pin(self.master(sentinel, master)));
            let (server, _) = futures::future::select_ok(asked).await?;
            return self.dial(server, login).await.map(Connection::Server);
        }
        let [server] = &self.settings.servers[..] else { return self.join().await.map(Connection::Cluster) };
        let mut connection = self.dial(server.clone(), login).await?;
        // If the user may not run INFO, a single server is assumed.
        let about: String = redis::cmd("INFO").arg("cluster").query_async(&mut connection).await.unwrap_or_default();
        if about.contains("cluster_enabled:1") {
            return self.join().await.map(Connection::Cluster);
        }
        Ok(Connection::Server(connection))
    }

    /// Returns the connection, and reconnects after a failure.
    async fn connection(&self) -> std::io::Result<Connection> {
        let mut connection = self.connection.lock().await;
        if let Some(open) = connection.as_ref() {
            return Ok(open.clone());
        }
        let open = within(self.settings.dial_timeout, self.open()).await?;
        Ok(connection.insert(open).clone())
    }

    async fn done<T>(&self, operation: &'static str, start: Instant, result: std::io::Result<T>) -> Option<T> {
        self.breaker.record(result.is_ok());
        match result {
            Ok(value) => {
                self.watch.done(operation, start, Ok(()));
                Some(value)
            }
            Err(error) => {
                self.watch.done(operation, start, Err(reason(&error)));
                tracing::debug!(%error, servers = ?self.settings.servers, operation, "a request to Redis failed");
                *self.connection.lock().await = None;
                None
            }
        }
    }

    fn name(&self, name: &str) -> String {
        format!("{}{name}", self.settings.prefix)
    }

    async fn ask(&self, names: &[String]) -> Vec<Option<Bytes>> {
        // The semaphore is never closed.
        let _permit = self.gate.acquire().await.ok();
        let nothing = vec![None; names.len()];
        if !self.breaker.allows_request() {
            return nothing;
        }
        let start = Instant::now();
        let work = async {
            let connection = self.connection().await?;
            let mut ask = redis::cmd("MGET");
            for name in names {
                ask.arg(self.name(name));
            }
            let read = async {
                let values: Result<Vec<Option<Vec<u8>>>, _> = match connection {
                    Connection::Server(mut server) => ask.query_async(&mut server).await,
                    Connection::Cluster(mut cluster) => ask.query_async(&mut cluster).await,
                };
                values.map_err(redis_error)
            };
            within(self.settings.read_timeout, read).await
        };
        let found = self.done("getmulti", start, work.await).await.filter(|found| found.len() == names.len());
        found.map_or(nothing, |found| found.into_iter().map(|value| value.map(Bytes::from)).collect())
    }
}

#[async_trait]
impl Backend for Redis {
    async fn get(&self, names: &[String]) -> Vec<Option<Bytes>> {
        let mut requests = Vec::new();
        for names in names.chunks(self.settings.batch.max(1)) {
            requests.push(self.ask(names));
        }
        futures::future::join_all(requests).await.concat()
    }

    async fn set(&self, items: Vec<(String, Bytes)>) {
        if !self.breaker.allows_request() {
            return;
        }
        let start = Instant::now();
        let work = async {
            let connection = self.connection().await?;
            let ttl = u64::try_from(self.settings.ttl.as_millis()).unwrap_or(u64::MAX).max(1);
            let set = |(name, value): &(String, Bytes)| {
                let mut set = redis::cmd("SET");
                set.arg(self.name(name)).arg(value.as_ref()).arg("PX").arg(ttl);
                set
            };
            let write = async {
                match connection {
                    Connection::Server(mut server) => {
                        let mut all = redis::pipe();
                        items.iter().for_each(|item| {
                            all.add_command(set(item)).ignore();
                        });
                        all.exec_async(&mut server).await
                    }
                    // Each value is sent to the server that holds its key.
                    Connection::Cluster(cluster) => {
                        let sets = items.iter().map(|item| {
                            let mut cluster = cluster.clone();
                            async move { set(item).exec_async(&mut cluster).await }
                        });
                        futures::future::try_join_all(sets).await.map(drop)
                    }
                }
            };
            within(self.settings.write_timeout, async { write.await.map_err(redis_error) }).await
        };
        self.done("setmulti", start, work.await).await;
    }
}
