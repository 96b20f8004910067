//! Reads the entries of series and then their chunks, as far ahead as the [`Window`] of the block allows.

use super::{Request, Selected, Sent, fetch, next_part};
use crate::downloads;
use crate::error::ReadError;
use crate::read::chunks::{Batch, SeriesSlice};
use crate::read::series::{self, Entries, LABELS_COST, Wanted};
use crate::select::read_ahead::{Lease, Stage, Window};
use farview_model::Reservation;
use farview_series::Source;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use std::sync::Arc;
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};
use tokio_util::task::AbortOnDropHandle;

/// A read that has begun.
pub(super) type Started<T> = BoxFuture<'static, Result<T, ReadError>>;

/// Entries with their memory, and whether they are the last ones.
type Fetched = (Entries, (Lease, Reservation), bool);

pub(super) struct Pipeline<'a> {
    pub(super) selected: &'a Selected,
    pub(super) request: &'a Arc<Request>,
    pub(super) window: &'a Window,
    pub(super) wanted: Wanted<'a>,
    /// The source of all chunks.
    pub(super) origin: Option<Arc<Source>>,
}

impl Pipeline<'_> {
    /// Begins the reads of all batches, and sends them to `out` in their order.
    pub(super) async fn run(&self, out: UnboundedSender<Started<Sent>>) -> Result<(), ReadError> {
        self.window.opened().await;
        let (sender, entries) = mpsc::unbounded_channel();
        tokio::try_join!(self.read_entries(sender), self.read_chunks(entries, out))?;
        self.window.finish();
        Ok(())
    }

    async fn read_entries(&self, out: UnboundedSender<Started<Fetched>>) -> Result<(), ReadError> {
        let Selected { block, loaded, chosen, .. } = self.selected;
        let mut refs = chosen.refs.iter().peekable();
        while let Some(batch) = series::Batch::take(block, loaded, &mut refs, self.window.batch_bytes().min(4 << 20)) {
            let lease = self.window.lease(Stage::Entries, batch.size_bytes()).await;
            let held = self.request.budget.reserve(batch.size_bytes())?;
            let block = Arc::clone(block);
            let is_last = refs.peek().is_none();
            let _ = out.send(start(async move {
                let _turn = block.memory().reading.acquire().await;
                Ok((Box::pin(batch.fetch(&block)).await?, (lease, held), is_last))
            }));
        }
        Ok(())
    }

    async fn read_chunks(
        &self,
        mut all: UnboundedReceiver<Started<Fetched>>,
        out: UnboundedSender<Started<Sent>>,
    ) -> Result<(), ReadError> {
        let Selected { block, loaded, .. } = self.selected;
        while let Some(next) = all.recv().await {
            let (mut entries, memory, is_last) = next.await?;
            let mut memory = Some(memory);
            while !entries.is_empty() {
                let limit = self.window.batch_bytes().min(self.request.limits.series_batch as u64 * LABELS_COST);
                let list = Arc::new(Box::pin(entries.decode(block, loaded, self.wanted, limit)).await?);
                if !list.misplaced.is_empty() {
                    block.found_misplaced();
                    return Err(ReadError::Misplaced);
                }
                let listed = Arc::new(self.window.lease(Stage::Lists, list.size_bytes()).await);
                memory.take_if(|_| entries.is_empty());
                let held = Arc::new(self.request.budget.reserve(list.size_bytes())?);
                let mut left = list.all();
                while !left.is_empty() {
                    let limit = if is_last && entries.is_empty() {
                        self.window.last_batch_bytes()
                    } else {
                        self.window.batch_bytes()
                    };
                    let (series, bytes) = next_part(block, self.request, &list, &mut left, limit);
                    let leases = Some((self.window.lease(Stage::Chunks, bytes).await, Arc::clone(&listed)));
                    let part = SeriesSlice { list: Arc::clone(&list), series, origin: self.origin.clone() };
                    let block = Arc::clone(block);
                    let request = Arc::clone(self.request);
                    let listed = Some(Arc::clone(&held));
                    let read = async move {
                        let _turn = block.memory().reading.acquire().await;
                        Ok(Sent { batch: Batch { listed, ..Box::pin(fetch(&block, &request, part)).await? }, leases })
                    };
                    let _ = out.send(start(read));
                }
                // Decoding takes milliseconds. The batches that have arrived meanwhile must get to the merge.
                tokio::task::yield_now().await;
            }
        }
        Ok(())
    }
}

/// Begins a read in its own task, so that the response is received even while no task waits for it. Dropping the result aborts the task.
fn start<T: Send + 'static>(read: impl Future<Output = Result<T, ReadError>> + Send + 'static) -> Started<T> {
    let task = AbortOnDropHandle::new(tokio::spawn(downloads::follow(read)));
    let result = async {
        match task.await.map_err(tokio::task::JoinError::try_into_panic) {
            Ok(read) => read,
            Err(Ok(panic)) => std::panic::resume_unwind(panic),
            // The runtime is shutting down.
            Err(Err(_)) => std::future::pending().await,
        }
    };
    result.boxed()
}
