//! Gives equal labels of all inputs the same number, and turns merged series into texts.

use crate::numbered::sets::Texts;
use farview_model::Labels;
use farview_model::labels::LabelsTemplate;
use hashbrown::{DefaultHashBuilder, HashMap, HashTable};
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
    /// The first label with each name.
    firsts: HashMap<String, u32>,
    /// For each label, the first one with its name, and its role.
    names: Vec<u32>,
    roles: Vec<Role>,
    /// The last result, as numbers, as a template and as a set.
    previous: Vec<u32>,
    template: LabelsTemplate,
    last: Labels,
    reduced: Vec<u32>,
}

impl Dictionary {
    pub(super) fn new(kept: Option<Arc<[String]>>) -> Self {
        Self { kept, ..Self::default() }
    }

    /// Returns an empty dictionary with the same settings.
    pub(super) fn emptied(&self) -> Self {
        Self::new(self.kept.clone())
    }

    /// Returns the number for a label of `source`.
    #[inline(never)]
    pub(super) fn number(&mut self, source: &Texts, label: u32) -> u32 {
        let text @ (name, _) = source.get(label);
        let texts = &mut self.texts;
        let hasher = &self.hasher;
        let hash = hasher.hash_one(text);
        if let Some(number) = self.numbers.find(hash, |number| texts.get(*number) == text) {
            return *number;
        }
        let number = texts.push(text);
        self.numbers.insert_unique(hash, number, |number| hasher.hash_one(texts.get(*number)));
        self.names.push(*self.firsts.entry_ref(name).or_insert(number));
        self.roles.push(match name {
            "__type__" | "__unit__" => Role::Metadata,
            _ if self.kept.iter().flat_map(|kept| kept.iter()).any(|kept| kept == name) => Role::Kept,
            _ => Role::Dropped,
        });
        number
    }

    #[inline]
    fn has_same_name(&self, a: u32, b: u32) -> bool {
        self.names[a as usize] == self.names[b as usize]
    }

    /// Compares label sets like [`Labels`].
    #[inline]
    pub(super) fn compare(&self, a: &[u32], b: &[u32]) -> Ordering {
        let same = 8 * a.as_chunks::<8>().0.iter().zip(b.as_chunks::<8>().0).take_while(|(a, b)| a == b).count();
        match a[same..].iter().zip(&b[same..]).find(|(a, b)| a != b) {
            Some((a, b)) if self.has_same_name(*a, *b) => self.texts.value(*a).cmp(self.texts.value(*b)),
            Some((a, b)) => self.texts.name(*a).cmp(self.texts.name(*b)),
            None => a.len().cmp(&b.len()),
        }
    }

    /// Returns the kept labels of the next merged series.
    pub(super) fn labels(&mut self, all: &[u32]) -> Labels {
        self.reduced.clear();
        for label in if self.kept.is_some() { all } else { &[] } {
            match self.roles[*label as usize] {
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
        if labels.len() == self.previous.len() && pairs().all(|(new, old)| self.has_same_name(*new, *old)) {
            let changes = pairs().enumerate().filter(|(_, (new, old))| new != old);
            self.template.replace(changes.map(|(at, (new, _))| (at, self.texts.value(*new))));
        } else {
            self.template.reset(self.texts.pairs(labels));
        }
        labels.clone_into(&mut self.previous);
        self.last = self.template.labels();
        self.last.clone()
    }
}
