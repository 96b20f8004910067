//! Gives equal texts of all inputs the same number, and turns merged series into texts.

use crate::numbered::sets::Texts;
use farview_model::Labels;
use farview_model::labels::LabelsTemplate;
use hashbrown::{DefaultHashBuilder, HashTable};
use std::cmp::Ordering;
use std::hash::BuildHasher;
use std::sync::Arc;

/// The effect of a label name on a reduced label set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Role {
    Dropped,
    Kept,
    /// PromQL removes it together with the metric name, and then needs all labels to find duplicates.
    Metadata,
}

#[derive(Debug, Default)]
pub(super) struct Dictionary {
    pub(super) texts: Texts,
    numbers: HashTable<u32>,
    hasher: DefaultHashBuilder,
    /// The names of the labels that the result has; `None` for all.
    kept: Option<Arc<[String]>>,
    /// The role of each text as a name.
    roles: Vec<Role>,
    /// The last result, as numbers, as a template and as a set.
    previous: Vec<[u32; 2]>,
    template: LabelsTemplate,
    last: Labels,
    reduced: Vec<[u32; 2]>,
}

impl Dictionary {
    pub(super) fn new(kept: Option<Arc<[String]>>) -> Self {
        Self { kept, ..Self::default() }
    }

    /// Returns an empty dictionary with the same settings.
    pub(super) fn emptied(&self) -> Self {
        Self::new(self.kept.clone())
    }

    pub(super) fn number(&mut self, text: &str) -> u32 {
        let (texts, hasher) = (&mut self.texts, &self.hasher);
        let hash = hasher.hash_one(text);
        if let Some(number) = self.numbers.find(hash, |number| texts.get(*number) == text) {
            return *number;
        }
        let number = texts.push(text);
        self.numbers.insert_unique(hash, number, |number| hasher.hash_one(texts.get(*number)));
        self.roles.push(match text {
            "__type__" | "__unit__" => Role::Metadata,
            _ if self.kept.iter().flat_map(|kept| kept.iter()).any(|name| name == text) => Role::Kept,
            _ => Role::Dropped,
        });
        number
    }

    /// Compares label sets like [`Labels`].
    #[inline]
    pub(super) fn compare(&self, a: &[[u32; 2]], b: &[[u32; 2]]) -> Ordering {
        let (a, b) = (a.as_flattened(), b.as_flattened());
        let same = 8 * a.as_chunks::<8>().0.iter().zip(b.as_chunks::<8>().0).take_while(|(a, b)| a == b).count();
        match a[same..].iter().zip(&b[same..]).find(|(a, b)| a != b) {
            Some((a, b)) => self.texts.get(*a).cmp(self.texts.get(*b)),
            None => a.len().cmp(&b.len()),
        }
    }

    /// Returns the kept labels of the next merged series.
    pub(super) fn labels(&mut self, all: &[[u32; 2]]) -> Labels {
        self.reduced.clear();
        for label in if self.kept.is_some() { all } else { &[] } {
            match self.roles[label[0] as usize] {
                Role::Dropped => {}
                Role::Kept => self.reduced.push(*label),
                Role::Metadata => self.kept = None,
            }
        }
        let labels = if self.kept.is_some() { &self.reduced[..] } else { all };
        if labels == self.previous {
            return self.last.clone();
        }
        let pairs = || labels.iter().zip(&self.previous);
        if labels.len() == self.previous.len() && pairs().all(|(new, old)| new[0] == old[0]) {
            let changes = pairs().enumerate().filter(|(_, (new, old))| new[1] != old[1]);
            self.template.replace(changes.map(|(at, (new, _))| (at, self.texts.get(new[1]))));
        } else {
            self.template.reset(self.texts.pairs(labels));
        }
        labels.clone_into(&mut self.previous);
        self.last = self.template.labels();
        self.last.clone()
    }
}
