//! Durations in Prometheus' format: `1h30m`, `5m`, `200ms`.
//!
//! The units are y (365 d), w, d, h, m, s and ms. Each may occur once, in this order. Values are in milliseconds.

/// The units from largest to smallest, with their length in milliseconds.
const UNITS: [(&str, i64); 7] = [
    ("y", 365 * 24 * 3600 * 1000),
    ("w", 7 * 24 * 3600 * 1000),
    ("d", 24 * 3600 * 1000),
    ("h", 3600 * 1000),
    ("m", 60 * 1000),
    ("s", 1000),
    ("ms", 1),
];

/// The maximum duration of Go, 2^63 - 1 ns, which is about 292 years.
pub const MAX_MILLIS: i64 = i64::MAX / 1_000_000;

/// The reason why a text is not a valid duration. The messages are those of Prometheus.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DurationError {
    /// The text is empty.
    #[error("empty duration string")]
    Empty,
    /// The text does not follow the grammar.
    #[error("not a valid duration string: {}", crate::quote::quote(.0))]
    Invalid(String),
    /// The text contains an unknown unit.
    #[error("unknown unit {} in duration {}", crate::quote::quote(.unit), crate::quote::quote(.text))]
    Unit {
        /// The unknown unit.
        unit: String,
        /// The complete text.
        text: String,
    },
    /// The duration is longer than [`MAX_MILLIS`].
    #[error("duration out of range")]
    OutOfRange,
}

/// Parses a duration without sign and returns it in milliseconds. `0` needs no unit.
///
/// # Errors
/// [`DurationError`] if the text is not a valid duration.
pub fn parse(text: &str) -> Result<i64, DurationError> {
    match text {
        "" => return Err(DurationError::Empty),
        "0" => return Ok(0),
        _ => {}
    }
    let invalid = || DurationError::Invalid(text.to_owned());
    let mut rest = text;
    let mut units = &UNITS[..];
    let mut total = 0_i64;
    while !rest.is_empty() {
        let digits = rest.bytes().take_while(u8::is_ascii_digit).count();
        let letters = rest[digits..].bytes().take_while(|byte| !byte.is_ascii_digit()).count();
        let number = &rest[..digits];
        let unit = &rest[digits..digits + letters];
        if number.is_empty() || unit.is_empty() {
            return Err(invalid());
        }
        if UNITS.iter().all(|(name, _)| *name != unit) {
            return Err(DurationError::Unit { unit: unit.to_owned(), text: text.to_owned() });
        }
        let at = units.iter().position(|(name, _)| *name == unit).ok_or_else(invalid)?;
        let value: i64 = number.parse().map_err(|_| DurationError::OutOfRange)?;
        total = value
            .checked_mul(units[at].1)
            .and_then(|millis| total.checked_add(millis))
            .filter(|total| *total <= MAX_MILLIS)
            .ok_or(DurationError::OutOfRange)?;
        units = &units[at + 1..];
        rest = &rest[digits + letters..];
    }
    Ok(total)
}

/// Formats a duration in milliseconds like Prometheus' `model.Duration`. Weeks and years are used only if there is no
/// remainder: `7d` becomes `1w`, but `8d` stays `8d`. Zero is `0s`.
pub fn format(millis: i64) -> String {
    if millis == 0 {
        return "0s".to_owned();
    }
    let mut out = String::new();
    if millis < 0 {
        out.push('-');
    }
    let mut rest = millis.unsigned_abs();
    for (unit, length) in UNITS {
        let length = length as u64;
        let exact = matches!(unit, "y" | "w");
        if exact && !rest.is_multiple_of(length) {
            continue;
        }
        let count = rest / length;
        if count > 0 {
            out.push_str(&count.to_string());
            out.push_str(unit);
            rest -= count * length;
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_valid_durations() {
        for (text, millis) in [
            ("0", 0),
            ("0s", 0),
            ("1ms", 1),
            ("5m", 300_000),
            ("1h30m", 5_400_000),
            ("1y2w3d4h5m6s7ms", 31_536_000_000 + 1_209_600_000 + 259_200_000 + 14_400_000 + 300_000 + 6_000 + 7),
            ("324ms", 324),
            ("292y", 292 * 31_536_000_000),
        ] {
            assert_eq!(parse(text), Ok(millis), "{text}");
        }
    }

    #[test]
    fn rejects_invalid_durations() {
        for text in ["1", "1y1m1d", "-1w", "d", "1s1m", "1m1m", " 1s", "é"] {
            assert_eq!(parse(text), Err(DurationError::Invalid(text.to_owned())), "{text}");
        }
        for (text, unit) in [("1.5d", "."), ("1S", "S"), ("1s ", "s "), ("1hs", "hs"), ("1é2s", "é")] {
            let error = DurationError::Unit { unit: unit.to_owned(), text: text.to_owned() };
            assert_eq!(parse(text), Err(error), "{text}");
        }
        assert_eq!(parse(""), Err(DurationError::Empty));
        for text in ["293y", "9223372036854775808s", "99999999999999999999999ms", "292y99w"] {
            assert_eq!(parse(text), Err(DurationError::OutOfRange), "{text}");
        }
        assert_eq!(DurationError::Invalid("1x".into()).to_string(), r#"not a valid duration string: "1x""#);
    }

    #[test]
    fn formats_durations_with_the_largest_exact_units() {
        for (millis, text) in [
            (0, "0s"),
            (324, "324ms"),
            (3_000, "3s"),
            (300_000, "5m"),
            (5_400_000, "1h30m"),
            (345_600_000, "4d"),
            (604_800_000, "1w"),
            (691_200_000, "8d"),
            (86_400_000 + 1, "1d1ms"),
            (31_536_000_000, "1y"),
            (3 * 31_536_000_000, "3y"),
            (-300_000, "-5m"),
        ] {
            assert_eq!(format(millis), text);
        }
    }
}
