//! Keeps the text of each label once. The series of a mesh have about 30 labels, and share most of them with hundreds of others.

use hashbrown::HashSet;
use std::sync::Arc;

/// Memory of a label without its texts, in bytes.
const OVERHEAD: usize = 96;

/// The name and the value of a label.
pub(super) type Label = Arc<(String, String)>;

#[derive(Default)]
pub(super) struct LabelPool {
    all: HashSet<Label>,
    /// A buffer for searching.
    wanted: (String, String),
    bytes: usize,
}

fn size((name, value): &(String, String)) -> usize {
    OVERHEAD + name.len() + value.len()
}

impl LabelPool {
    /// Returns an estimate of the memory, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn intern(&mut self, name: &str, value: &str) -> Label {
        name.clone_into(&mut self.wanted.0);
        value.clone_into(&mut self.wanted.1);
        Arc::clone(self.all.get_or_insert_with(&self.wanted, |wanted| {
            self.bytes += size(wanted);
            Arc::new(wanted.clone())
        }))
    }

    /// Frees a label if no other series has it.
    pub(super) fn release(&mut self, label: Label) {
        if Arc::strong_count(&label) == 2 && self.all.remove(&label) {
            self.bytes -= size(&label);
        }
    }
}
