//! Configured targets: static addresses, or names to look up in DNS.

use std::fmt;
use std::str::FromStr;

use crate::address::{problem, split_host_port};
use crate::{Address, Error};

/// The way in which a target is resolved.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Scheme {
    /// `host:port`: a single endpoint.
    Static,
    /// `dns+host:port`: every A and AAAA record is an endpoint.
    Dns,
    /// `dnsdualstack+host:port`: like `dns+`, but keeps the addresses of a family for which this machine has no network.
    DualStack,
    /// `dnssrv+_service._proto.host[:port]`: looks up SRV records and the addresses of their targets. A port given here
    /// overrides those in the records.
    Srv,
    /// `dnssrvnoa+_service._proto.host[:port]`: looks up SRV records. The host name in each record is an endpoint.
    SrvNoA,
}

impl Scheme {
    const PREFIXES: [(&str, Self); 4] =
        [("dns", Self::Dns), ("dnsdualstack", Self::DualStack), ("dnssrv", Self::Srv), ("dnssrvnoa", Self::SrvNoA)];

    fn prefix(self) -> &'static str {
        Self::PREFIXES.iter().find(|(_, scheme)| *scheme == self).map_or("", |(prefix, _)| prefix)
    }
}

/// A parsed target. It is displayed as it was written.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Target {
    scheme: Scheme,
    host: String,
    port: Option<u16>,
}

impl Target {
    /// Returns the target for the addresses of a host name.
    pub(crate) fn of_host(name: &str, port: u16) -> Self {
        Self { scheme: Scheme::Dns, host: name.to_owned(), port: Some(port) }
    }

    /// Returns the way in which the target is resolved.
    pub fn scheme(&self) -> Scheme {
        self.scheme
    }

    /// Returns whether the target is looked up in DNS, so that its addresses can change.
    pub fn is_dynamic(&self) -> bool {
        self.scheme != Scheme::Static
    }

    /// Returns the name to look up, or the host of a static address.
    pub fn host(&self) -> &str {
        &self.host
    }

    /// Returns the port, which is optional only for the SRV schemes.
    pub fn port(&self) -> Option<u16> {
        self.port
    }

    /// Returns the address of a static target, or `None` for a DNS target.
    pub fn address(&self) -> Option<Address> {
        match (self.scheme, self.port) {
            (Scheme::Static, Some(port)) => Some(Address::new(&self.host, port)),
            _ => None,
        }
    }
}

impl FromStr for Target {
    type Err = Error;

    /// Parses a target.
    ///
    /// # Errors
    /// [`Error::Target`] with the text and the expected format.
    fn from_str(text: &str) -> Result<Self, Error> {
        let text = text.trim();
        let (scheme, rest) = match text.split_once('+') {
            None => (Scheme::Static, text),
            Some((prefix, rest)) => match Scheme::PREFIXES.iter().find(|(name, _)| *name == prefix) {
                Some((_, scheme)) => (*scheme, rest),
                None => {
                    return Err(problem(
                        text,
                        format!("{prefix:?} is not one of dns+, dnssrv+, dnssrvnoa+, dnsdualstack+"),
                    ));
                }
            },
        };
        let (host, port) = split_host_port(rest).map_err(|error| match error {
            Error::Target { problem, .. } => Error::Target { text: text.to_owned(), problem },
            other => other,
        })?;
        match scheme {
            Scheme::Static if port.is_none() => return Err(problem(text, "the port is missing, expected host:port")),
            Scheme::Dns | Scheme::DualStack if port.is_none() => {
                return Err(problem(text, format!("the port is missing, expected {}+host:port", scheme.prefix())));
            }
            Scheme::Srv | Scheme::SrvNoA if host.parse::<std::net::IpAddr>().is_ok() => {
                return Err(problem(text, "an IP address has no SRV records, expected _service._proto.host"));
            }
            _ => {}
        }
        Ok(Self { scheme, host: host.to_owned(), port })
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_dynamic() {
            write!(f, "{}+", self.scheme.prefix())?;
        }
        if self.host.contains(':') {
            write!(f, "[{}]", self.host)?
        } else {
            f.write_str(&self.host)?
        }
        match self.port {
            Some(port) => write!(f, ":{port}"),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn targets_parse_and_print_as_written() {
        for (text, scheme, host, port) in [
            ("10.0.0.1:10901", Scheme::Static, "10.0.0.1", Some(10901)),
            ("[::1]:10901", Scheme::Static, "::1", Some(10901)),
            ("store.mon.svc:10901", Scheme::Static, "store.mon.svc", Some(10901)),
            ("dns+stores.mon.svc.:10901", Scheme::Dns, "stores.mon.svc.", Some(10901)),
            ("dnsdualstack+stores:1", Scheme::DualStack, "stores", Some(1)),
            ("dnssrv+_grpc._tcp.stores.mon.svc", Scheme::Srv, "_grpc._tcp.stores.mon.svc", None),
            ("dnssrv+_grpc._tcp.stores:99", Scheme::Srv, "_grpc._tcp.stores", Some(99)),
            ("dnssrvnoa+_grpc._tcp.stores", Scheme::SrvNoA, "_grpc._tcp.stores", None),
        ] {
            let target: Target = text.parse().unwrap();
            assert_eq!((target.scheme(), target.host(), target.port()), (scheme, host, port), "{text}");
            assert_eq!(target.to_string(), text);
        }
    }

    #[test]
    fn ipv4_addresses_can_be_in_brackets() {
        assert_eq!("[10.0.0.1]:10901".parse::<Target>().unwrap().to_string(), "10.0.0.1:10901");
    }

    #[test]
    fn errors_name_the_expected_format() {
        for (text, says) in [
            ("", "host is missing"),
            (":10901", "host is missing"),
            ("store", "port is missing"),
            ("store:", "not a port"),
            ("store:0", "not a port"),
            ("store:70000", "not a port"),
            ("dns+store", "expected dns+host:port"),
            ("dnsdualstack+store", "expected dnsdualstack+host:port"),
            ("srv+store:1", "is not one of dns+"),
            ("dnssrv+10.0.0.1:1", "has no SRV records"),
            ("::1:10901", "brackets"),
            ("[::1:10901", "']' is missing"),
            ("[store]:1", "not an IP address"),
            ("http://store:1", "without a URL scheme"),
            ("dns+a..b:1", "label \"\""),
            ("dns+a b:1", "' ' is not allowed"),
            ("store/x:1", "without a URL scheme"),
        ] {
            let error = text.parse::<Target>().unwrap_err().to_string();
            assert!(error.contains(says), "{text}: {error}");
        }
    }

    proptest::proptest! {
        #[test]
        fn formatted_targets_can_be_parsed(
            text in r"(dns|dnssrv|dnssrvnoa|dnsdualstack|x)?\+?[\[\]:a-z0-9_.+/ é-]{0,40}(:[0-9]{0,6})?"
        ) {
            if let Ok(target) = text.parse::<Target>() {
                proptest::prop_assert_eq!(target.to_string().parse::<Target>().unwrap(), target);
            }
        }
    }
}
