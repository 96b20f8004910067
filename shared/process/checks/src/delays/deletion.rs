//! A compactor that deletes blocks while stores still use them.

use crate::Severity::Warning;
use crate::finding::duration;
use crate::installation::millis;
use crate::{Check, Finding, Installation};

pub(crate) const CHECK: Check = Check { id: "deletion-delays", run };

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let findings = installation.all("store").flat_map(|store| {
        installation.compactors_of(store).into_iter().filter_map(move |compactor| {
            let ignored = millis(store.flag("ignore-deletion-marks-delay"))?;
            let sync = millis(store.flag("sync-block-duration"))?;
            let deleted = millis(compactor.flag("delete-delay"))?;
            let (summary, consequence, remedy) = if deleted < ignored.saturating_add(sync) {
                (
                    format!("The compactor deletes marked blocks after {}, but stores use them for {}.", duration(deleted), duration(ignored.saturating_add(sync))),
                    "Queries that read such a block are slow or incomplete until the store has listed the bucket again.",
                    format!("Start the compactor with `--delete-delay={}`.", duration(ignored.max(sync).saturating_mul(2))),
                )
            } else if ignored < sync {
                (
                    format!("Stores drop marked blocks after {}, but list the bucket only every {}.", duration(ignored), duration(sync)),
                    "One store may drop a block before another one has found its replacement, so that answers lack data.",
                    format!("Start the stores with `--ignore-deletion-marks-delay={}`.", duration((deleted / 2).max(sync))),
                )
            } else {
                return None;
            };
            Some(Finding::new(Warning, summary, consequence, remedy).at(store).at(compactor).since(store.started.max(compactor.started)))
        })
    });
    findings.collect()
}
