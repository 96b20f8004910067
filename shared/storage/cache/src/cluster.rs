//! Discovers the servers of a memcached cluster from its configuration endpoint (`auto_discovery`), as hosted by AWS and Google.

use super::outer::within;
use farview_discovery::{Address, Discovery, Target};
use std::io::{Error, ErrorKind};
use std::net::SocketAddr;
use std::sync::Weak;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// Maximum size of a response, in bytes.
const MAX_RESPONSE: u64 = 64 << 10;
/// Timeout for a request to a configuration endpoint.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Queries the configuration endpoints for the cluster's servers every `interval`, as long as `servers` is in use.
pub(crate) async fn follow(endpoints: Discovery, servers: Weak<Discovery>, interval: Duration) {
    let mut addresses = endpoints.addresses();
    loop {
        let known = addresses.borrow_and_update().set.clone();
        for address in known.iter() {
            let Address::Socket(address) = address else { continue };
            match within(TIMEOUT, ask(*address)).await {
                Ok(found) => {
                    let Some(servers) = servers.upgrade() else { return };
                    servers.set_targets(found);
                    break;
                }
                Err(error) => {
                    tracing::warn!(%error, endpoint = %address, "cannot discover the servers of the memcached cluster")
                }
            }
        }
        tokio::select! {
            // The addresses of the endpoints have changed.
            changed = addresses.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(interval) => {}
        }
    }
}

async fn ask(endpoint: SocketAddr) -> std::io::Result<Vec<Target>> {
    let mut stream = TcpStream::connect(endpoint).await?;
    stream.write_all(b"config get cluster\r\n").await?;
    let mut answer = Vec::new();
    let mut piece = [0; 4_096];
    while !answer.ends_with(b"END\r\n") {
        let len = stream.read(&mut piece).await?;
        answer.extend_from_slice(&piece[..len]);
        if len == 0 || answer.len() as u64 > MAX_RESPONSE || answer.ends_with(b"ERROR\r\n") {
            return Err(Error::new(ErrorKind::InvalidData, "the endpoint does not support auto discovery"));
        }
    }
    parse(&String::from_utf8_lossy(&answer))
        .ok_or_else(|| Error::new(ErrorKind::InvalidData, "the response is malformed"))
}

/// Parses the response: a header line, a version line, and then `name|address|port` for each server.
fn parse(answer: &str) -> Option<Vec<Target>> {
    let servers = answer.strip_prefix("CONFIG cluster ")?.lines().nth(2)?;
    let server = |text: &str| {
        let (name, rest) = text.split_once('|')?;
        let (ip, port) = rest.split_once('|')?;
        let target =
            if ip.is_empty() { format!("dns+{name}:{port}") } else { Address::new(ip, port.parse().ok()?).to_string() };
        target.parse().ok()
    };
    servers.split_whitespace().map(server).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_of_a_cluster_are_parsed() {
        // The example in the ElastiCache manual.
        let answer = "CONFIG cluster 0 147\r\n12\nhost1|10.0.0.1|11211 host2||11212\n\r\nEND\r\n";
        let servers: Vec<String> = parse(answer).unwrap().iter().map(Target::to_string).collect();
        assert_eq!(servers, ["10.0.0.1:11211", "dns+host2:11212"]);
        for wrong in ["", "ERROR\r\n", "CONFIG cluster 0 1\r\n1\nx y\n", "CONFIG cluster 0 1\r\n1\na|b|c\n"] {
            assert!(parse(wrong).is_none(), "{wrong}");
        }
    }
}
