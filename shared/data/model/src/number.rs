//! Formats and parses numbers like Go and Prometheus.
//!
//! The crate `zmij` converts a float to its shortest digits. The functions in this module arrange them in different formats: the JSON of
//! the API, Go's `'f'`, `'e'` and `%g`, and the OpenMetrics text format. They append to a buffer of the caller, so that a response with a
//! million values needs no allocation for each. [`parse_float`] and [`parse_go`] parse numbers.

mod parse;

pub(crate) use parse::ldexp;
pub use parse::{parse_float, parse_go};

/// Maximum number of digits in the shortest representation of a float.
const MAX_DIGITS: usize = 17;

/// A finite float as digits: 0.d1d2d3… times 10 to the power of `point`.
struct Digits {
    negative: bool,
    digits: [u8; MAX_DIGITS],
    len: usize,
    point: i32,
}

impl Digits {
    /// Returns the shortest digits that are parsed as `value`, which must be finite.
    fn of(value: f64) -> Self {
        Self::scan(value.is_sign_negative(), zmij::Buffer::new().format_finite(value.abs()))
    }

    /// Parses `12.5`, `0.001` and `1.5e-07`: the formats of `zmij` and of Rust's `{:e}`.
    fn scan(negative: bool, text: &str) -> Self {
        let mut out = Self { negative, digits: [b'0'; MAX_DIGITS], len: 0, point: 0 };
        let (mantissa, exponent) = text.split_once('e').unwrap_or((text, "0"));
        let mut seen_point = false;
        for byte in mantissa.bytes() {
            match byte {
                b'.' => seen_point = true,
                b'0' if out.len == 0 => out.point -= i32::from(seen_point),
                digit => {
                    if out.len < MAX_DIGITS {
                        out.digits[out.len] = digit;
                    }
                    out.len += 1;
                    out.point += i32::from(!seen_point);
                }
            }
        }
        out.len = out.len.min(MAX_DIGITS);
        while out.len > 0 && out.digits[out.len - 1] == b'0' {
            out.len -= 1;
        }
        if out.len == 0 {
            (out.len, out.point) = (1, 1);
        } else {
            out.point += exponent.parse::<i32>().unwrap_or(0);
        }
        out
    }

    fn digits(&self) -> impl Iterator<Item = char> {
        self.digits[..self.len].iter().map(|digit| char::from(*digit))
    }

    fn sign(&self, out: &mut String) {
        if self.negative {
            out.push('-');
        }
    }

    /// Writes `123.45` or `0.00012`.
    fn plain(&self, out: &mut String) {
        self.sign(out);
        let point = self.point.max(0) as usize;
        let zeros = |count: usize| std::iter::repeat_n('0', count);
        if point == 0 {
            out.push_str("0.");
            out.extend(zeros(self.point.unsigned_abs() as usize).chain(self.digits()));
        } else if point >= self.len {
            out.extend(self.digits().chain(zeros(point - self.len)));
        } else {
            out.extend(self.digits().take(point));
            out.push('.');
            out.extend(self.digits().skip(point));
        }
    }

    /// Writes `1.5e-07`, with at least two digits of exponent.
    fn exponent(&self, out: &mut String) {
        self.sign(out);
        out.extend(self.digits().take(1));
        if self.len > 1 {
            out.push('.');
            out.extend(self.digits().skip(1));
        }
        let exponent = self.point - 1;
        out.push_str(if exponent < 0 { "e-" } else { "e+" });
        let exponent = exponent.unsigned_abs();
        if exponent < 10 {
            out.push('0');
        }
        out.push_str(itoa::Buffer::new().format(exponent));
    }

    /// Writes the number like `%g`: without an exponent if it is at least -4 and below `limit`.
    fn general(&self, out: &mut String, limit: i32) {
        if (-4..limit).contains(&(self.point - 1)) { self.plain(out) } else { self.exponent(out) }
    }
}

/// Appends a value in the format of Prometheus' JSON, without quotes: as a decimal, with an exponent below 1e-6 and from 1e21 on, or as
/// `NaN`, `+Inf` or `-Inf`.
pub fn push_json(out: &mut String, value: f64) {
    // Most counters and counts are integers. Zero is excluded, because its sign would be lost.
    let whole = value as i64;
    if whole as f64 == value && whole != 0 && whole.abs() < 1 << 53 {
        return out.push_str(itoa::Buffer::new().format(whole));
    }
    if value == 0.0 || (1e-5..1e16).contains(&value.abs()) {
        // In this range, `zmij` already uses the right format, except for the end of integers.
        let mut buffer = zmij::Buffer::new();
        let text = buffer.format_finite(value);
        return out.push_str(text.strip_suffix(".0").unwrap_or(text));
    }
    layout(out, value, |digits, out| {
        // The number is 0.d1d2… times ten to the power of `point`, which is at most -6 below 1e-6 and at least 22 from 1e21 on.
        if (-5..=21).contains(&digits.point) { digits.plain(out) } else { digits.exponent(out) }
    });
}

/// Appends a value like Go's `strconv.FormatFloat(v, 'f', -1, 64)`: the shortest decimal without an exponent.
pub fn push_plain(out: &mut String, value: f64) {
    layout(out, value, Digits::plain);
}

/// Appends a value like Go's `strconv.FormatFloat(v, 'e', -1, 64)`: the shortest digits with an exponent.
pub fn push_exponent(out: &mut String, value: f64) {
    layout(out, value, Digits::exponent);
}

/// Appends a value like Go's `%g` and `%v`: the shortest digits, with an exponent if it is below -4 or at least 6, independent of the
/// number of digits.
pub fn push_g(out: &mut String, value: f64) {
    layout(out, value, |digits, out| digits.general(out, 6));
}

/// Returns a value in the format of [`push_g`].
pub fn format_g(value: f64) -> String {
    let mut out = String::new();
    push_g(&mut out, value);
    out
}

/// Returns a value like Go's `%.Ng`: rounded to `precision` digits (0 counts as 1), without trailing zeros.
pub fn format_g_rounded(value: f64, precision: usize) -> String {
    if let Some(special) = special(value) {
        return special.to_owned();
    }
    let precision = precision.clamp(1, MAX_DIGITS);
    let digits = Digits::scan(value.is_sign_negative(), &format!("{:.*e}", precision - 1, value.abs()));
    let whole = precision > digits.len && digits.len as i32 >= digits.point;
    let mut out = String::new();
    digits.general(&mut out, if whole { digits.len as i32 } else { precision as i32 });
    out
}

/// Appends a value in the OpenMetrics text format: like `%g`, but integers end in `.0`.
pub fn push_openmetrics(out: &mut String, value: f64) {
    let start = out.len();
    push_g(out, value);
    if value.is_finite() && !out[start..].contains(['e', '.']) {
        out.push_str(".0");
    }
}

/// Appends a timestamp in ms in the format of Prometheus' JSON: in seconds, with three decimals unless they are all 0.
pub fn push_time(out: &mut String, millis: i64) {
    if millis < 0 {
        out.push('-');
    }
    let millis = millis.unsigned_abs();
    out.push_str(itoa::Buffer::new().format(millis / 1_000));
    let fraction = millis % 1_000;
    if fraction != 0 {
        out.push('.');
        out.extend([100, 10, 1].map(|unit| char::from(b'0' + (fraction / unit % 10) as u8)));
    }
}

fn layout(out: &mut String, value: f64, form: impl FnOnce(&Digits, &mut String)) {
    match special(value) {
        Some(special) => out.push_str(special),
        None => form(&Digits::of(value), out),
    }
}

fn special(value: f64) -> Option<&'static str> {
    if value.is_nan() {
        Some("NaN")
    } else if value.is_infinite() {
        Some(if value > 0.0 { "+Inf" } else { "-Inf" })
    } else {
        None
    }
}

/// Returns a number of things, such as `1 block` or `2 blocks`.
pub fn counted(count: usize, thing: &str) -> String {
    format!("{count} {thing}{}", if count == 1 { "" } else { "s" })
}

#[cfg(test)]
mod tests;
