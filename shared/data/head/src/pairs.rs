//! The labels of a stream. Each pair of name and value is kept once, and a series has only the numbers of its pairs.

use crate::wire::{Reader, put_bytes};
use std::cmp::Ordering;
use std::sync::Arc;

/// Number of pairs in a page.
const PAGE: usize = 1024;

#[derive(Debug, Clone)]
struct Pair {
    /// The name, followed by the value.
    text: Arc<str>,
    name_len: u32,
}

/// The pairs by their numbers. A clone shares the pages, so that queries can read labels while new series are added.
#[derive(Debug, Clone, Default)]
pub(crate) struct Pairs(Vec<Arc<Vec<Pair>>>);

impl Pairs {
    /// Adds a pair. Its number is that of the previous one plus 1.
    pub(crate) fn push(&mut self, name: &str, value: &str) {
        let pair = Pair { text: [name, value].concat().into(), name_len: name.len() as u32 };
        match self.0.last_mut().filter(|page| page.len() < PAGE) {
            Some(page) => Arc::make_mut(page).push(pair),
            None => self.0.push(Arc::new(vec![pair])),
        }
    }

    pub(crate) fn get(&self, number: u32) -> (&str, &str) {
        let pair = &self.0[number as usize / PAGE][number as usize % PAGE];
        pair.text.split_at(pair.name_len as usize)
    }

    /// Returns the labels of a series.
    pub(crate) fn of<'a>(&'a self, labels: &'a [u8]) -> impl Iterator<Item = (&'a str, &'a str)> + Clone {
        numbers(labels).map(|number| self.get(number))
    }

    /// Compares the labels of two series like [`Labels`](farview_model::Labels).
    pub(crate) fn compare(&self, a: &[u8], b: &[u8]) -> Ordering {
        let different = numbers(a).zip(numbers(b)).find(|(a, b)| a != b);
        different.map_or(a.len().cmp(&b.len()), |(a, b)| self.get(a).cmp(&self.get(b)))
    }
}

/// The numbers of the pairs of many series. An allocation for each series would take half as much again.
#[derive(Debug, Default)]
pub(crate) struct Sets(Vec<u8>);

impl Sets {
    /// Adds the varints of a series, and returns their position.
    pub(crate) fn push(&mut self, labels: &[u8]) -> usize {
        let position = self.0.len();
        put_bytes(&mut self.0, labels);
        position
    }

    pub(crate) fn get(&self, position: usize) -> &[u8] {
        Reader(&self.0[position..]).bytes().expect("the position is from `push`")
    }
}

/// Returns the numbers in a sequence of varints.
pub(crate) fn numbers(data: &[u8]) -> impl Iterator<Item = u32> + Clone {
    let mut data = Reader(data);
    std::iter::from_fn(move || data.unsigned().ok().map(|number| number as u32))
}
