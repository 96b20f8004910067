//! The predefined functions of Go's templates: comparisons, indexing and escaping.

use super::value::{IntType, Value};
use farview_model::quote::quote_char;
use std::cmp::Ordering;
use std::rc::Rc;

const BAD_TYPE: &str = "invalid type for comparison";

fn is_basic(value: &Value) -> bool {
    matches!(value, Value::Bool(_) | Value::Int(..) | Value::Float(_) | Value::Text(_) | Value::Html(_))
}

/// Compares values of the same basic kind. The result is `None` for NaN.
fn compare(a: &Value, b: &Value) -> Result<Option<Ordering>, String> {
    match (a, b) {
        (Value::Bool(a), Value::Bool(b)) => Ok(a.partial_cmp(b)),
        (Value::Int(a, _), Value::Int(b, _)) => Ok(a.partial_cmp(b)),
        (Value::Float(a), Value::Float(b)) => Ok(a.partial_cmp(b)),
        (Value::Text(a) | Value::Html(a), Value::Text(b) | Value::Html(b)) => Ok(a.partial_cmp(b)),
        _ => Err(format!("incompatible types for comparison: {} and {}", a.type_name(), b.type_name())),
    }
}

pub(super) fn equals_any(a: &Value, others: &[Value]) -> Result<bool, String> {
    if others.is_empty() {
        return Err("missing argument for comparison".to_owned());
    }
    for b in others {
        let is_equal = match (a, b) {
            (Value::Nil, Value::Nil) => true,
            (Value::Nil, _) | (_, Value::Nil) => false,
            (Value::Sample(a), Value::Sample(b)) => Rc::ptr_eq(a, b),
            (Value::Time(a), Value::Time(b)) => a == b,
            _ if is_basic(a) || is_basic(b) => compare(a, b)? == Some(Ordering::Equal),
            _ => return Err(format!("non-comparable type {}", b.type_name())),
        };
        if is_equal {
            return Ok(true);
        }
    }
    Ok(false)
}

pub(super) fn less(a: &Value, b: &Value, or_equal: bool) -> Result<bool, String> {
    if !is_basic(a) || !is_basic(b) || matches!((a, b), (Value::Bool(_), Value::Bool(_))) {
        return Err(BAD_TYPE.to_owned());
    }
    Ok(compare(a, b)?.is_some_and(|order| order.is_lt() || (or_equal && order.is_eq())))
}

/// Converts an index, which may be equal to the length.
fn position(index: &Value, length: usize) -> Result<usize, String> {
    match index {
        Value::Int(index, _) => usize::try_from(*index)
            .ok()
            .filter(|at| *at <= length)
            .ok_or_else(|| format!("index out of range: {index}")),
        Value::Nil => Err("cannot index slice/array with nil".to_owned()),
        _ => Err(format!("cannot index slice/array with type {}", index.type_name())),
    }
}

pub(super) fn index(item: &Value, key: &Value) -> Result<Value, String> {
    match (item, key) {
        (Value::Nil, _) => Err("index of untyped nil".to_owned()),
        (Value::Labels(_) | Value::Map(_), Value::Text(name)) => Ok(item.field(name).unwrap_or(Value::Nil)),
        (Value::Labels(_) | Value::Map(_), _) => Err(format!("value has type {}; should be string", key.type_name())),
        (Value::Vector(samples), _) => {
            let sample = samples.get(position(key, samples.len())?).ok_or("reflect: slice index out of range")?;
            Ok(Value::Sample(Rc::clone(sample)))
        }
        (Value::Text(text) | Value::Html(text), _) => {
            let byte = text.as_bytes().get(position(key, text.len())?).ok_or("reflect: string index out of range")?;
            Ok(Value::Int((*byte).into(), IntType::Byte))
        }
        _ => Err(format!("can't index item of type {}", item.type_name())),
    }
}

pub(super) fn slice(item: &Value, indexes: &[Value]) -> Result<Value, String> {
    let length = match item {
        Value::Nil => return Err("slice of untyped nil".to_owned()),
        _ if indexes.len() > 3 => return Err(format!("too many slice indexes: {}", indexes.len())),
        Value::Text(_) | Value::Html(_) if indexes.len() == 3 => return Err("cannot 3-index slice a string".to_owned()),
        Value::Text(text) | Value::Html(text) => text.len(),
        Value::Vector(samples) => samples.len(),
        _ => return Err(format!("can't slice item of type {}", item.type_name())),
    };
    let mut bounds = [0, length, length];
    for (bound, index) in bounds.iter_mut().zip(indexes) {
        *bound = position(index, length)?;
    }
    if let Some(pair) = bounds.windows(2).find(|pair| pair[0] > pair[1]) {
        return Err(format!("invalid slice index: {} > {}", pair[0], pair[1]));
    }
    Ok(match item {
        Value::Vector(samples) => Value::Vector(samples[bounds[0]..bounds[1]].into()),
        _ => String::from_utf8_lossy(&item.text().as_bytes()[bounds[0]..bounds[1]]).as_ref().into(),
    })
}

pub(super) fn html_escape(text: &str) -> String {
    let replacements =
        [('&', "&amp;"), ('"', "&#34;"), ('\'', "&#39;"), ('<', "&lt;"), ('>', "&gt;"), ('\0', "\u{fffd}")];
    replacements.into_iter().fold(text.to_owned(), |text, (from, to)| text.replace(from, to))
}

pub(super) fn js_escape(text: &str) -> String {
    let mut out = String::new();
    for c in text.chars() {
        let is_printable = if c.is_ascii() { c >= ' ' } else { !quote_char(c).contains('\\') };
        match c {
            '\\' | '\'' | '"' => out.extend(['\\', c]),
            _ if is_printable && !"<>&=".contains(c) => out.push(c),
            _ => out.push_str(&format!("\\u{:04X}", u32::from(c))),
        }
    }
    out
}
