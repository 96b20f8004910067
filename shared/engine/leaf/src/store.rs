//! The data of a leaf.

use crate::{LeafRequest, SimpleAggregation, SimpleAnswer};
use farview_model::{Budget, Slots};
use farview_promql::divide::{Divisible, Division};
use farview_storeapi::{Holding, Store};
use futures::future::BoxFuture;
use std::sync::Arc;

/// A store whose series can be aggregated where they are.
pub trait LeafStore: Store {
    /// Reports whether the store returns all samples of these blocks of Prometheus when the slots are requested.
    fn has_blocks(&self, _: &Holding, _: Option<Slots>) -> bool {
        false
    }

    /// Returns a store with the blocks of [`LeafRequest::slot_identities`], if this one can read them at once.
    fn as_helper<'a>(&'a self, _: &'a LeafRequest) -> BoxFuture<'a, Option<Arc<dyn LeafStore>>> {
        Box::pin(async { None })
    }

    /// Reports whether the store knows [`kept_labels`](farview_storeapi::SelectRequest::kept_labels). It must then check the order of the
    /// series itself, and send each one in one piece.
    fn reduces_labels(&self) -> bool {
        false
    }

    /// Reports whether other replicas of a series in these slots may be in other slots.
    fn separates_replicas(&self, _: Option<Slots>) -> bool {
        false
    }

    /// Evaluates an aggregation without the engine. Returns `None` if the store cannot do that with the same result.
    fn aggregate<'a>(&'a self, _: &'a LeafRequest, _: &'a SimpleAggregation) -> BoxFuture<'a, Option<SimpleAnswer>> {
        Box::pin(async { None })
    }

    /// Passes steps of an aggregation on to leaves below this one. It is called in the context of the runtime, and may block.
    fn divide(&self, _: &LeafRequest, _: &Divisible, _: &Arc<Budget>) -> Division {
        Division::default()
    }
}
