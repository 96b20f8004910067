//! `farview all`: runs the sidecar for one Prometheus, the receiver, the ruler, the store, the compactor and the query service in one process.
//!
//! It accepts the flags of all of these services. A flag that several services have is passed to each of them.

use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, FromArgMatches};
use farview_bootstrap::{CancellationToken, EmbeddedService, EmbeddedServices, Process, ServiceFlags};
use farview_config::{Error, Flags, parse};

/// A service that runs as a part of this process.
struct Service {
    /// Adds its flags to a command.
    flags: fn(Command) -> Command,
    /// Parses its flags.
    part: fn(Vec<String>) -> Result<EmbeddedService, Error>,
    /// Returns whether the service runs.
    is_on: fn(&Setup) -> bool,
    /// Returns arguments that replace those with the same names.
    arguments: fn(&Setup) -> Vec<(&'static str, String)>,
    /// Whether the descriptions of other services apply to the flags that it shares with them.
    is_described_last: bool,
}

impl Service {
    fn of<A: farview_bootstrap::App + 'static>(is_on: fn(&Setup) -> bool) -> Self {
        let part = |argv: Vec<String>| parse::<A::Config>(argv).map(EmbeddedService::new::<A>);
        Self { flags: A::Config::augment_args, part, is_on, arguments: |_| Vec::new(), is_described_last: false }
    }
}

/// The flags that determine which services run.
struct Setup {
    own: OwnFlags,
    has_prometheus: bool,
    /// Whether an object store is configured.
    has_bucket: bool,
    has_rules: bool,
    /// Whether the default gRPC port would let other machines bypass the access file.
    hides_grpc: bool,
    data_dir: String,
    /// `--web.route-prefix`
    route_prefix: String,
}

impl Setup {
    fn read(own: OwnFlags, matches: &ArgMatches) -> Result<Self, Error> {
        let is_set = |flag: &str| !values(matches, flag).concat().is_empty();
        let has_prometheus = !own.receive || is_set("prometheus.url");
        let has_bucket = BUCKET.into_iter().any(is_set);
        let problem = match (has_prometheus, is_set("tsdb.path")) {
            (true, false) if has_bucket => {
                "--objstore.config needs --tsdb.path, the data directory of Prometheus, to upload its blocks"
            }
            (false, true) => {
                "--tsdb.path is the data directory of Prometheus and needs --prometheus.url; --data-dir has the received samples"
            }
            _ if !own.receive && is_set("remote-write.address") => "--remote-write.address needs --receive",
            _ if !is_set("rule-file") && ALERTMANAGERS.into_iter().any(is_set) => "--alertmanagers.* need --rule-file",
            _ => {
                let data_dir = values(matches, "data-dir").pop().unwrap_or_else(|| DATA_DIR.to_owned());
                let route_prefix = format!("/{}", values(matches, "web.route-prefix").pop().unwrap_or_default());
                return Ok(Self {
                    own,
                    has_prometheus,
                    has_bucket,
                    has_rules: is_set("rule-file"),
                    hides_grpc: is_set("farview.access-file")
                        && !is_set("grpc-address")
                        && !is_set("grpc-server-tls-client-ca"),
                    data_dir,
                    route_prefix,
                });
            }
        };
        Err(Error::Usage(problem.to_owned()))
    }

    fn has_blocks(&self) -> bool {
        self.has_bucket || self.own.receive || self.has_rules
    }

    /// Returns `arguments`, with a folder as the bucket if no object store is configured.
    fn with_bucket(&self, arguments: &[(&'static str, &str)]) -> Vec<(&'static str, String)> {
        let folder =
            serde_json::json!({"type": "FILESYSTEM", "config": {"directory": format!("{}/bucket", self.data_dir)}});
        let bucket = (!self.has_bucket).then(|| (BUCKET[0], folder.to_string()));
        arguments.iter().map(|(name, value)| (*name, (*value).to_owned())).chain(bucket).collect()
    }
}

/// Returns the services in the order in which they start. The last one is public: its pages are served at the root.
fn services() -> Vec<Service> {
    vec![
        Service::of::<farview_sidecar::App>(|setup| setup.has_prometheus),
        // It creates the folder of the bucket, which the store needs.
        Service {
            arguments: |setup| setup.with_bucket(&[("tsdb.path", &setup.data_dir)]),
            is_described_last: true,
            ..Service::of::<farview_receive::App>(|setup| setup.own.receive)
        },
        Service {
            arguments: |setup| {
                let folder = format!("{}/rule", setup.data_dir);
                setup.with_bucket(&[("data-dir", &folder), ("farview.query-in-process", &setup.route_prefix)])
            },
            is_described_last: true,
            ..Service::of::<farview_rule::App>(|setup| setup.has_rules)
        },
        Service { arguments: |setup| setup.with_bucket(&[]), ..Service::of::<farview_store::App>(Setup::has_blocks) },
        Service {
            arguments: |setup| setup.with_bucket(&[("wait", "true"), ("farview.yield", "true")]),
            ..Service::of::<farview_compact::App>(|setup| setup.has_blocks() && setup.own.compaction)
        },
        Service {
            arguments: |setup| Vec::from_iter(setup.hides_grpc.then(|| ("grpc-address", "127.0.0.1:10901".to_owned()))),
            ..Service::of::<farview_query::App>(|_| true)
        },
    ]
}

const DATA_DIR: &str = "./farview-data";

/// Defaults that differ from those of the individual services.
const DEFAULTS: &[(&str, &str)] = &[
    ("query.auto-downsampling", "true"),
    // External labels are not needed to distinguish a single Prometheus.
    ("farview.require-external-labels", "false"),
    // The store's directory must differ from that of Prometheus, which has the same default.
    ("data-dir", DATA_DIR),
];

/// The flags that configure the object store.
const BUCKET: [&str; 2] = ["objstore.config", "objstore.config-file"];

const ALERTMANAGERS: [&str; 3] = ["alertmanagers.url", "alertmanagers.config", "alertmanagers.config-file"];

const SHARDS: &str = "the store of 'farview all' serves only the query service in the same process; run 'farview store' to divide the blocks among several stores";

/// Configuration of `farview all`: the flags of the process and those of its services.
pub(crate) struct Config {
    service: ServiceFlags,
    parts: Vec<EmbeddedService>,
}

/// The flags of the process itself.
#[derive(Debug, Args)]
struct ProcessFlags {
    #[command(flatten)]
    service: ServiceFlags,
}

/// The flags that only `farview all` has.
#[derive(Debug, Args)]
#[command(next_help_heading = "Compaction")]
struct OwnFlags {
    /// Compact, downsample and delete the blocks in the bucket. This pauses while another compactor than Farview's works on the bucket.
    #[arg(long = "farview.compaction", default_value_t = true)]
    compaction: bool,
    /// Accept remote write and OTLP. Without an object store, the samples are stored in the subfolder "bucket" of --data-dir. The sidecar then
    /// runs only if --prometheus.url is set.
    #[arg(long = "receive", help_heading = "Remote write")]
    receive: bool,
}

impl Flags for ProcessFlags {
    const SERVICE: &'static str = "all";
    const ABOUT: &'static str = "";
}

impl Flags for Config {
    const COMMON: &'static [&'static str] = &[
        "prometheus.url",
        "tsdb.path",
        "objstore.config-file",
        "data-dir",
        "receive",
        "remote-write.address",
        "rule-file",
        "alertmanagers.url",
        "retention.resolution-raw",
        "endpoint",
        "query.replica-label",
        "farview.access-file",
        "http.config",
        "grpc-address",
        "http-address",
        "log.level",
    ];
    const SERVICE: &'static str = "all";
    const ABOUT: &'static str = "Runs a sidecar, a query service and, if an object store is configured, a store and a compactor in one process, for one Prometheus server. With --receive, it also accepts remote write, and with --rule-file it evaluates rules.";
    const REMOVED: &'static [(&'static str, &'static str)] = &[
        ("selector.relabel-config", SELECTOR),
        ("selector.relabel-config-file", SELECTOR),
        ("store.shards", SHARDS),
        ("store.replicas", SHARDS),
        ("store.shards-hold", SHARDS),
        ("farview.store-service", SHARDS),
        ("farview.store-name", SHARDS),
        ("farview.sidecar-service", "other sidecars cannot reach the one of 'farview all'; run 'farview sidecar'"),
        ("farview.receive-service", "other receivers cannot reach the one of 'farview all'; run 'farview receive'"),
        ("farview.rule-service", "other rulers cannot reach the one of 'farview all'; run 'farview rule'"),
        ("wait", COMPACT),
        ("dry-run", COMPACT),
        ("farview.yield", COMPACT),
        (
            "farview.compact-service",
            "compactors share the work without it; run 'farview compact' to divide the blocks among several compactors",
        ),
        ("farview.compact-name", COMPACT),
        ("web.disable", "it would disable only the pages of the store; run 'farview store'"),
    ];
}

const SELECTOR: &str = "it selects blocks in a store but label sets in a query; run 'farview store' and 'farview query' to set it for one of them";

const COMPACT: &str = "the compactor of 'farview all' always keeps running; run 'farview compact' to set it";

impl AsRef<ServiceFlags> for Config {
    fn as_ref(&self) -> &ServiceFlags {
        &self.service
    }
}

/// Returns the names of the flags that a function adds to a command.
fn names(flags: fn(Command) -> Command) -> Vec<String> {
    flags(Command::new("all")).get_arguments().filter_map(|arg| arg.get_long().map(str::to_owned)).collect()
}

impl Args for Config {
    fn augment_args(command: Command) -> Command {
        let mut command = OwnFlags::augment_args(command);
        let mut services = services();
        services.sort_by_key(|service| service.is_described_last);
        for service in services {
            for arg in (service.flags)(Command::new("all")).get_arguments() {
                let Some(name) = arg.get_long().map(str::to_owned) else { continue };
                let is_known = command.get_arguments().any(|known| known.get_long() == Some(name.as_str()));
                if is_known || Self::REMOVED.iter().any(|(removed, _)| *removed == name) {
                    continue;
                }
                // Flags of different services may have the same ID, so the unique name is used instead.
                let arg = arg.clone().id(name.clone());
                command = command.arg(match DEFAULTS.iter().find(|(flag, _)| *flag == name) {
                    Some((_, default)) => arg.default_value(*default),
                    None => arg,
                });
            }
        }
        command
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for Config {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let own = OwnFlags::from_arg_matches(matches)?;
        let read = || {
            let service = parse::<ProcessFlags>(arguments_for(matches, &names(ProcessFlags::augment_args)))?.service;
            let setup = Setup::read(own, matches)?;
            let services: Vec<Service> = services().into_iter().filter(|service| (service.is_on)(&setup)).collect();
            let public = services.len() - 1;
            // Flags for listeners and pages apply only to the public service.
            let outer = names(ProcessFlags::augment_args);
            let is_outer =
                |name: &String| name.starts_with("web.") && name != "web.enable-admin-api" || outer.contains(name);
            let parts = services.iter().enumerate().map(|(at, service)| {
                let mut names = names(service.flags);
                let own = (service.arguments)(&setup);
                names.retain(|name| {
                    (at == public || !is_outer(name)) && own.iter().all(|(replaced, _)| replaced != name)
                });
                let own = own.iter().map(|(name, value)| format!("--{name}={value}"));
                (service.part)(arguments_for(matches, &names).into_iter().chain(own).collect())
            });
            Ok(Self { service, parts: parts.collect::<Result<_, _>>()? })
        };
        read().map_err(|error: Error| clap::Error::raw(clap::error::ErrorKind::ValueValidation, error))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

/// Returns arguments that set the named flags to the values given here.
fn arguments_for(matches: &ArgMatches, names: &[String]) -> Vec<String> {
    let arguments = |name: &String| {
        let mut values = values(matches, name);
        if values.is_empty() {
            values.extend(DEFAULTS.iter().filter(|(flag, _)| flag == name).map(|(_, default)| (*default).to_owned()));
        }
        values.into_iter().map(move |value| format!("--{name}={value}")).collect::<Vec<_>>()
    };
    names.iter().flat_map(arguments).collect()
}

/// Returns the values of a flag, or nothing if it has its default.
fn values(matches: &ArgMatches, name: &str) -> Vec<String> {
    let is_set =
        matches.try_contains_id(name).unwrap_or(false) && matches.value_source(name) == Some(ValueSource::CommandLine);
    let raw = if is_set { matches.get_raw(name) } else { None };
    raw.into_iter().flatten().map(|value| value.to_string_lossy().into_owned()).collect()
}

/// The services of the process, built but not serving yet.
pub(crate) struct App(EmbeddedServices);

#[async_trait::async_trait]
impl farview_bootstrap::App for App {
    type Config = Config;

    async fn build(config: Config, process: Process) -> anyhow::Result<Self> {
        let parts = EmbeddedServices::build(config.parts, &config.service, process).await?;
        tracing::info!("the web UI is at http://localhost:{}", parts.http_address().port());
        Ok(Self(parts))
    }

    async fn run(self, shutdown: CancellationToken) -> anyhow::Result<()> {
        self.0.run(shutdown).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(arguments: &[&str]) -> String {
        match farview_config::load::<Config>(arguments, |_| None) {
            Ok(_) => panic!("{arguments:?} is accepted"),
            Err(error) => error.to_string(),
        }
    }

    fn services_of(arguments: &[&str]) -> usize {
        farview_config::load::<Config>(arguments, |_| None).unwrap().config.parts.len()
    }

    #[test]
    fn store_and_compactor_run_only_with_an_object_store() {
        assert_eq!(services_of(&["--prometheus.url=http://localhost:9090"]), 2);
        let bucket = "--objstore.config={type: FILESYSTEM, config: {directory: /b}}";
        assert_eq!(services_of(&[bucket, "--tsdb.path=/prometheus"]), 4);
        assert_eq!(services_of(&[bucket, "--tsdb.path=/prometheus", "--no-farview.compaction"]), 3);
        assert!(refused(&[bucket]).contains("needs --tsdb.path"));
    }

    #[test]
    fn receiver_runs_beside_or_instead_of_the_sidecar() {
        assert_eq!(services_of(&["--receive", "--enable-feature=promql-experimental-functions"]), 4);
        assert_eq!(services_of(&["--receive", "--prometheus.url=http://localhost:9090"]), 5);
        assert!(refused(&["--receive", "--tsdb.path=/data"]).contains("--data-dir"));
        assert!(refused(&["--remote-write.address=:1"]).contains("needs --receive"));
    }

    #[test]
    fn ruler_runs_with_rule_files() {
        assert_eq!(services_of(&["--rule-file=rules/*.yaml", "--alertmanagers.url=http://localhost:9093"]), 5);
        assert!(refused(&["--alertmanagers.url=http://localhost:9093"]).contains("need --rule-file"));
    }

    #[test]
    fn flags_of_all_services_are_accepted_and_checked() {
        let arguments =
            ["--log.level=debug", "--query.replica-label=replica", "--no-query.partial-response", "--min-time=-2w"];
        assert_eq!(services_of(&arguments), 2);
        assert!(refused(&["--query.timeout=soon"]).contains("--query.timeout"));
        assert!(refused(&["--prometheus.url=localhost:9090"]).contains("expected http://"));
        assert!(refused(&["--prometheus.uri=http://localhost"]).contains("did you mean --prometheus.url?"));
    }

    #[test]
    fn conflicting_flags_name_the_service_to_run_instead() {
        for flag in ["--selector.relabel-config=[]", "--store.shards=auto", "--farview.sidecar-service=dns+a:1"] {
            assert!(refused(&[flag]).contains("run 'farview s"), "{flag}: {}", refused(&[flag]));
        }
    }

    #[test]
    fn an_access_file_closes_the_grpc_port_unless_that_is_configured() {
        let access = "--farview.access-file=users.yml";
        for (flags, is_local) in [
            (&[access][..], true),
            (&[access, "--grpc-address=:1"], false),
            (&[access, "--grpc-server-tls-client-ca=ca.crt"], false),
            (&[], false),
        ] {
            let matches =
                farview_config::command::<Config>().0.no_binary_name(true).try_get_matches_from(flags).unwrap();
            let setup = Setup::read(OwnFlags { compaction: true, receive: true }, &matches).unwrap();
            let arguments = (services().pop().unwrap().arguments)(&setup);
            assert_eq!(arguments == [("grpc-address", "127.0.0.1:10901".to_owned())], is_local, "{flags:?}");
        }
    }

    #[test]
    fn keys_of_flags_are_unique() {
        farview_config::command::<Config>().1.check().unwrap();
    }
}
