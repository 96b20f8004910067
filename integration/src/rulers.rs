//! Runs three rulers that divide their groups, behind a DNS name.

use crate::process::Farview;
use farview_testkit::dns::DnsServer;
use farview_testkit::{poll, ports};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;

const SERVICE: &str = "rulers.test.";

/// Three rulers with the external label `ruler="global"`.
pub struct Rulers {
    /// The processes.
    pub members: Vec<Farview>,
    /// The flag with which a query service finds them.
    pub endpoint: String,
}

impl Rulers {
    /// Starts the members with the YAML of their bucket and additional arguments.
    ///
    /// # Errors
    /// If a process cannot be started.
    pub fn start(binary: &Path, dir: &Path, dns: &DnsServer, bucket: &str, args: &[String]) -> anyhow::Result<Self> {
        let ips: Vec<IpAddr> = (1..=3).map(|n| Ipv4Addr::new(127, 0, 7, n).into()).collect();
        let port = ports::common(&ips)?;
        dns.set_addresses(SERVICE, ips.iter().copied());
        let start = |(n, ip): (usize, &IpAddr)| {
            let name = format!("rule-{n}");
            let own = [
                format!("--objstore.config={bucket}"),
                format!("--data-dir={}", dir.join(&name).display()),
                format!("--farview.rule-service=dns+{SERVICE}:{port}"),
                format!("--farview.rule-name={name}"),
                format!("--farview.dns-server={}", dns.addr()),
                format!("--label=replica=\"{name}\""),
                "--label=ruler=\"global\"".to_owned(),
            ];
            let addresses = (ports::free_on(*ip)?, SocketAddr::new(*ip, port));
            Farview::start(binary, dir, &name, "rule", addresses, &[&own, args].concat())
        };
        let members = ips.iter().enumerate().map(start).collect::<anyhow::Result<_>>()?;
        Ok(Self { members, endpoint: format!("--endpoint=dns+{SERVICE}:{port}") })
    }

    /// Returns the logs of all members.
    pub fn logs(&self) -> String {
        self.members.iter().map(|member| format!("{}:\n{}", member.name(), member.log())).collect()
    }

    /// See [`settled`].
    ///
    /// # Errors
    /// After a minute.
    pub async fn settled(&self) -> anyhow::Result<()> {
        settled(&self.members).await
    }

    /// See [`owner_of`].
    ///
    /// # Errors
    /// After a minute.
    pub async fn owner_of(&self, group: &str) -> anyhow::Result<usize> {
        owner_of(&self.members, group).await
    }
}

/// Waits until the running members see each other.
///
/// # Errors
/// After a minute. The error includes the logs.
pub async fn settled<'a>(members: impl IntoIterator<Item = &'a Farview>) -> anyhow::Result<()> {
    let running: Vec<&Farview> = members.into_iter().filter(|member| member.pid().is_some()).collect();
    for member in &running {
        let check = async || {
            tokio::time::sleep(crate::process::QUERY_PAUSE).await;
            let seen = member.metric("farview_rule_members", "").await.unwrap_or_default();
            if seen == running.len() as f64 { Ok(()) } else { Err(member.log()) }
        };
        poll("the rulers see each other", check).await?;
    }
    Ok(())
}

/// Waits until exactly one member evaluates a group, and returns its number.
///
/// # Errors
/// After a minute.
pub async fn owner_of<'a>(members: impl IntoIterator<Item = &'a Farview>, group: &str) -> anyhow::Result<usize> {
    let members = Vec::from_iter(members);
    let check = async || {
        let mut owners = Vec::new();
        for (n, member) in members.iter().enumerate() {
            let answer = member.get("/api/v1/rules", &[("rule_group[]", group)]).await;
            owners.extend(answer.is_ok_and(|answer| answer.json["data"]["groups"][0].is_object()).then_some(n));
        }
        if let [owner] = owners[..] { Ok(owner) } else { Err(format!("{owners:?}")) }
    };
    poll("one ruler evaluates the group", check).await
}
