//! Shows the series, streams and times that a deletion matches. It reads the indexes, in the coarsest resolution of each time.

use crate::cut_points;
use crate::group::{LabelMap, labels, show};
use farview_block::inventory::needed::{Condition, Question, Stream};
use farview_block::{BlockKind, FetchedBlock, Inventory};
use farview_bootstrap::progress;
use farview_compaction::{Matched, Options, Removal, examine};
use farview_model::downsampled::Resolutions;
use farview_model::time::rfc3339_seconds;
use farview_model::{Deletion, Labels, Matcher, TimeRange};
use farview_objstore::Bucket;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::sync::Arc;

/// The matches in the blocks with the same external labels.
#[derive(Default)]
struct Matches {
    blocks: usize,
    /// The greatest number of series in one block.
    series: u64,
    range: Option<TimeRange>,
    examples: BTreeSet<Labels>,
    /// Whether some searched block has a series that does not match.
    spares_series: bool,
}

impl Matches {
    fn add(&mut self, block: &FetchedBlock, matched: Matched) {
        self.spares_series |= matched.series < block.meta.stats.num_series;
        self.blocks += usize::from(matched.series > 0);
        self.series = self.series.max(matched.series);
        self.range = self.range.into_iter().chain(matched.range).reduce(TimeRange::union);
        let room = Matched::EXAMPLES.saturating_sub(self.examples.len());
        self.examples.extend(matched.examples.into_iter().take(room));
    }
}

/// Returns the blocks to search, by their external labels.
fn blocks<'a>(inventory: &'a Inventory, deletion: &Deletion) -> Vec<&'a FetchedBlock> {
    let mut streams: BTreeMap<&LabelMap, Vec<&FetchedBlock>> = BTreeMap::new();
    for (entry, block) in inventory.described() {
        let is_selected = block.meta.external_labels().strip(&deletion.matchers).is_some();
        if entry.kind == BlockKind::Series && entry.state.is_in_use() && is_selected {
            streams.entry(labels(&block.meta)).or_default().push(block);
        }
    }
    let question = Question { matchers: &deletion.matchers, range: deletion.range, resolutions: Resolutions::ANY };
    let mut all = Vec::new();
    for blocks in streams.into_values() {
        let condition = |at: usize| if blocks[at].is_intact() { Condition::Readable } else { Condition::Unreadable };
        let stream = Stream::new(&Vec::from_iter(blocks.iter().map(|block| &*block.meta)));
        all.extend(stream.needed(question, condition).into_iter().map(|need| blocks[need.block]));
    }
    all
}

pub(super) async fn print(
    bucket: &Bucket,
    inventory: &Inventory,
    deletion: &Deletion,
    out: &mut dyn Write,
) -> anyhow::Result<()> {
    let selector = format!("{{{}}}", Vec::from_iter(deletion.matchers.iter().map(Matcher::to_string)).join(", "));
    let blocks = blocks(inventory, deletion);
    let bar = progress::bar(blocks.len(), "searching");
    let options = Options { spill: std::env::temp_dir(), ..Options::default() };
    let mut streams: BTreeMap<&LabelMap, Matches> = BTreeMap::new();
    for block in blocks {
        let removal = Removal { deletions: vec![deletion.clone()], ..Removal::default() };
        match examine(bucket, Arc::clone(&block.meta), removal, &options).await {
            Ok(findings) => streams.entry(labels(&block.meta)).or_default().add(block, findings.matched),
            Err(error) => writeln!(out, "warning: block {} cannot be searched: {error}", block.meta.ulid)?,
        }
        bar.inc(1);
    }
    bar.finish_and_clear();
    for (stream, matches) in &streams {
        let Some(range) = matches.range else { continue };
        let [from, until] = [range.mint, range.maxt].map(rfc3339_seconds);
        let Matches { series, blocks, .. } = matches;
        writeln!(
            out,
            "{selector} matches in {}: from {from} until {until}, up to {series} series in each of {blocks} blocks",
            show(stream)
        )?;
        matches.examples.iter().try_for_each(|labels| writeln!(out, "  {labels}"))?;
    }
    let is_any = streams.values().any(|matches| matches.blocks > 0);
    if !is_any {
        writeln!(
            out,
            "warning: {selector} matches no series in the blocks of this bucket; recent samples are not searched"
        )?;
    } else if streams.values().all(|matches| !matches.spares_series) {
        writeln!(out, "warning: {selector} matches all series of these streams and times")?;
    }
    let is_known = |name: &str| {
        let mut matching = streams.iter().filter(|(_, matches)| matches.blocks > 0);
        matching.any(|(stream, matches)| {
            stream.contains_key(name) || matches.examples.iter().any(|labels| labels.get(name).is_some())
        })
    };
    for matcher in deletion.matchers.iter().filter(|one| is_any && !one.value().is_empty() && !is_known(one.name())) {
        writeln!(
            out,
            "warning: none of these series has the label {}, so {matcher} does not limit the deletion",
            matcher.name()
        )?;
    }
    for warning in cut_points::warnings(inventory, deletion).into_iter().filter(|_| is_any) {
        writeln!(out, "warning: {warning}")?;
    }
    let is_total = |rollup: &&farview_block::rollups::Rollup| {
        // A total cannot be made again if any of its pods has expired.
        let mut of_totals = deletion.matchers.clone();
        of_totals.retain(|matcher| !rollup.schema.details.detail_labels.contains(matcher.name()));
        rollup.has_outlived(&of_totals)
            && rollup.block.meta.range().overlaps(deletion.range)
            && rollup.block.meta.external_labels().strip(&deletion.matchers).is_some()
    };
    let rollups = inventory.assess_rollups();
    if let Some(range) = rollups.iter().filter(is_total).map(|one| one.block.meta.range()).reduce(TimeRange::union) {
        let [from, until] = [range.mint, range.maxt].map(rfc3339_seconds);
        let lacks = |name: &&str| {
            rollups.iter().filter(is_total).any(|rollup| rollup.schema.details.detail_labels.contains(*name))
        };
        let totals = format!("the totals from {from} until {until}, which only roll-ups have");
        match deletion.matchers.iter().map(Matcher::name).find(lacks) {
            Some(name) => writeln!(out, "warning: {totals}, stay as they are, because they have no label {name}")?,
            None => writeln!(out, "{selector} also applies to {totals}; they were not searched")?,
        }
    }
    Ok(())
}
