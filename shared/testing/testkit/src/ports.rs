//! Free ports and loopback networks for processes whose address must be specified in advance.
//!
//! The ports are below the range from which the kernel assigns ports. A process reserves them in blocks, and returns each
//! port only once. Therefore no other test can take a port before it is used, or while its server is being restarted.
//!
//! A reservation is an abstract Unix socket. Like a port, its name is unique in the network namespace, so it also holds
//! against the tests of other checkouts. The kernel releases it when the process ends.

use anyhow::Context;
use parking_lot::Mutex;
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};
use std::ops::Range;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr as UnixAddr, UnixDatagram};

const FIRST_PORT: u16 = 12_000;
const PORTS_PER_BLOCK: u16 = 50;
const BLOCKS: u16 = 400;

/// The second byte of the first loopback network.
const FIRST_NETWORK: u8 = 64;
const NETWORKS: u16 = 128;

/// Reserves one of the numbers below `count` for the rest of the process.
fn reserve(kind: &str, count: u16) -> anyhow::Result<u16> {
    static HELD: Mutex<Vec<UnixDatagram>> = Mutex::new(Vec::new());
    // Consecutive tests begin at different numbers, because the clients of a test can outlive it for a moment.
    let first = (std::process::id() % u32::from(count)) as u16;
    for number in (first..count).chain(0..first) {
        let name = format!("farview-testkit/{kind}/{number}");
        match UnixDatagram::bind_addr(&UnixAddr::from_abstract_name(&name)?) {
            Ok(socket) => {
                HELD.lock().push(socket);
                return Ok(number);
            }
            Err(error) if error.kind() == ErrorKind::AddrInUse => {}
            Err(error) => return Err(error).with_context(|| format!("bind the abstract Unix socket {name}")),
        }
    }
    anyhow::bail!("all {count} {kind} are reserved; stop other tests or demos")
}

/// Returns a port that is free on all given addresses, and that no other call returns in any running process.
///
/// # Errors
/// Fails if there is no such port.
pub fn common(addresses: &[IpAddr]) -> anyhow::Result<u16> {
    static UNUSED: Mutex<Range<u16>> = Mutex::new(0..0);
    let mut unused = UNUSED.lock();
    loop {
        for port in unused.by_ref() {
            // A program that is not a test may listen on the port.
            match addresses.iter().try_for_each(|ip| TcpListener::bind((*ip, port)).map(drop)) {
                Ok(()) => return Ok(port),
                Err(error) if error.kind() == ErrorKind::AddrInUse => {}
                Err(error) => return Err(error).with_context(|| format!("bind port {port} of {addresses:?}")),
            }
        }
        let first = FIRST_PORT + reserve("port-blocks", BLOCKS)? * PORTS_PER_BLOCK;
        *unused = first..first + PORTS_PER_BLOCK;
    }
}

/// Returns a free port of an address.
///
/// # Errors
/// Fails if there is none.
pub fn free_on(ip: IpAddr) -> anyhow::Result<SocketAddr> {
    Ok(SocketAddr::new(ip, common(&[ip])?))
}

/// Returns a free port of 127.0.0.1.
///
/// # Errors
/// Fails if there is none.
pub fn free() -> anyhow::Result<SocketAddr> {
    free_on(Ipv4Addr::LOCALHOST.into())
}

/// Reserves one of the networks 127.64.0.0/16 to 127.191.0.0/16 for the rest of the process, and returns its first two
/// bytes. Servers with fixed ports can listen on its addresses.
///
/// # Errors
/// Fails if all of them are reserved.
pub fn loopback_network() -> anyhow::Result<[u8; 2]> {
    Ok([127, FIRST_NETWORK + reserve("loopback-networks", NETWORKS)? as u8])
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn ports_and_networks_are_returned_once() {
        let ports: BTreeSet<u16> = (0..120).map(|_| free().unwrap().port()).collect();
        assert_eq!(ports.len(), 120);
        let networks = [loopback_network().unwrap(), loopback_network().unwrap()];
        assert_ne!(networks[0], networks[1]);
        assert!(networks.iter().all(|network| network[0] == 127 && (64..192).contains(&network[1])));
    }

    /// The kernel refuses a name that is in use, whichever process holds it.
    #[test]
    fn a_reserved_number_is_refused() {
        let kind = format!("numbers-of-{}", std::process::id());
        let numbers: BTreeSet<u16> = (0..3).map(|_| reserve(&kind, 3).unwrap()).collect();
        assert_eq!(numbers, BTreeSet::from([0, 1, 2]));
        assert!(reserve(&kind, 3).unwrap_err().to_string().contains("are reserved"));
    }
}
