//! `farview doctor`: examines an installation or its files, and tells how to mend what is wrong.
//!
//! The facts come from running services (`remote`) or from files (`files`). In both cases `farview-checks` judges them, and `output` prints the
//! findings. `bundle` writes them to an archive together with the facts.

mod bundle;
mod files;
mod output;
mod remote;

use clap::{Args, ValueEnum};
use farview_bootstrap::Tool;
use farview_checks::{CHECKS, SYMPTOMS, diagnose};
use farview_config::{Effective, Error, Flags, PairSpec, PathOrContent, nearest};
use farview_telemetry::LogFlags;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::Write;
use std::marker::PhantomData;
use std::path::PathBuf;

/// The parsers that belong to other services. The binary knows them.
pub trait Services: Send + 'static {
    /// Loads the flags of the service `name` in an environment. `None` if there is no such service.
    fn flags(
        name: &str,
        arguments: &[String],
        environment: &BTreeMap<String, String>,
    ) -> Option<Result<Effective, Error>>;

    /// Returns whether the arguments after `tools` name a tool, and only flags that it has.
    fn is_tool(arguments: &[String]) -> bool;

    /// Checks the configuration of a cache of a store.
    ///
    /// # Errors
    /// The first key that is not valid.
    fn store_cache(text: &str, origin: &str) -> anyhow::Result<()>;

    /// Checks the configuration of a cache of a query service.
    ///
    /// # Errors
    /// The first key that is not valid.
    fn query_cache(text: &str, origin: &str) -> anyhow::Result<()>;

    /// Checks the retention or the roll-ups of a compactor.
    ///
    /// # Errors
    /// The first key or entry that is not valid.
    fn compactor(text: &str, origin: &str) -> anyhow::Result<()>;

    /// Checks the hashrings or limits of a receiver.
    ///
    /// # Errors
    /// The first key that is not valid.
    fn tenants(text: &str, origin: &str) -> Result<(), Error>;
}

/// `--http-client`
#[derive(Debug)]
struct HttpClient;

impl PairSpec for HttpClient {
    const NAME: &'static str = "http-client";
    const ABOUT: &'static str =
        "YAML with credentials and TLS settings for --url, as for --prometheus.http-client of the sidecar";
    const GROUP: &'static str = "Doctor";
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Format {
    /// For people.
    Text,
    /// For programs.
    Json,
}

/// The flags of `farview doctor`.
#[derive(Debug, Args)]
#[command(next_help_heading = "Doctor")]
pub struct Doctor<S: Services> {
    /// URL of a query service, which is asked about everything behind it, or of a compactor. Repeatable. The default is http://localhost:10902.
    #[arg(long = "url", value_name = "URL")]
    urls: Vec<String>,
    #[command(flatten)]
    client: PathOrContent<HttpClient>,
    /// Check these files instead of running services: configuration files and rendered Kubernetes manifests. Folders are read with their
    /// subfolders, and - is the standard input. Several files may follow the flag.
    #[arg(long = "check", value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Write an archive for a bug report to this file. 'farview doctor bundle [FILE]' does the same.
    #[arg(long = "bundle", value_name = "FILE")]
    bundle: Option<PathBuf>,
    /// Format of the findings.
    #[arg(long = "output", value_enum, default_value = "text")]
    output: Format,
    /// Leave out the findings of this check. Repeatable, or separated by commas.
    #[arg(long = "ignore", value_name = "CHECK", value_delimiter = ',')]
    ignored: Vec<String>,
    /// List all places of each finding, and what could not be examined.
    #[arg(long = "verbose")]
    verbose: bool,
    #[command(flatten)]
    log: LogFlags,
    #[arg(skip)]
    services: PhantomData<S>,
}

impl<S: Services> Flags for Doctor<S> {
    const SERVICE: &'static str = "doctor";
    const ABOUT: &'static str = "Finds what is wrong with an installation or its files, and tells how to mend it.";

    fn validate(&self) -> Result<(), Error> {
        if !self.files.is_empty() && (!self.urls.is_empty() || self.bundle.is_some()) {
            return Err(Error::Usage(
                "--check examines files, so it cannot be used with --url or for a bundle".to_owned(),
            ));
        }
        let ids = || CHECKS.iter().chain(SYMPTOMS).map(|check| check.id);
        if let Some(name) = self.ignored.iter().find(|name| !ids().any(|id| id == name.trim())) {
            let hint = nearest(name, ids()).map(|id| format!(", did you mean {id}?")).unwrap_or_default();
            return Err(Error::Usage(format!("--ignore={name}: there is no such check{hint}")));
        }
        self.urls.iter().try_for_each(|text| remote::parse_url(text).map(drop))
    }
}

impl<S: Services> AsRef<LogFlags> for Doctor<S> {
    fn as_ref(&self) -> &LogFlags {
        &self.log
    }
}

impl<S: Services> Tool for Doctor<S> {
    async fn run(self, out: &mut dyn Write) -> anyhow::Result<bool> {
        let (report, unanswered) = match self.files.is_empty() {
            true => remote::ask(&self.urls, self.client.parse()?.unwrap_or_default()).await?,
            false => (files::read::<S>(&self.files)?, Vec::new()),
        };
        let mut diagnosis = diagnose(&report);
        diagnosis.findings.retain(|finding| !self.ignored.iter().any(|name| name.trim() == finding.check));
        diagnosis.findings.splice(..0, unanswered);
        if let Some(path) = &self.bundle {
            return bundle::write(path, &report, &diagnosis, out).map(|()| true);
        }
        match self.output {
            Format::Text => out.write_all(output::text(&diagnosis, report.sent, self.verbose).as_bytes())?,
            Format::Json => writeln!(out, "{}", serde_json::to_string_pretty(&diagnosis)?)?,
        }
        Ok(diagnosis.findings.is_empty())
    }
}

/// Converts the words of `--check FILE…` and `bundle [FILE]` to flags with one value each.
pub fn arguments(words: Vec<OsString>) -> Vec<OsString> {
    let is_value = |word: &OsString| word == "-" || !word.as_encoded_bytes().starts_with(b"-");
    let joined = |flag: &str, value: OsString| [flag.into(), value].into_iter().collect::<OsString>();
    let mut words = words.into_iter().peekable();
    let mut arguments = Vec::new();
    while let Some(word) = words.next() {
        let follows_flag = arguments.last().is_some_and(|last: &OsString| {
            !is_value(last) && !last.as_encoded_bytes().contains(&b'=') && last != "--verbose"
        });
        if word == "bundle" && !follows_flag {
            arguments.push(joined("--bundle=", words.next_if(is_value).unwrap_or_else(bundle::default_name)));
            continue;
        }
        let is_check = word == "--check" || word.as_encoded_bytes().starts_with(b"--check=");
        if word != "--check" || !words.peek().is_some_and(is_value) {
            arguments.push(word);
        }
        while let Some(file) = words.next_if(|word| is_check && is_value(word)) {
            arguments.push(joined("--check=", file));
        }
    }
    arguments
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_and_the_bundle_become_flags() {
        for (line, expected) in [
            ("--check a - bundle --output json", "--check=a --check=- --check=bundle --output json"),
            ("--check=a b", "--check=a --check=b"),
            ("--check", "--check"),
            ("--url a bundle b.tgz --verbose", "--url a --bundle=b.tgz --verbose"),
            ("--url bundle", "--url bundle"),
        ] {
            assert_eq!(arguments(line.split(' ').map(OsString::from).collect()).join(" ".as_ref()), expected);
        }
    }
}
