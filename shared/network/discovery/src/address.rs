//! The address of an endpoint.

use std::fmt;
use std::net::SocketAddr;
use std::str::FromStr;
use std::sync::Arc;

use crate::Error;

/// The address of an endpoint. Usually a socket address from DNS. Static `host:port` targets and `dnssrvnoa+` keep the
/// host name, whose addresses a [`Host`](crate::Host) follows.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Address {
    /// An IP address and a port.
    Socket(SocketAddr),
    /// A host name, with or without a final dot, and a port.
    Name(Arc<str>, u16),
    /// A socket address that another name had first, with its own name. A gateway may lead the two names to different servers.
    Shared(SocketAddr, Arc<str>),
}

impl Address {
    /// Creates an address from a port and a host, which is a name or an IP address without brackets.
    pub fn new(host: &str, port: u16) -> Self {
        match host.parse() {
            Ok(ip) => Self::Socket(SocketAddr::new(ip, port)),
            Err(_) => Self::Name(host.into(), port),
        }
    }

    /// Returns the host as it appears in a certificate: the name without its final dot, or the IP address.
    pub fn host(&self) -> String {
        match self {
            Self::Socket(addr) | Self::Shared(addr, _) => addr.ip().to_string(),
            Self::Name(name, _) => name.trim_end_matches('.').to_owned(),
        }
    }

    /// Returns the socket address, unless this is a host name.
    pub fn socket(&self) -> Option<SocketAddr> {
        match self {
            Self::Socket(addr) | Self::Shared(addr, _) => Some(*addr),
            Self::Name(..) => None,
        }
    }

    /// Returns the port.
    pub fn port(&self) -> u16 {
        match self {
            Self::Socket(addr) | Self::Shared(addr, _) => addr.port(),
            Self::Name(_, port) => *port,
        }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Socket(addr) => addr.fmt(f),
            Self::Name(name, port) => write!(f, "{name}:{port}"),
            Self::Shared(addr, name) => write!(f, "{}@{addr}", name.trim_end_matches('.')),
        }
    }
}

impl From<SocketAddr> for Address {
    fn from(addr: SocketAddr) -> Self {
        Self::Socket(addr)
    }
}

impl FromStr for Address {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let (host, port) = split_host_port(text)?;
        let port = port.ok_or_else(|| problem(text, "the port is missing, expected host:port"))?;
        Ok(Self::new(host, port))
    }
}

pub(crate) fn problem(text: &str, problem: impl Into<String>) -> Error {
    Error::Target { text: text.to_owned(), problem: problem.into() }
}

/// Splits `host`, `host:port`, `[ip]`, `[ip]:port`. The host is checked to be an IP address or a DNS name.
pub(crate) fn split_host_port(text: &str) -> Result<(&str, Option<u16>), Error> {
    if text.contains('/') {
        return Err(problem(text, "expected host:port without a URL scheme or path"));
    }
    let (host, port) = match text.strip_prefix('[') {
        Some(rest) => {
            let (host, after) =
                rest.split_once(']').ok_or_else(|| problem(text, "']' is missing after the IPv6 address"))?;
            // IPv4 addresses do not need brackets, but some users add them for both families.
            if host.parse::<std::net::IpAddr>().is_err() {
                return Err(problem(text, format!("{host:?} in brackets is not an IP address")));
            }
            match after.strip_prefix(':') {
                Some(port) => (host, Some(port)),
                None if after.is_empty() => (host, None),
                None => return Err(problem(text, "expected ':' and a port after ']'")),
            }
        }
        None => match text.rsplit_once(':') {
            Some((host, _)) if host.contains(':') => {
                return Err(problem(text, "an IPv6 address must be in brackets: [address]:port"));
            }
            Some((host, port)) => (host, Some(port)),
            None => (text, None),
        },
    };
    check_host(text, host)?;
    let port = match port {
        None => None,
        Some(port) => match port.parse::<u16>() {
            Ok(port) if port > 0 => Some(port),
            _ => return Err(problem(text, format!("{port:?} is not a port (1 to 65535)"))),
        },
    };
    Ok((host, port))
}

/// Checks that the host is an IP address or a DNS name. Underscores are allowed because SRV names and some service names have them.
fn check_host(text: &str, host: &str) -> Result<(), Error> {
    if host.is_empty() {
        return Err(problem(text, "the host is missing, expected host:port"));
    }
    if host.parse::<std::net::IpAddr>().is_ok() {
        return Ok(());
    }
    let name = host.strip_suffix('.').unwrap_or(host);
    if name.len() > 253 {
        return Err(problem(text, "the name is longer than 253 bytes"));
    }
    for label in name.split('.') {
        if label.is_empty() || label.len() > 63 {
            return Err(problem(text, format!("the name has a label {label:?} that is not 1 to 63 bytes long")));
        }
        if let Some(c) = label.chars().find(|c| !(c.is_ascii_alphanumeric() || *c == '-' || *c == '_')) {
            return Err(problem(text, format!("{c:?} is not allowed in a host name")));
        }
    }
    Ok(())
}
