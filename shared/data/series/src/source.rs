//! The origin of the samples in a chunk.

use farview_model::{Labels, LabelsBuilder};
use std::cmp::Ordering;

/// The origin of a chunk. Chunks with equal sources belong to one sequence of scrapes. Chunks with different sources
/// are combined as described in [`combine`](crate::combine).
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Source {
    /// The replica labels that were removed from the series, with their values; empty if there were none.
    pub replica: Labels,
    /// Resolution of the data, in ms; 0 for raw samples.
    pub resolution: i64,
    /// Address of the endpoint that returned the chunk; empty on the server that reads it from its own storage.
    pub endpoint: String,
    /// Whether a receiver of Thanos has stored the samples. One of Farview may then have the other ones of the series.
    /// Not all chunks of a source need to know that.
    pub is_of_thanos_receiver: bool,
}

impl Source {
    /// Reports whether the chunks of two sources belong to one sequence of scrapes.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.resolution == other.resolution && self.replica == other.replica && self.endpoint == other.endpoint
    }

    /// Reports whether a replica label tells receivers of Thanos apart. In a series, a label with this name tells their senders apart.
    pub(crate) fn names_receiver(&self, label: &str) -> bool {
        self.is_of_thanos_receiver && self.replica.get(label).is_some() && !label.starts_with("receive")
    }

    /// Returns the replica labels of a series from which the labels `removed` were removed, or overridden by `external` ones.
    pub fn replica_with(&self, removed: &Labels, external: &Labels) -> Labels {
        let mut replica = LabelsBuilder::new(&self.replica);
        for (name, value) in removed.iter() {
            match external.get(name) {
                Some(receiver) if self.names_receiver(name) => {
                    replica.set(&format!("receive_{name}"), receiver).set(name, value)
                }
                // Prometheus uses the same prefix for scraped labels that conflict with target labels.
                Some(_) => replica.set(&format!("exported_{name}"), value),
                None => replica.set(name, value),
            };
        }
        replica.build()
    }

    /// Reports whether a replica label is that of a receiver. The charts of Thanos give it the name of the pod as its value.
    pub fn is_receiver_label(name: &str, value: &str) -> bool {
        name.starts_with("receive")
            || !name.starts_with("prometheus") && (value.contains("receive") || value.contains("ingest"))
    }

    /// Reports whether a replica label is that of a ruler. Its value is usually the name of the pod.
    pub fn is_ruler_label(name: &str, value: &str) -> bool {
        name.contains("rule") || !name.starts_with("prometheus") && value.contains("rule")
    }
}

impl PartialOrd for Source {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Source {
    /// Orders sources by preference: finer resolution first, then sources with replica labels, then the label values,
    /// then the address.
    fn cmp(&self, other: &Self) -> Ordering {
        let key = |source: &Self| (source.resolution, source.replica.is_empty());
        let by_key = key(self).cmp(&key(other));
        let by_name =
            by_key.then_with(|| self.replica.cmp(&other.replica)).then_with(|| self.endpoint.cmp(&other.endpoint));
        by_name.then(self.is_of_thanos_receiver.cmp(&other.is_of_thanos_receiver))
    }
}
