//! Build information.

use prometheus_client::metrics::info::Info;
use prometheus_client::registry::Registry;
use serde::Serialize;

/// Information about the build, shown by `--version`, the metrics and `/api/v1/status/buildinfo`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct BuildInfo {
    /// Package version.
    pub version: &'static str,
    /// Git commit; empty if not built from a checkout.
    pub revision: &'static str,
    /// Git branch; empty if not built from a checkout.
    pub branch: &'static str,
    /// Date of the commit.
    pub build_date: &'static str,
    /// Compiler version.
    pub rust_version: &'static str,
}

impl BuildInfo {
    /// The default for processes that do not provide build information, such as tests.
    pub const UNKNOWN: Self =
        Self { version: env!("CARGO_PKG_VERSION"), revision: "", branch: "", build_date: "", rust_version: "" };

    /// Registers `thanos_build_info`, which is used by dashboards for Thanos, and `farview_build_info`, which identifies Farview.
    pub(crate) fn register(&self, registry: &mut Registry) {
        let labels = || {
            vec![
                ("version", self.version),
                ("revision", self.revision),
                ("branch", self.branch),
                ("rustversion", self.rust_version),
            ]
        };
        let help = "A metric with a constant 1 value, labeled by version, revision, branch and compiler of the build";
        registry.register("thanos_build", help, Info::new(labels()));
        registry.register("farview_build", help, Info::new(labels()));
    }
}
