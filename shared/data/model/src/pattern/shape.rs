//! Recognises patterns that can be tested without a regular expression engine.

use regex_syntax::hir::{Class, Hir, HirKind};

/// Maximum number of strings to which a pattern is expanded, in addition to one for each `|` in it.
const MAX_SET: usize = 256;
/// Maximum size of these strings together, in bytes.
const MAX_SET_BYTES: usize = 8 << 20;

/// The shape of an anchored pattern.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Shape {
    /// `.*`: every string.
    Any,
    /// `.+`: every string except for the empty one.
    NotEmpty,
    /// `a|b|c`: these strings, sorted.
    Set(Vec<String>),
    /// Literals with arbitrary text between them: `prefix.*part.*suffix`.
    Glob(Glob),
    /// One of several shapes: `a.*|b.*`.
    OneOf(Vec<Shape>),
    /// Any other pattern, with its literal prefix and suffix.
    Other {
        /// Common prefix of all matches.
        prefix: String,
        /// Common suffix of all matches.
        suffix: String,
    },
}

/// Literals in this order, with arbitrary text between them but not elsewhere.
#[derive(Debug, Clone, PartialEq, Default)]
pub(crate) struct Glob {
    prefix: String,
    middle: Vec<String>,
    suffix: String,
    /// Whether each gap between literals must be non-empty. There is one gap more than literals in the middle.
    filled: Vec<bool>,
}

impl Shape {
    /// Quickly parses the long lists of names that dashboards generate: `a|b|c`, `(a|b|c)`, `x-(a|b|c)-y`. Returns `None` for other
    /// patterns.
    pub(super) fn of_names(pattern: &str) -> Option<Self> {
        let mut set = Vec::new();
        let mut name = String::new();
        let mut before = None;
        let mut in_group = false;
        let mut chars = pattern.chars();
        while let Some(c) = chars.next() {
            match c {
                '|' if in_group || before.is_none() => set.push(std::mem::take(&mut name)),
                '(' if before.is_none() && set.is_empty() => {
                    before = Some(std::mem::take(&mut name));
                    in_group = true;
                }
                ')' if in_group => {
                    set.push(std::mem::take(&mut name));
                    in_group = false;
                }
                '\\' => name.push(chars.next().filter(char::is_ascii_punctuation)?),
                '.' | '^' | '$' | '*' | '+' | '?' | '|' | '(' | ')' | '[' | ']' | '{' | '}' => return None,
                c => name.push(c),
            }
        }
        match before {
            _ if in_group => return None,
            None => set.push(name),
            Some(before) => {
                let around = before.len() + name.len();
                if around > 0 && set.len().saturating_mul(around) > MAX_SET_BYTES {
                    return None;
                }
                if around > 0 {
                    set.iter_mut().for_each(|middle| *middle = format!("{before}{middle}{name}"));
                }
            }
        }
        Some(Self::of_set(set))
    }

    fn of_set(mut set: Vec<String>) -> Self {
        set.sort_unstable();
        set.dedup();
        Self::Set(set)
    }

    /// Returns the shape of a pattern. Its text is only used to count the alternatives.
    pub(super) fn of(hir: &Hir, pattern: &str) -> Self {
        Self::within(hir, MAX_SET + pattern.bytes().filter(|byte| *byte == b'|').count())
    }

    fn within(hir: &Hir, most: usize) -> Self {
        if let Some(set) = expand_set(hir, most) {
            return Self::of_set(set);
        }
        match gap(hir) {
            Some(false) => return Self::Any,
            Some(true) => return Self::NotEmpty,
            None => {}
        }
        match bare(hir).kind() {
            HirKind::Concat(parts) => Self::of_concat(parts),
            HirKind::Alternation(branches) => {
                let shapes: Vec<_> = branches.iter().map(|branch| Self::within(branch, most)).collect();
                if shapes.iter().all(Self::decides) { Self::OneOf(shapes) } else { Self::other(&[]) }
            }
            _ => Self::other(&[]),
        }
    }

    fn of_concat(hirs: &[Hir]) -> Self {
        let mut texts = vec![String::new()];
        let mut filled = Vec::new();
        for hir in hirs {
            match (gap(hir), text(hir)) {
                (Some(fill), _) => {
                    // Consecutive gaps are merged. A shape cannot represent that both must be non-empty.
                    let joined = texts.last().is_some_and(String::is_empty) && !filled.is_empty();
                    match filled.last_mut() {
                        Some(true) if joined && fill => return Self::other(hirs),
                        Some(last) if joined => *last |= fill,
                        _ => {
                            filled.push(fill);
                            texts.push(String::new());
                        }
                    }
                }
                (None, Some(more)) => {
                    if let Some(text) = texts.last_mut() {
                        text.push_str(more);
                    }
                }
                (None, None) => return Self::other(hirs),
            }
        }
        let suffix = texts.pop().unwrap_or_default();
        let mut texts = texts.into_iter();
        let prefix = texts.next().unwrap_or_default();
        Self::Glob(Glob { prefix, middle: texts.collect(), suffix, filled })
    }

    fn other(hirs: &[Hir]) -> Self {
        let joined = |hirs: &mut dyn Iterator<Item = &Hir>| hirs.map_while(text).map(str::to_owned).collect::<Vec<_>>();
        let mut suffix = joined(&mut hirs.iter().rev());
        suffix.reverse();
        Self::Other { prefix: joined(&mut hirs.iter()).concat(), suffix: suffix.concat() }
    }

    /// Returns whether [`Shape::may_match`] is exact.
    pub(super) fn decides(&self) -> bool {
        !matches!(self, Self::Other { .. })
    }

    /// Returns whether a string can match, as far as the shape decides this.
    #[inline]
    pub(super) fn may_match(&self, value: &str) -> bool {
        match self {
            Self::Any => true,
            Self::NotEmpty => !value.is_empty(),
            Self::Set(set) => match set.as_slice() {
                [one] => one == value,
                few if few.len() <= 8 => few.iter().any(|have| have == value),
                _ => set.binary_search_by(|have| have.as_str().cmp(value)).is_ok(),
            },
            Self::Glob(glob) => glob.is_match(value),
            Self::OneOf(shapes) => shapes.iter().any(|shape| shape.may_match(value)),
            Self::Other { prefix, suffix } => value.starts_with(prefix.as_str()) && value.ends_with(suffix.as_str()),
        }
    }

    /// Returns the strings, sorted, if the pattern matches only a known set of them.
    pub(crate) fn set(&self) -> Option<&[String]> {
        match self {
            Self::Set(set) => Some(set),
            _ => None,
        }
    }

    /// Returns the common prefix of all matches. It may be empty.
    pub(crate) fn prefix(&self) -> &str {
        match self {
            Self::Any | Self::NotEmpty => "",
            Self::Set(set) => {
                set.split_first().map_or("", |(first, rest)| rest.last().map_or(first, |last| shared(first, last)))
            }
            Self::Glob(glob) => &glob.prefix,
            Self::OneOf(shapes) => {
                let mut prefixes = shapes.iter().map(Self::prefix);
                let first = prefixes.next().unwrap_or("");
                prefixes.fold(first, shared)
            }
            Self::Other { prefix, .. } => prefix,
        }
    }
}

impl Glob {
    fn is_match(&self, value: &str) -> bool {
        let Some(rest) = value.strip_prefix(self.prefix.as_str()) else { return false };
        let Some(mut rest) = rest.strip_suffix(self.suffix.as_str()) else { return false };
        // The leftmost position of each literal leaves the most space for the next ones.
        for (part, fill) in self.middle.iter().zip(&self.filled) {
            let Some(from) = skip(rest, *fill) else { return false };
            match from.find(part.as_str()) {
                Some(at) => rest = &from[at + part.len()..],
                None => return false,
            }
        }
        self.filled.last().is_none_or(|fill| skip(rest, *fill).is_some())
    }
}

/// Skips one character if `fill` is set, because the gap must be non-empty.
fn skip(text: &str, fill: bool) -> Option<&str> {
    if !fill {
        return Some(text);
    }
    let first = text.chars().next()?;
    Some(&text[first.len_utf8()..])
}

/// Returns the longest common prefix.
fn shared<'a>(a: &'a str, b: &str) -> &'a str {
    let len = a.chars().zip(b.chars()).take_while(|(x, y)| x == y).map(|(x, _)| x.len_utf8()).sum();
    &a[..len]
}

/// Returns the expression within any groups.
fn bare(hir: &Hir) -> &Hir {
    match hir.kind() {
        HirKind::Capture(capture) => bare(&capture.sub),
        _ => hir,
    }
}

fn text(hir: &Hir) -> Option<&str> {
    match bare(hir).kind() {
        HirKind::Literal(literal) => std::str::from_utf8(&literal.0).ok(),
        _ => None,
    }
}

/// Returns `Some(false)` for `.*`, and `Some(true)` for `.+`, which must be non-empty.
fn gap(hir: &Hir) -> Option<bool> {
    let HirKind::Repetition(repetition) = bare(hir).kind() else { return None };
    let HirKind::Class(Class::Unicode(class)) = bare(&repetition.sub).kind() else { return None };
    let all = matches!(class.ranges(), [range] if range.start() == '\0' && range.end() == char::MAX);
    match (repetition.min, repetition.max) {
        (0, None) if all => Some(false),
        (1, None) if all => Some(true),
        _ => None,
    }
}

/// Returns all strings that match if there are at most `most`.
fn expand_set(hir: &Hir, most: usize) -> Option<Vec<String>> {
    match hir.kind() {
        HirKind::Empty => Some(vec![String::new()]),
        HirKind::Literal(literal) => Some(vec![std::str::from_utf8(&literal.0).ok()?.to_owned()]),
        HirKind::Class(Class::Unicode(class)) => {
            let size: usize = class.ranges().iter().map(|range| range.len()).sum();
            (size <= most).then(|| {
                class.ranges().iter().flat_map(|range| range.start()..=range.end()).map(String::from).collect()
            })
        }
        HirKind::Capture(capture) => expand_set(&capture.sub, most),
        HirKind::Repetition(repetition) if (repetition.min, repetition.max) == (0, Some(1)) => {
            let mut set = expand_set(&repetition.sub, most)?;
            set.push(String::new());
            (set.len() <= most).then_some(set)
        }
        HirKind::Alternation(branches) => branches.iter().try_fold(Vec::new(), |mut set, branch| {
            set.append(&mut expand_set(branch, most)?);
            (set.len() <= most).then_some(set)
        }),
        HirKind::Concat(parts) => parts.iter().try_fold(vec![String::new()], |set, part| {
            let next = expand_set(part, most)?;
            let bytes = |set: &[String]| set.iter().map(String::len).sum::<usize>();
            let all = bytes(&set).saturating_mul(next.len()).saturating_add(bytes(&next).saturating_mul(set.len()));
            (set.len() * next.len() <= most && all <= MAX_SET_BYTES)
                .then(|| set.iter().flat_map(|head| next.iter().map(move |tail| format!("{head}{tail}"))).collect())
        }),
        HirKind::Class(Class::Bytes(_)) | HirKind::Look(_) | HirKind::Repetition(_) => None,
    }
}
