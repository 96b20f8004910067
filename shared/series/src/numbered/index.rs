//! Reads the labels of the series in an index as numbers.

use super::sets::LabelSets;
use farview_model::Labels;
use farview_tsdb::FormatError;
use farview_tsdb::index::{SeriesEntry, Symbols};

/// Number of symbols whose numbers are cached.
const CACHED_SYMBOLS: usize = 1_024;

/// Collects the labels of series of one index. Consecutive series have most of their symbols in common, so only the others are looked up.
#[derive(Debug)]
pub struct IndexLabels<'a> {
    symbols: &'a Symbols,
    sets: LabelSets,
    expected: usize,
    /// References of symbols with their numbers, by reference modulo [`CACHED_SYMBOLS`].
    cached: Vec<Option<(u32, u32)>>,
    added: Vec<[u32; 2]>,
    /// The labels of the series that was read last.
    current: Vec<[u32; 2]>,
    /// Its symbols, each with its index in `current`. Empty unless each of them is there.
    previous: Vec<((u32, u32), usize)>,
}

impl<'a> IndexLabels<'a> {
    /// Creates a reader for up to `expected` series. Each of them gets the labels `added`, which replace those with the same names.
    pub fn new(symbols: &'a Symbols, added: &Labels, expected: usize) -> Self {
        let mut sets = LabelSets::default();
        let added = added.iter().map(|(name, value)| [name, value].map(|text| sets.texts.push(text))).collect();
        let (cached, current, previous) = (vec![None; CACHED_SYMBOLS], Vec::new(), Vec::new());
        Self { symbols, sets, expected, cached, added, current, previous }
    }

    /// Reads the labels of a series, and returns whether they are sorted and unique in the index. Prometheus up to 2.8 wrote labels in
    /// the order in which it received them. If a label occurs twice, the first value is used.
    ///
    /// # Errors
    /// [`FormatError`] if a symbol does not exist.
    pub fn read(&mut self, series: &SeriesEntry) -> Result<bool, FormatError> {
        if self.replace_values(series)? {
            return Ok(true);
        }
        self.previous.clear();
        self.current.clone_from(&self.added);
        for (name, value) in &series.labels {
            let numbers = [self.number(*name)?, self.number(*value)?];
            self.current.push(numbers);
        }
        let (texts, current) = (&self.sets.texts, &mut self.current);
        let is_sorted = current[self.added.len()..].is_sorted_by(|a, b| texts.get(a[0]) < texts.get(b[0]));
        current.sort_by_key(|[name, _]| texts.get(*name));
        current.dedup_by_key(|[name, _]| texts.get(*name));
        current.retain(|[_, value]| !texts.get(*value).is_empty());
        if is_sorted && current.len() == series.labels.len() + self.added.len() {
            let own = (0..current.len()).filter(|at| !self.added.contains(&current[*at]));
            self.previous.extend(series.labels.iter().copied().zip(own));
        }
        Ok(is_sorted)
    }

    /// Updates the current labels, and returns true, if a series has the same names as the previous one.
    fn replace_values(&mut self, series: &SeriesEntry) -> Result<bool, FormatError> {
        if self.previous.is_empty() || self.previous.len() != series.labels.len() {
            return Ok(false);
        }
        for (index, &(name, value)) in series.labels.iter().enumerate() {
            let (known, at) = self.previous[index];
            if (name, value) != known {
                let number = self.number(value)?;
                if name != known.0 || self.sets.texts.get(number).is_empty() {
                    return Ok(false);
                }
                (self.previous[index].0.1, self.current[at][1]) = (value, number);
            }
        }
        Ok(true)
    }

    fn number(&mut self, reference: u32) -> Result<u32, FormatError> {
        let cached = &mut self.cached[reference as usize % CACHED_SYMBOLS];
        match *cached {
            Some((known, number)) if known == reference => Ok(number),
            _ => Ok(cached.insert((reference, self.sets.texts.push(self.symbols.get(reference)?))).1),
        }
    }

    /// Returns a value of the series that was read last, or an empty string.
    pub fn value(&self, name: &str) -> &str {
        self.sets.texts.pairs(&self.current).find(|(other, _)| *other == name).map_or("", |(_, value)| value)
    }

    /// Returns the labels of the series that was read last.
    pub fn labels(&self) -> Labels {
        self.sets.texts.labels(&self.current)
    }

    /// Appends the series that was read last to the list.
    pub fn keep(&mut self) {
        self.sets.push_numbers(&self.current, self.expected);
    }

    /// Returns the list.
    pub fn finish(self) -> LabelSets {
        self.sets
    }
}
