//! The functions of Prometheus that format numbers for people.

use super::time;
use super::value::{IntType, Value};
use farview_model::number::{format_g_rounded, parse_float};
use farview_model::quote::quote;

/// Converts the argument of one of these functions.
pub(super) fn float(value: &Value) -> Result<f64, String> {
    match value {
        Value::Float(number) => Ok(*number),
        Value::Int(number, IntType::Int | IntType::Int64) => Ok(*number as f64),
        Value::Int(nanos, IntType::Duration) => Ok(*nanos as f64 / 1e9),
        Value::Text(text) => {
            parse_float(text).ok_or_else(|| format!("strconv.ParseFloat: parsing {}: invalid syntax", quote(text)))
        }
        _ => Err(format!("can't convert {} to float", value.type_name())),
    }
}

fn rounded(number: f64) -> String {
    format_g_rounded(number, 4)
}

fn large(mut number: f64, base: f64, prefixes: [&str; 8]) -> String {
    let mut prefix = "";
    for next in prefixes {
        if number.abs() < base || !number.is_finite() {
            break;
        }
        (number, prefix) = (number / base, next);
    }
    rounded(number) + prefix
}

fn small(mut number: f64) -> String {
    let mut prefix = "";
    for next in ["m", "u", "n", "p", "f", "a", "z", "y"] {
        if number.abs() >= 1.0 || number == 0.0 {
            break;
        }
        (number, prefix) = (number * 1_000.0, next);
    }
    rounded(number) + prefix
}

pub(super) fn decimal(number: f64) -> String {
    if number.abs() < 1.0 { small(number) } else { large(number, 1_000.0, ["k", "M", "G", "T", "P", "E", "Z", "Y"]) }
}

pub(super) fn binary(number: f64) -> String {
    large(number, 1_024.0, ["ki", "Mi", "Gi", "Ti", "Pi", "Ei", "Zi", "Yi"])
}

pub(super) fn percentage(ratio: f64) -> String {
    rounded(ratio * 100.0) + "%"
}

pub(super) fn duration(seconds: f64) -> String {
    let sign = if seconds < 0.0 { "-" } else { "" };
    let whole = seconds.abs() as i64;
    match (whole / 86_400, whole / 3_600 % 24, whole / 60 % 60, whole % 60) {
        _ if !seconds.is_finite() => rounded(seconds),
        (0, 0, 0, _) => small(seconds) + "s",
        (0, 0, minutes, seconds) => format!("{sign}{minutes}m {seconds}s"),
        (0, hours, minutes, seconds) => format!("{sign}{hours}h {minutes}m {seconds}s"),
        (days, hours, minutes, seconds) => format!("{sign}{days}d {hours}h {minutes}m {seconds}s"),
    }
}

pub(super) fn timestamp(seconds: f64) -> Result<String, String> {
    if seconds.is_finite() { time::from_seconds(seconds).map(time::text) } else { Ok(rounded(seconds)) }
}
