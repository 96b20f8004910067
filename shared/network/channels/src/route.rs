//! The way to an endpoint: its IP addresses, and the name under which it is called.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use farview_discovery::{Address, Host, Hosts};

/// The way to an endpoint.
pub struct Route {
    address: Address,
    /// The DNS name that has led to the address, as discovery has published it.
    pub(crate) found_by: Option<Arc<str>>,
    /// Follows the IP addresses of an endpoint that is a host name.
    host: Option<Host>,
    /// The position of the IP address that is tried first.
    first: AtomicUsize,
}

impl Route {
    pub(crate) fn new(address: Address, found_by: Option<Arc<str>>, hosts: &Hosts) -> Self {
        let host = match &address {
            Address::Name(name, port) => Some(hosts.follow(found_by.as_ref().unwrap_or(name), *port)),
            Address::Socket(_) | Address::Shared(..) => None,
        };
        Self { address, found_by, host, first: AtomicUsize::new(0) }
    }

    /// Returns the address of the endpoint.
    pub fn address(&self) -> &Address {
        &self.address
    }

    /// Returns the host for TLS, without a final dot. It is an IP address only if the endpoint has no name.
    pub(crate) fn host(&self) -> String {
        self.found_by.as_ref().map_or_else(|| self.address.host(), |name| name.trim_end_matches('.').to_owned())
    }

    /// Returns the `:authority` of requests, by which gateways route them.
    pub(crate) fn authority(&self) -> String {
        Address::new(&self.host(), self.address.port()).to_string()
    }

    /// Returns the IP addresses, sorted. Waits only for the first lookup of a host name.
    pub(crate) async fn sockets(&self) -> Result<Vec<SocketAddr>, String> {
        match &self.host {
            Some(host) => host.addresses().await,
            None => Ok(self.address.socket().into_iter().collect()),
        }
    }

    /// Waits until the endpoint has an IP address that is not among `known`.
    pub(crate) async fn moved(&self, known: &[SocketAddr]) {
        match &self.host {
            Some(host) => host.moved(known).await,
            None => std::future::pending().await,
        }
    }

    /// Returns the positions of `count` IP addresses in the order in which they are tried.
    pub(crate) fn order(&self, count: usize) -> impl Iterator<Item = usize> + use<> {
        let first = self.first.load(Ordering::Relaxed);
        (0..count).map(move |offset| (first + offset) % count)
    }

    /// Records the position of the IP address that has accepted a connection.
    pub(crate) fn connected(&self, position: usize) {
        self.first.store(position, Ordering::Relaxed);
    }

    /// Records that the endpoint has answered a probe.
    pub(crate) fn succeeded(&self) {
        self.host.iter().for_each(|host| host.report(true));
    }

    /// Records a failed attempt. The next one begins with another IP address, because a load balancer may accept connections that lead nowhere.
    pub(crate) fn failed(&self) {
        self.first.fetch_add(1, Ordering::Relaxed);
        self.host.iter().for_each(|host| host.report(false));
    }
}
