//! The interface of a store.

use crate::{Frame, LabelsRequest, SelectRequest, StoreError};
use async_trait::async_trait;
use farview_model::Warnings;
use futures::Stream;
use std::pin::Pin;

/// The frames of a response. Series are sorted by labels, after replica labels have been removed. A series can continue
/// in the next frame. Warnings and hints can occur anywhere. The stream ends after an error; if it ends without one,
/// the response is complete.
pub type SelectStream = Pin<Box<dyn Stream<Item = Result<Frame, StoreError>> + Send>>;

/// Label names or values, sorted and without duplicates.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LabelsAnswer {
    /// The names or values.
    pub values: Vec<String>,
    /// Warnings about missing data.
    pub warnings: Warnings,
}

/// An implementation of StoreAPI, such as a sidecar, a store gateway or a query service.
///
/// # Cancellation
/// Futures and streams can be dropped at any point if the client cancels the request.
#[async_trait]
pub trait Store: Send + Sync + 'static {
    /// Returns the matching series.
    ///
    /// # Errors
    /// [`StoreError`] if the request fails completely. Later errors are returned through the stream.
    async fn select(&self, request: SelectRequest) -> Result<SelectStream, StoreError>;

    /// Returns the label names of the matching series.
    ///
    /// # Errors
    /// [`StoreError`] if the request fails.
    async fn label_names(&self, request: LabelsRequest) -> Result<LabelsAnswer, StoreError>;

    /// Returns the values of the label `request.label` in the matching series.
    ///
    /// # Errors
    /// [`StoreError`] if the request fails.
    async fn label_values(&self, request: LabelsRequest) -> Result<LabelsAnswer, StoreError>;
}
