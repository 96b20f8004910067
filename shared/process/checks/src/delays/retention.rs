//! Retentions that contradict each other.

use crate::Severity::Warning;
use crate::installation::millis;
use crate::{Check, Finding, Installation};
use farview_facts::Service;

pub(crate) const CHECK: Check = Check { id: "retention-order", run };

/// The resolutions as they are named in flags.
pub(crate) const RESOLUTIONS: [&str; 3] = ["raw", "5m", "1h"];

/// Returns the retention of each resolution in ms, or `i64::MAX` if it is kept for ever.
pub(crate) fn periods(compactor: &Service) -> [i64; 3] {
    RESOLUTIONS.map(|name| {
        millis(compactor.flag(&format!("retention.resolution-{name}"))).filter(|period| *period > 0).unwrap_or(i64::MAX)
    })
}

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    for compactor in installation.all("compact").filter(|service| service.flag("downsampling.disable") != "true") {
        let kept = periods(compactor);
        findings.extend((0..2).find(|step| kept[step + 1] < kept[*step]).map(|step| {
            let fine = RESOLUTIONS[step];
            let coarse = RESOLUTIONS[step + 1];
            let period = compactor.flag(&format!("retention.resolution-{fine}"));
            Finding::new(Warning,
                format!("The {coarse} data are deleted earlier than the {fine} data."),
                "The oldest data exist only in the finer resolution, so that the longest queries are the slowest.",
                format!("Start the compactor with `--retention.resolution-{coarse}={period}`, or shorten `--retention.resolution-{fine}`."))
            .in_flags_of(compactor)
        }));
    }
    findings
}
