//! A value that the metadata of many blocks have in common, such as their external labels.

use serde::{Deserialize, Serialize};
use std::collections::HashSet;
use std::hash::Hash;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

/// A value that is copied when it is changed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Shared<T>(Arc<T>);

impl<T: Clone + Eq + Hash> Shared<T> {
    /// Uses the memory of an equal value in `known`, or adds this one.
    pub fn intern(&mut self, known: &mut HashSet<Self>) {
        match known.get(self) {
            Some(equal) => *self = equal.clone(),
            None => _ = known.insert(self.clone()),
        }
    }

    /// Returns whether another owner uses its memory.
    pub fn is_shared(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }
}

impl<T> From<T> for Shared<T> {
    fn from(value: T) -> Self {
        Self(Arc::new(value))
    }
}

impl<T: FromIterator<I>, I> FromIterator<I> for Shared<T> {
    fn from_iter<A: IntoIterator<Item = I>>(all: A) -> Self {
        T::from_iter(all).into()
    }
}

impl<T> Deref for Shared<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T: Clone> DerefMut for Shared<T> {
    fn deref_mut(&mut self) -> &mut T {
        Arc::make_mut(&mut self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_values_share_their_memory_until_one_changes() {
        let mut known = HashSet::new();
        let mut all = [vec![1], vec![1]].map(Shared::from);
        all.iter_mut().for_each(|one| one.intern(&mut known));
        assert_eq!(all[0].as_ptr(), all[1].as_ptr());
        all[0].push(2);
        assert_eq!(all.map(|one| one.len()), [2, 1]);
    }
}
