//! Resolves the host names in URLs like those of gRPC endpoints, so that their last addresses stay in use while DNS fails.

use farview_discovery::{Address, Discovery, Host, Hosts};
use parking_lot::Mutex;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use std::collections::HashMap;
use std::sync::Arc;

/// Follows the host names among the addresses of a discovery.
pub(super) struct HostNames {
    discovery: Arc<Discovery>,
    followed: Mutex<HashMap<String, Arc<Host>>>,
}

impl HostNames {
    /// Starts with the names that the discovery already has, because DNS may fail before the first alert is sent.
    pub(super) fn new(discovery: Arc<Discovery>) -> Self {
        let this = Self { discovery, followed: Mutex::default() };
        this.update();
        this
    }

    fn update(&self) {
        let addresses = self.discovery.addresses().borrow().clone();
        let mut followed = self.followed.lock();
        let mut before = std::mem::take(&mut *followed);
        for address in addresses.set.iter() {
            let Address::Name(name, port) = address else { continue };
            let follow = || Hosts::like(&self.discovery).follow(addresses.names.get(address).unwrap_or(name), *port);
            let key = followed.entry(name.to_ascii_lowercase());
            key.or_insert_with_key(|name| before.remove(name).unwrap_or_else(|| Arc::new(follow())));
        }
    }

    /// Requests early lookups, because a server has failed.
    pub(super) fn refresh(&self) {
        self.followed.lock().values().for_each(|host| host.report(false));
    }
}

impl Resolve for HostNames {
    fn resolve(&self, name: Name) -> Resolving {
        self.update();
        let host = self.followed.lock().get(name.as_str()).cloned();
        Box::pin(async move {
            let known = match host {
                Some(host) => host.addresses().await.ok(),
                None => None,
            };
            // The system also knows the name of a proxy, and names from other sources than DNS and the hosts file.
            let mut addresses = match known {
                Some(addresses) => addresses,
                None => tokio::net::lookup_host((name.as_str(), 0)).await?.collect(),
            };
            // The client then takes the port of the URL.
            addresses.iter_mut().for_each(|address| address.set_port(0));
            Ok(Box::new(addresses.into_iter()) as Addrs)
        })
    }
}
