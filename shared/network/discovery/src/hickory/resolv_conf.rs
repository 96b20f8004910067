//! Reads resolv.conf(5). As in the C library, no content is an error: invalid lines are skipped, and missing settings have defaults.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use ::resolv_conf::Config;

/// The limits of the C library for the options `ndots` and `timeout`.
const MAX_NDOTS: u32 = 15;
const MAX_TIMEOUT_SECONDS: u32 = 30;

/// The settings of the resolver.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ResolvConf {
    pub(super) servers: Vec<IpAddr>,
    pub(super) search: Vec<String>,
    pub(super) ndots: usize,
    pub(super) timeout: Duration,
    /// The option `use-vc`.
    pub(super) only_tcp: bool,
}

impl ResolvConf {
    /// Parses the file. `variable` returns environment variables, two of which override it.
    pub(super) fn parse(file: &[u8], variable: impl Fn(&str) -> Option<String>) -> Self {
        let mut text = file.strip_prefix("\u{feff}".as_bytes()).unwrap_or(file).to_vec();
        for option in variable("RES_OPTIONS").unwrap_or_default().split_whitespace() {
            text.extend(format!("\noptions {option}").bytes());
        }
        let (config, errors) = Config::parse_with_errors(&text);
        for error in errors {
            tracing::warn!(%error, "skipping a line of resolv.conf");
        }
        let mut servers: Vec<_> = config.nameservers.iter().map(IpAddr::from).collect();
        if servers.is_empty() {
            servers.push(Ipv4Addr::LOCALHOST.into());
        }
        let mut search: Vec<String> = config.get_last_search_or_domain().cloned().collect();
        if let Some(domains) = variable("LOCALDOMAIN") {
            search = domains.split_whitespace().map(str::to_owned).collect();
        } else if search.is_empty() {
            search.extend(config.get_system_domain().map(|domain| domain.trim().to_owned()));
        }
        Self {
            servers,
            search,
            ndots: config.ndots.min(MAX_NDOTS) as usize,
            timeout: Duration::from_secs(config.timeout.clamp(1, MAX_TIMEOUT_SECONDS).into()),
            only_tcp: config.use_vc,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> ResolvConf {
        ResolvConf::parse(text.as_bytes(), |_| None)
    }

    #[test]
    fn a_file_without_a_name_server_means_the_local_one() {
        for text in ["", "search .\n", "# nothing\noptions edns0\n", "nameserver\nnameserver x\n"] {
            assert_eq!(parse(text).servers, [Ipv4Addr::LOCALHOST], "{text:?}");
        }
    }

    #[test]
    fn odd_spellings_have_the_same_settings() {
        let plain =
            "nameserver 10.0.0.2\nnameserver 10.0.0.1\nsearch a.test b.test\noptions ndots:5 timeout:2 use-vc\n";
        let expected = ResolvConf {
            servers: vec!["10.0.0.2".parse().unwrap(), "10.0.0.1".parse().unwrap()],
            search: vec!["a.test".to_owned(), "b.test".to_owned()],
            ndots: 5,
            timeout: Duration::from_secs(2),
            only_tcp: true,
        };
        let odd = [
            format!("\u{feff}{plain}"),
            plain.replace('\n', "\r\n"),
            plain.replace(' ', "\t"),
            format!("unknown line\n; comment\n{}", plain.trim()),
        ];
        for text in odd.iter().map(String::as_str).chain([plain]) {
            assert_eq!(parse(text), expected, "{text:?}");
        }
    }

    #[test]
    fn environment_variables_override_the_file() {
        let variable = |name: &str| Some(if name == "LOCALDOMAIN" { "c.test" } else { "unknown ndots:99" }.to_owned());
        let parsed = ResolvConf::parse(b"search a.test\noptions ndots:5", variable);
        assert_eq!((parsed.search, parsed.ndots), (vec!["c.test".to_owned()], 15));
    }
}
