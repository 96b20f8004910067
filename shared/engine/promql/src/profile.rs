//! The operator tree that `explain` and `analyze` return.

use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Records the operators while they are built, and with `analyze` also their cost.
#[derive(Debug, Default)]
pub(crate) struct Profile(Option<Mutex<Recording>>);

#[derive(Debug, Default)]
struct Recording {
    analyze: bool,
    nodes: Vec<RecordedNode>,
    current: Option<usize>,
}

#[derive(Debug)]
struct RecordedNode {
    name: String,
    parent: Option<usize>,
    cost: Arc<Cost>,
    placements: Vec<Placement>,
}

#[derive(Debug, Default)]
pub(crate) struct Cost {
    pub(crate) nanos: AtomicU64,
    pub(crate) series: AtomicU64,
    pub(crate) samples: AtomicU64,
    /// Number of samples that a selector processed.
    pub(crate) read: AtomicU64,
}

/// Counts the samples that a selector processes, if the query is analyzed.
#[derive(Debug, Clone, Default)]
pub(crate) struct Reader(Option<Arc<Cost>>);

impl Reader {
    pub(crate) fn add(&self, samples: u64) {
        if let Some(cost) = &self.0 {
            cost.read.fetch_add(samples, Ordering::Relaxed);
        }
    }
}

/// An operator of a query, with its cost if the query was analyzed.
#[derive(Debug, Clone, Default, PartialEq, serde::Serialize)]
pub struct OperatorNode {
    /// Description of the operator: `[vectorSelector] up`, `[aggregate] sum by (job)`.
    pub name: String,
    /// Time spent in the operator and its children, in ns.
    pub nanos: u64,
    /// Number of series returned.
    pub series: u64,
    /// Number of samples returned; for a selector, the number of samples processed.
    pub samples: u64,
    /// The places where the steps of an aggregation are evaluated.
    #[serde(skip)]
    pub placements: Vec<Placement>,
    /// The operators that provide the input.
    pub children: Vec<OperatorNode>,
}

/// The position of an operator in the recording while its children are built.
pub(crate) struct Entered(Option<(usize, Option<usize>)>);

impl Profile {
    pub(crate) fn recording(analyze: bool) -> Self {
        Self(Some(Mutex::new(Recording { analyze, ..Recording::default() })))
    }

    pub(crate) fn enter(&self, name: impl FnOnce() -> String) -> Entered {
        let Some(recording) = &self.0 else { return Entered(None) };
        let mut recording = recording.lock();
        let parent = recording.current;
        recording.nodes.push(RecordedNode { name: name(), parent, cost: Arc::default(), placements: Vec::new() });
        let at = recording.nodes.len() - 1;
        recording.current = Some(at);
        Entered(Some((at, parent)))
    }

    pub(crate) fn is_recording(&self) -> bool {
        self.0.is_some()
    }

    /// Records where the aggregation that is being built is evaluated. Below an aggregation that leaves evaluate completely, there
    /// is nothing left to decide.
    pub(crate) fn place(&self, placements: impl FnOnce() -> Vec<Placement>) {
        let Some(recording) = &self.0 else { return };
        let Recording { nodes, current: Some(current), .. } = &mut *recording.lock() else { return };
        let mut above =
            std::iter::successors(nodes[*current].parent, |at| nodes[*at].parent).map(|at| &nodes[at].placements);
        let inherited = above.find(|all| !all.is_empty() && all.iter().all(|one| one.reason.is_none())).cloned();
        nodes[*current].placements = inherited.unwrap_or_else(placements);
    }

    /// Returns the sample counter for the selector that is being built.
    pub(crate) fn reader(&self) -> Reader {
        let recording = self.0.as_ref().map(|recording| recording.lock()).filter(|recording| recording.analyze);
        Reader(recording.and_then(|recording| Some(Arc::clone(&recording.nodes[recording.current?].cost))))
    }

    /// Ends the building of an operator. Returns where to record its cost, if the query is analyzed.
    pub(crate) fn left(&self, entered: Entered) -> Option<Arc<Cost>> {
        let (Some(recording), Entered(Some((at, parent)))) = (&self.0, entered) else { return None };
        let mut recording = recording.lock();
        recording.current = parent;
        recording.analyze.then(|| Arc::clone(&recording.nodes[at].cost))
    }

    /// Returns the operator tree, if it was recorded.
    pub(crate) fn tree(&self) -> Option<OperatorNode> {
        let recording = self.0.as_ref()?.lock();
        Some(recording.subtree(0))
    }
}

impl Recording {
    fn subtree(&self, at: usize) -> OperatorNode {
        let Some(node) = self.nodes.get(at) else { return OperatorNode::default() };
        let children = (at + 1..self.nodes.len()).filter(|i| self.nodes[*i].parent == Some(at));
        OperatorNode {
            name: node.name.clone(),
            nanos: node.cost.nanos.load(Ordering::Relaxed),
            series: node.cost.series.load(Ordering::Relaxed),
            samples: match node.cost.read.load(Ordering::Relaxed) {
                0 => node.cost.samples.load(Ordering::Relaxed),
                read => read,
            },
            placements: node.placements.clone(),
            children: children.map(|i| self.subtree(i)).collect(),
        }
    }
}

/// The place where some steps of an aggregation are evaluated, for `explain`.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
pub struct Placement {
    /// Time of the first step, in the format of RFC 3339.
    pub from: String,
    /// Time of the last step.
    pub to: String,
    /// Number of steps.
    pub steps: usize,
    /// The leaves. Empty if the steps are computed from series.
    pub leaves: Vec<String>,
    /// The reason why they are computed from series.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}
