//! A Prometheus that does not get the changes of its configuration.

use crate::Severity::Warning;
use crate::{Check, Finding, Installation};

pub(crate) const CHECK: Check = Check { id: "prometheus-reload", run };

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let findings = installation.servers().filter_map(|(sidecar, prometheus)| {
        let output = sidecar.flag("reloader.config-envsubst-file");
        let loaded = prometheus.flag("config.file");
        let is_reloader =
            ["reloader.config-file", "reloader.rule-dir"].iter().any(|flag| !sidecar.flag(flag).is_empty());
        let file_name = |path| std::path::Path::file_name(std::path::Path::new(path));
        let (summary, remedy) = if is_reloader
            && sidecar.flag("reloader.method") == "http"
            && prometheus.flag("web.enable-lifecycle") == "false"
        {
            (
                "Prometheus refuses the reloads of its sidecar.",
                "Start Prometheus with `--web.enable-lifecycle`.".to_owned(),
            )
        } else if !output.is_empty()
            && !loaded.is_empty()
            && (file_name(output) != file_name(loaded)
                || loaded == sidecar.flag("reloader.config-file") && loaded != output)
        {
            (
                "Prometheus does not read the file that its sidecar writes.",
                format!("Start Prometheus with `--config.file={output}`."),
            )
        } else if prometheus.reload_failed {
            (
                "The last reload of Prometheus has failed.",
                format!("Correct the error that `promtool check config {loaded}` prints."),
            )
        } else {
            return None;
        };
        let finding =
            Finding::new(Warning, summary, "Changes of targets and rules have no effect.", remedy).at(sidecar);
        Some(finding.since(prometheus.started.filter(|_| !prometheus.reload_failed)))
    });
    findings.collect()
}
