//! Formats values like Go's package `fmt`, including its notes about wrong formats.

use super::value::Value;
use super::{check_size, time};
use farview_model::number::{format_g, format_g_rounded};
use farview_model::quote::{quote, quote_char};

/// Maximum precision of a float. More digits would all be zeros.
const MAX_PRECISION: usize = 1_100;

/// The flags, width and precision of a verb.
#[derive(Clone, Copy, Default)]
struct Spec {
    left: bool,
    plus: bool,
    /// `%+v`: the fields of structs have their names.
    names: bool,
    sharp: bool,
    space: bool,
    zero: bool,
    width: usize,
    precision: Option<usize>,
}

/// Formats a value with `%v`.
pub(super) fn plain(value: &Value) -> String {
    Spec::default().format(value, 'v')
}

/// Like `fmt.Sprint`: a space separates two values if neither is a string.
pub(super) fn print(values: &[Value], text: fn(&Value) -> String) -> String {
    let is_string = |value: &Value| matches!(value, Value::Text(_) | Value::Html(_));
    let space = |i: usize| if i > 0 && !is_string(&values[i - 1]) && !is_string(&values[i]) { " " } else { "" };
    values.iter().enumerate().map(|(i, value)| space(i).to_owned() + &text(value)).collect()
}

/// Like `fmt.Sprintf`.
pub(super) fn printf(format: &str, values: &[Value]) -> Result<String, String> {
    let mut cursor = Cursor { rest: format, values, next: 0, is_reordered: false, has_bad_index: false };
    let mut out = String::new();
    while let Some((text, rest)) = cursor.rest.split_once('%') {
        out.push_str(text);
        cursor.rest = rest;
        let spec = cursor.spec(&mut out);
        check_size(out.len() + spec.width.max(spec.precision.unwrap_or_default()))?;
        let mut chars = cursor.rest.chars();
        match (chars.next(), values.get(cursor.next)) {
            (None, _) => out.push_str("%!(NOVERB)"),
            (Some('%'), _) => out.push('%'),
            (Some(verb), _) if cursor.has_bad_index => out.push_str(&format!("%!{verb}(BADINDEX)")),
            (Some(verb), None) => out.push_str(&format!("%!{verb}(MISSING)")),
            (Some(verb), Some(value)) => {
                out.push_str(&spec.format(value, verb));
                cursor.next += 1;
            }
        }
        cursor.rest = chars.as_str();
    }
    out.push_str(cursor.rest);
    if !cursor.is_reordered && cursor.next < values.len() {
        let extra: Vec<String> = values[cursor.next..].iter().map(|value| Spec::default().with_type(value)).collect();
        out.push_str(&format!("%!(EXTRA {})", extra.join(", ")));
    }
    Ok(out)
}

struct Cursor<'a> {
    rest: &'a str,
    values: &'a [Value],
    next: usize,
    is_reordered: bool,
    has_bad_index: bool,
}

impl Cursor<'_> {
    fn take(&mut self, c: char) -> bool {
        self.rest.strip_prefix(c).inspect(|rest| self.rest = rest).is_some()
    }

    /// Reads everything between `%` and the verb.
    fn spec(&mut self, out: &mut String) -> Spec {
        let rest = self.rest.trim_start_matches(['-', '+', '#', ' ', '0']);
        let [left, plus, sharp, space, zero] =
            ['-', '+', '#', ' ', '0'].map(|c| self.rest[..self.rest.len() - rest.len()].contains(c));
        (self.rest, self.has_bad_index) = (rest, false);
        let width = self.number(out, "%!(BADWIDTH)").unwrap_or_default();
        let has_precision = self.rest.len() > 1 && self.take('.');
        let precision = has_precision.then(|| self.number(out, "%!(BADPREC)").unwrap_or_default().max(0) as usize);
        self.index();
        let names = plus && self.rest.starts_with('v');
        let left = left || width < 0;
        let plus = plus && !names;
        let width = width.unsigned_abs() as usize;
        Spec { left, plus, names, sharp, space, zero, width, precision }
    }

    /// Reads `[n]`, which selects an argument.
    fn index(&mut self) {
        let Some((digits, rest)) = self.rest.strip_prefix('[').and_then(|rest| rest.split_once(']')) else { return };
        (self.rest, self.is_reordered) = (rest, true);
        match digits.parse::<usize>() {
            Ok(number) if (1..=self.values.len()).contains(&number) => self.next = number - 1,
            _ => self.has_bad_index = true,
        }
    }

    /// Reads digits, or `*` for the next argument.
    fn number(&mut self, out: &mut String, note: &str) -> Option<i32> {
        self.index();
        if !self.take('*') {
            let (digits, rest) = self.rest.split_at(self.rest.bytes().take_while(u8::is_ascii_digit).count());
            self.rest = rest;
            return digits.parse().ok();
        }
        let value = self.values.get(self.next);
        self.next += usize::from(value.is_some());
        match value {
            Some(Value::Int(number @ -1_000_000..=1_000_000, _)) => Some(*number as i32),
            _ => {
                out.push_str(note);
                None
            }
        }
    }
}

impl Spec {
    fn format(self, value: &Value, verb: char) -> String {
        let named = |name: &str| if self.names { format!("{name}:") } else { String::new() };
        let formatted = match (value, time::string(value)) {
            _ if verb == 'T' => Some(self.padded(value.type_name())),
            (_, Some(text)) if "vsqxX".contains(verb) => self.string(&text, verb),
            (Value::Nil, _) => (verb == 'v').then(|| self.padded("<nil>")),
            (Value::Bool(value), _) => "vt".contains(verb).then(|| self.padded(&value.to_string())),
            (Value::Int(number, _), _) => self.integer(*number, verb),
            (Value::Float(number), _) => self.float(*number, verb),
            (Value::Text(text) | Value::Html(text), _) => self.string(text, verb),
            (Value::Labels(_) | Value::Map(_) | Value::Vector(_), _) => Some(self.collection(value, verb)),
            (Value::Struct(fields), _) => {
                let fields: Vec<String> =
                    fields.iter().map(|(name, value)| named(name) + &self.format(value, verb)).collect();
                Some(format!("{{{}}}", fields.join(" ")))
            }
            (Value::Sample(sample), _) => {
                let fields = [
                    ("Labels".into(), Value::Labels(sample.labels.clone())),
                    ("Value".into(), Value::of_sample(sample)),
                ];
                Some(format!("&{}", self.format(&Value::Struct(fields.into()), verb)))
            }
            (Value::Histogram(_) | Value::Time(_), _) => None,
        };
        formatted.unwrap_or_else(|| format!("%!{verb}({})", self.with_type(value)))
    }

    fn with_type(self, value: &Value) -> String {
        if let Value::Nil = value {
            "<nil>".to_owned()
        } else {
            format!("{}={}", value.type_name(), self.format(value, 'v'))
        }
    }

    fn collection(self, value: &Value, verb: char) -> String {
        let entries = value.entries().unwrap_or_default();
        // Width and precision apply to each element, so they would multiply the size.
        let spec = Self { width: self.width.min(100), precision: self.precision.map(|digits| digits.min(100)), ..self };
        let is_map = !matches!(value, Value::Vector(_));
        let entry = |(key, element): &(Value, Value)| {
            (if is_map { spec.format(key, verb) + ":" } else { String::new() }) + &spec.format(element, verb)
        };
        let entries: Vec<String> = entries.iter().map(entry).collect();
        match is_map {
            _ if self.sharp && verb == 'v' => format!("{}{{{}}}", value.type_name(), entries.join(", ")),
            true => format!("map[{}]", entries.join(" ")),
            false => format!("[{}]", entries.join(" ")),
        }
    }

    fn padded(self, text: &str) -> String {
        let fill = if self.zero && !self.left { "0" } else { " " };
        let padding = fill.repeat(self.width.saturating_sub(text.chars().count()));
        if self.left { text.to_owned() + &padding } else { padding + text }
    }

    /// Pads a number. Zeros are inserted after the sign.
    fn signed(self, is_negative: bool, digits: &str) -> String {
        let sign = [(is_negative, "-"), (self.plus, "+"), (self.space, " ")]
            .into_iter()
            .find(|sign| sign.0)
            .map_or("", |sign| sign.1);
        if self.zero && !self.left {
            sign.to_owned() + &Self { width: self.width.saturating_sub(sign.len()), ..self }.padded(digits)
        } else {
            self.padded(&format!("{sign}{digits}"))
        }
    }

    fn string(self, text: &str, verb: char) -> Option<String> {
        let end = self.precision.and_then(|count| text.char_indices().nth(count)).map_or(text.len(), |(at, _)| at);
        let text = &text[..end];
        let hex = || {
            text.bytes().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().join(if self.space { " " } else { "" })
        };
        Some(self.padded(&match verb {
            'q' if self.sharp && !text.contains(|c: char| c == '`' || (c.is_control() && c != '\t')) => {
                format!("`{text}`")
            }
            'q' => quote(text),
            'v' if self.sharp => quote(text),
            'v' | 's' => text.to_owned(),
            'x' => hex(),
            'X' => hex().to_uppercase(),
            _ => return None,
        }))
    }

    fn integer(self, number: i64, verb: char) -> Option<String> {
        let magnitude = number.unsigned_abs();
        let character = u32::try_from(number).ok().and_then(char::from_u32).unwrap_or(char::REPLACEMENT_CHARACTER);
        let (prefix, digits) = match verb {
            'v' | 'd' => ("", magnitude.to_string()),
            'b' => ("0b", format!("{magnitude:b}")),
            'o' => ("0", format!("{magnitude:o}")),
            'x' => ("0x", format!("{magnitude:x}")),
            'X' => ("0X", format!("{magnitude:X}")),
            'c' => return Some(self.padded(&character.to_string())),
            'q' => return Some(self.padded(&quote_char(character))),
            'U' => return Some(self.padded(&format!("U+{number:04X}"))),
            _ => return None,
        };
        if number == 0 && self.precision == Some(0) {
            return Some(" ".repeat(self.width));
        }
        let has_sign = number < 0 || self.plus || self.space;
        let zeros = if self.zero && !self.left { self.width.saturating_sub(has_sign.into()) } else { 0 };
        let digits = Self { zero: true, width: self.precision.unwrap_or(zeros), ..Self::default() }.padded(&digits);
        let digits = if self.sharp { prefix.to_owned() + &digits } else { digits };
        Some(Self { zero: false, ..self }.signed(number < 0, &digits))
    }

    fn float(self, number: f64, verb: char) -> Option<String> {
        let magnitude = number.abs();
        let precision = self.precision.map(|digits| digits.min(MAX_PRECISION));
        let digits = match verb {
            _ if !"vgGeEfF".contains(verb) => return None,
            _ if number.is_nan() => return Some(Self { zero: false, ..self }.signed(false, "NaN")),
            _ if number.is_infinite() => {
                return Some(Self { zero: false, plus: self.plus || !self.space, ..self }.signed(number < 0.0, "Inf"));
            }
            'f' | 'F' => format!("{magnitude:.*}", precision.unwrap_or(6)),
            'e' | 'E' => {
                let text = format!("{magnitude:.*e}", precision.unwrap_or(6));
                let (mantissa, exponent) = text.split_once('e')?;
                format!("{mantissa}e{:+03}", exponent.parse::<i32>().ok()?)
            }
            _ => precision.map_or_else(|| format_g(magnitude), |digits| format_g_rounded(magnitude, digits)),
        };
        Some(self.signed(number.is_sign_negative(), &if verb.is_uppercase() { digits.to_uppercase() } else { digits }))
    }
}

impl Value {
    /// Returns the text that an action prints.
    pub(super) fn printed(&self) -> String {
        match self {
            Self::Nil => "<no value>".to_owned(),
            // An action dereferences the pointer.
            Self::Sample(_) => plain(self).split_off(1),
            _ => plain(self),
        }
    }
}
