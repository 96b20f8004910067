//! The messages of an answer.

use farview_promql::annotations::{Annotations, Severity};

/// Warnings, infos and completeness of an answer.
#[derive(Debug, Default, Clone)]
pub(crate) struct Notes {
    pub(crate) warnings: Vec<String>,
    pub(crate) infos: Vec<String>,
    pub(crate) complete: bool,
}

impl Notes {
    /// The notes of a complete answer without messages.
    pub(crate) const COMPLETE: Self = Self { warnings: Vec::new(), infos: Vec::new(), complete: true };

    /// Combines the notes of the parts of an answer.
    pub(crate) fn merged(parts: impl IntoIterator<Item = Self>) -> Self {
        let mut all = Self::COMPLETE;
        for part in parts {
            all.complete &= part.complete;
            all.warnings.extend(part.warnings);
            all.infos.extend(part.infos);
        }
        for texts in [&mut all.warnings, &mut all.infos] {
            let mut seen = std::collections::HashSet::new();
            texts.retain(|text| seen.insert(text.clone()));
        }
        all
    }

    /// Adds the annotations of the evaluation.
    pub(crate) fn with(mut self, annotations: &Annotations, query: &str) -> Self {
        for (texts, severity) in [(&mut self.warnings, Severity::Warning), (&mut self.infos, Severity::Info)] {
            let shown = annotations.shown(severity, query);
            texts.retain(|text| !shown.contains(text));
            texts.extend(shown);
        }
        self
    }
}
