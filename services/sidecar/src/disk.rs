//! Reads the times that are final from the blocks in `--tsdb.path`. That costs less than remote read, and spares Prometheus.

mod stream;

use crate::timeline::Timeline;
use farview_model::{Budget, Matcher, TimeRange};
use farview_prometheus::Reader;
use std::sync::Arc;
pub(crate) use stream::{DiskStream, trim};

/// Starts to read the beginning of `range`. Returns the series, and the rest of the range. Returns `None` if Prometheus has to answer alone.
pub(crate) async fn read(
    timeline: &Arc<Timeline>,
    reader: &Arc<Reader>,
    matchers: &[Matcher],
    range: TimeRange,
    budget: &Arc<Budget>,
) -> Option<(DiskStream, TimeRange)> {
    if timeline.recent().border() <= range.mint {
        return None;
    }
    let view = timeline.current().await;
    let border = Some(view.border()).filter(|border| range.mint < *border)?;
    let rest = TimeRange::new(border, range.maxt);
    let range = TimeRange::new(range.mint, range.maxt.min(border - 1));
    let open = move || {
        let blocks = view.blocks_before(border).filter(|block| block.range.overlaps(range));
        blocks.map(|block| block.open()).collect::<anyhow::Result<Vec<_>>>()
    };
    let blocks = reader.spawn_blocking(open).await.ok()?;
    let blocks =
        blocks.inspect_err(|error| tracing::debug!(%error, "Prometheus answers instead of its blocks")).ok()?;
    Some((DiskStream::start(Arc::clone(reader), blocks, matchers.to_vec(), range, budget), rest))
}
