//! Runs the members of a journal behind a DNS name and a load balancer.

use crate::kubernetes::balancer::Balancer;
use crate::process::Farview;
use farview_testkit::dns::DnsServer;
use farview_testkit::{poll, ports};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;

const SERVICE: &str = "receivers.test.";

/// Three receivers.
pub struct Receivers {
    /// The processes.
    pub members: Vec<Farview>,
    /// The flag with which a query service finds them.
    pub endpoint: String,
    /// The base URL of the load balancer.
    pub url: String,
    _balancer: Balancer,
}

impl Receivers {
    /// Starts the members with the YAML of their bucket and additional arguments.
    ///
    /// # Errors
    /// If a process cannot be started.
    pub async fn start(
        binary: &Path,
        dir: &Path,
        dns: &DnsServer,
        bucket: &str,
        args: &[&str],
    ) -> anyhow::Result<Self> {
        let ips: Vec<IpAddr> = (1..=3).map(|n| Ipv4Addr::new(127, 0, 8, n).into()).collect();
        let grpc_port = ports::common(&ips)?;
        let write_port = ports::common(&ips)?;
        dns.set_addresses(SERVICE, ips.iter().copied());
        let mut members = Vec::new();
        for (n, ip) in ips.iter().enumerate() {
            let name = format!("receive-{n}");
            let mut all = vec![
                format!("--objstore.config={bucket}"),
                format!("--tsdb.path={}", dir.join(&name).display()),
                format!("--remote-write.address={ip}:{write_port}"),
                format!("--farview.receive-service=dns+{SERVICE}:{grpc_port}"),
                format!("--farview.receive-name={name}"),
                format!("--farview.dns-server={}", dns.addr()),
            ];
            all.extend(args.iter().map(|arg| (*arg).to_owned()));
            members.push(Farview::start(
                binary,
                dir,
                &name,
                "receive",
                (ports::free_on(*ip)?, SocketAddr::new(*ip, grpc_port)),
                &all,
            )?);
        }
        let balancer = Balancer::start(ports::free()?).await?;
        balancer.set_pods(ips.iter().map(|ip| SocketAddr::new(*ip, write_port)).collect());
        let url = format!("http://{}", balancer.address);
        Ok(Self { members, endpoint: format!("--endpoint=dns+{SERVICE}:{grpc_port}"), url, _balancer: balancer })
    }

    /// Returns the URL for remote write.
    pub fn write_url(&self) -> String {
        format!("{}/api/v1/receive", self.url)
    }

    /// See [`settled`].
    ///
    /// # Errors
    /// After a minute.
    pub async fn settled(&self) -> anyhow::Result<()> {
        settled(&self.members).await
    }
}

/// Waits until the running members see each other, and each slot has exactly two owners.
///
/// # Errors
/// After a minute. The error includes the logs.
pub async fn settled<'a>(members: impl IntoIterator<Item = &'a Farview>) -> anyhow::Result<()> {
    let running: Vec<&Farview> = members.into_iter().filter(|member| member.pid().is_some()).collect();
    let check = async || {
        let mut slots = 0.0;
        let mut seen = 0.0;
        for member in &running {
            slots += member.metric("farview_journal_slots", "").await.unwrap_or(f64::NAN);
            seen += member.metric("farview_journal_members", "").await.unwrap_or(f64::NAN);
        }
        if (slots, seen) == (256.0, running.len().pow(2) as f64) {
            return Ok(());
        }
        tokio::time::sleep(std::time::Duration::from_millis(200)).await;
        Err(format!("{slots} slots\n{}", running.iter().map(|member| member.log()).collect::<String>()))
    };
    poll("each slot has two owners", check).await
}
