//! Downsampled data that the retention relies on, and that do not exist.

use crate::Severity::{Critical, Warning};
use crate::delays::retention::{RESOLUTIONS, periods};
use crate::finding::{duration, labels, quoted};
use crate::{Check, Finding, Installation};

pub(crate) const CHECK: Check = Check { id: "downsampling-missing", run };

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    for compactor in installation.all("compact").filter(|service| service.flag("downsampling.disable") == "true") {
        let [raw, coarse @ ..] = periods(compactor);
        if coarse.iter().any(|period| (raw.saturating_add(1)..i64::MAX).contains(period)) {
            let finding = Finding::new(
                Critical,
                "The retention keeps downsampled data for longer than raw data, but downsampling is disabled.",
                format!("All data are deleted after {}.", duration(raw)),
                "Remove `--downsampling.disable` from the compactor.",
            );
            findings.push(finding.in_flags_of(compactor));
        }
    }
    for (store, stream) in installation.streams() {
        let compactors = installation.compactors_of(store);
        for (block, compactor) in stream
            .not_downsampled
            .iter()
            .zip(compactors.iter().find(|one| one.flag("downsampling.disable") != "true").into_iter().cycle())
        {
            let step = usize::from(block.resolution > 0);
            let kept = periods(compactor);
            if kept[step] >= kept[step + 1] {
                continue;
            }
            let finding = Finding::new(
                Warning,
                format!(
                    "Block {} of {} has not been downsampled to {}.",
                    block.block,
                    labels(&stream.labels),
                    RESOLUTIONS[step + 1]
                ),
                format!(
                    "The retention keeps only downsampled data after {}. Long queries over this block are slow, and it is not replaced in time.",
                    duration(kept[step])
                ),
                if block.is_marked {
                    "Remove its mark. The command needs `--objstore.config-file`."
                } else {
                    "Raise `--downsample.concurrency` of the compactor, and look for the block in its log."
                },
            );
            let unmark = format!(
                "farview tools bucket mark --remove --marker=no-downsample-mark.json --id={}",
                quoted(&block.block)
            );
            findings.push(
                if block.is_marked { finding.command(unmark) } else { finding }.at(*compactor).since(block.since),
            );
        }
    }
    findings
}
