//! The warnings of a response.

use std::collections::BTreeSet;

/// The warnings of a response, sorted and without duplicates. They are not errors: the response is valid, and the warnings describe what
/// it lacks.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Warnings(BTreeSet<String>);

impl Warnings {
    /// Adds a warning.
    pub fn add(&mut self, text: impl Into<String>) {
        self.0.insert(text.into());
    }

    /// Adds all warnings of `other`.
    pub fn merge(&mut self, other: Self) {
        self.0.extend(other.0);
    }

    /// Returns whether there are no warnings.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the warnings in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(String::as_str)
    }
}
