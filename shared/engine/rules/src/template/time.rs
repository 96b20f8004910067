//! Go's `time.Time` and `time.Duration` in templates. Times are always in UTC.

use super::function::{Function, STRING, fixed};
use super::value::{DURATION, IntType, TIME, Value};
use farview_model::number::format_g;
use jiff::civil::DateTime;
use jiff::tz::Offset;
use jiff::{Span, Timestamp};

const SECOND: i64 = 1_000_000_000;
/// Go rounds times relative to the year 1.
const YEAR_ONE: i128 = -62_135_596_800 * SECOND as i128;

#[rustfmt::skip]
const MONTHS: [&str; 12] =
    ["January", "February", "March", "April", "May", "June", "July", "August", "September", "October", "November", "December"];
const WEEKDAYS: [&str; 7] = ["Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday"];

/// Returns a method of a value.
pub(super) fn method(receiver: &Value, name: &str) -> Option<&'static Function> {
    let methods = match receiver {
        _ if name == "String" && string(receiver).is_some() => return Some(&STRING_METHOD),
        Value::Time(_) => TIME_METHODS,
        Value::Int(_, IntType::Duration) => DURATION_METHODS,
        _ => return None,
    };
    methods.iter().find(|method| method.name == name)
}

/// Returns the result of the method `String`, if the value has one.
pub(super) fn string(value: &Value) -> Option<String> {
    match value {
        Value::Time(time) => Some(text(*time)),
        Value::Histogram(histogram) => Some(histogram.to_string()),
        Value::Int(nanos, IntType::Duration) => Some(duration_text(*nanos)),
        Value::Int(month, IntType::Month) => MONTHS.get((*month as usize).wrapping_sub(1)).map(ToString::to_string),
        Value::Int(day, IntType::Weekday) => WEEKDAYS.get(*day as usize).map(ToString::to_string),
        _ => None,
    }
}

static STRING_METHOD: Function = fixed("String", &[], |_, a| Ok(string(&a[0]).unwrap_or_default().into()));

static TIME_METHODS: &[Function] = &[
    fixed("Format", &[STRING], |_, a| Ok(format(civil(&a[0]), a[1].text()).into())),
    fixed("UTC", &[], |_, a| Ok(a[0].clone())),
    fixed("Local", &[], |_, a| Ok(a[0].clone())),
    fixed("Unix", &[], |_, a| Ok(int64(nanos(&a[0]).div_euclid(SECOND.into())))),
    fixed("UnixMilli", &[], |_, a| Ok(int64(nanos(&a[0]).div_euclid(1_000_000)))),
    fixed("UnixMicro", &[], |_, a| Ok(int64(nanos(&a[0]).div_euclid(1_000)))),
    fixed("UnixNano", &[], |_, a| Ok(int64(nanos(&a[0])))),
    fixed("Year", &[], |_, a| Ok(Value::int(civil(&a[0]).year()))),
    fixed("Month", &[], |_, a| Ok(Value::Int(civil(&a[0]).month().into(), IntType::Month))),
    fixed("Day", &[], |_, a| Ok(Value::int(civil(&a[0]).day()))),
    fixed("YearDay", &[], |_, a| Ok(Value::int(civil(&a[0]).day_of_year()))),
    fixed("Weekday", &[], |_, a| {
        Ok(Value::Int(civil(&a[0]).weekday().to_sunday_zero_offset().into(), IntType::Weekday))
    }),
    fixed("Hour", &[], |_, a| Ok(Value::int(civil(&a[0]).hour()))),
    fixed("Minute", &[], |_, a| Ok(Value::int(civil(&a[0]).minute()))),
    fixed("Second", &[], |_, a| Ok(Value::int(civil(&a[0]).second()))),
    fixed("Nanosecond", &[], |_, a| Ok(Value::int(civil(&a[0]).subsec_nanosecond()))),
    fixed("Before", &[TIME], |_, a| Ok(Value::Bool(nanos(&a[0]) < nanos(&a[1])))),
    fixed("After", &[TIME], |_, a| Ok(Value::Bool(nanos(&a[0]) > nanos(&a[1])))),
    fixed("Equal", &[TIME], |_, a| Ok(Value::Bool(nanos(&a[0]) == nanos(&a[1])))),
    fixed("Sub", &[TIME], |_, a| Ok(duration(saturated(nanos(&a[0]) - nanos(&a[1]))))),
    fixed("Add", &[DURATION], |_, a| time(nanos(&a[0]) + nanos(&a[1]))),
    fixed("AddDate", &["int", "int", "int"], |_, a| add_date(a).map_err(|error| error.to_string())),
    fixed("Truncate", &[DURATION], |_, a| time(YEAR_ONE + multiple(nanos(&a[0]) - YEAR_ONE, &a[1], false))),
    fixed("Round", &[DURATION], |_, a| time(YEAR_ONE + multiple(nanos(&a[0]) - YEAR_ONE, &a[1], true))),
];

static DURATION_METHODS: &[Function] = &[
    fixed("Hours", &[], |_, a| Ok(Value::Float(nanos(&a[0]) as f64 / 36e11))),
    fixed("Minutes", &[], |_, a| Ok(Value::Float(nanos(&a[0]) as f64 / 6e10))),
    fixed("Seconds", &[], |_, a| Ok(Value::Float(nanos(&a[0]) as f64 / 1e9))),
    fixed("Milliseconds", &[], |_, a| Ok(int64(nanos(&a[0]) / 1_000_000))),
    fixed("Microseconds", &[], |_, a| Ok(int64(nanos(&a[0]) / 1_000))),
    fixed("Nanoseconds", &[], |_, a| Ok(int64(nanos(&a[0])))),
    fixed("Abs", &[], |_, a| Ok(duration(saturated(nanos(&a[0]).abs())))),
    fixed("Truncate", &[DURATION], |_, a| Ok(duration(saturated(multiple(nanos(&a[0]), &a[1], false))))),
    fixed("Round", &[DURATION], |_, a| Ok(duration(saturated(multiple(nanos(&a[0]), &a[1], true))))),
];

/// Returns a time in nanoseconds since the epoch, or an integer.
fn nanos(value: &Value) -> i128 {
    match value {
        Value::Time(time) => time.as_nanosecond(),
        Value::Int(number, _) => (*number).into(),
        _ => 0,
    }
}

fn civil(value: &Value) -> DateTime {
    Offset::UTC.to_datetime(if let Value::Time(time) = value { *time } else { Timestamp::UNIX_EPOCH })
}

fn saturated(number: i128) -> i64 {
    number.clamp(i64::MIN.into(), i64::MAX.into()) as i64
}

fn int64(number: i128) -> Value {
    Value::Int(saturated(number), IntType::Int64)
}

fn time(nanos: i128) -> Result<Value, String> {
    let seconds = saturated(nanos / i128::from(SECOND));
    let rest = (nanos % i128::from(SECOND)) as i32;
    Timestamp::new(seconds, rest).map(Value::Time).map_err(|error| error.to_string())
}

pub(super) fn duration(nanos: i64) -> Value {
    Value::Int(nanos, IntType::Duration)
}

/// Returns a multiple of `unit`: the nearest one, or the next one towards zero.
fn multiple(number: i128, unit: &Value, nearest: bool) -> i128 {
    let unit = nanos(unit).max(1);
    (number + if nearest { number.signum() * (unit / 2) } else { 0 }) / unit * unit
}

/// Adds years, months and days. As in Go, a day that the month does not have is in the next month.
fn add_date(arguments: &[Value]) -> Result<Value, jiff::Error> {
    let start = civil(&arguments[0]);
    let months = Span::new().try_months(saturated(nanos(&arguments[1]) * 12 + nanos(&arguments[2])))?;
    let days = Span::new().try_days(saturated(nanos(&arguments[3]) + i128::from(start.day()) - 1))?;
    Offset::UTC.to_timestamp(start.first_of_month().checked_add(months)?.checked_add(days)?).map(Value::Time)
}

/// Converts seconds since the epoch to a time with whole milliseconds.
pub(super) fn from_seconds(seconds: f64) -> Result<Timestamp, String> {
    let nanos = seconds * 1e9;
    if !seconds.is_finite() {
        return Err("value is NaN or Inf".to_owned());
    } else if nanos.abs() > i64::MAX as f64 {
        return Err(format!(
            "{} cannot be represented as a nanoseconds timestamp since it overflows int64",
            format_g(seconds)
        ));
    }
    Timestamp::from_millisecond(nanos as i64 / 1_000_000).map_err(|error| error.to_string())
}

pub(super) fn text(time: Timestamp) -> String {
    format(Offset::UTC.to_datetime(time), "2006-01-02 15:04:05.999999999 -0700 MST")
}

fn duration_text(nanos: i64) -> String {
    let sign = if nanos < 0 { "-" } else { "" };
    let nanos = nanos.unsigned_abs();
    let decimal = |number: u64, digits: u32| {
        let text = format!("{}.{:02$}", number / 10_u64.pow(digits), number % 10_u64.pow(digits), digits as usize);
        text.trim_end_matches('0').trim_end_matches('.').to_owned()
    };
    let minutes = nanos / 60_000_000_000;
    let seconds = decimal(nanos % 60_000_000_000, 9);
    match (nanos, minutes) {
        (1..1_000, _) => format!("{sign}{nanos}ns"),
        (1_000..1_000_000, _) => format!("{sign}{}µs", decimal(nanos, 3)),
        (1_000_000..1_000_000_000, _) => format!("{sign}{}ms", decimal(nanos, 6)),
        (_, 0) => format!("{sign}{seconds}s"),
        (_, 1..60) => format!("{sign}{minutes}m{seconds}s"),
        _ => format!("{sign}{}h{}m{seconds}s", minutes / 60, minutes % 60),
    }
}

/// The elements of Go's layouts with their formats for `strftime`. Longer ones come before their prefixes.
#[rustfmt::skip]
const ELEMENTS: &[(&str, &str)] = &[
    ("January", "%B"), ("Jan", "%b"), ("Monday", "%A"), ("Mon", "%a"), ("MST", "UTC"), ("2006", "%Y"), ("_2006", "_%Y"), ("__2", "%_j"),
    ("_2", "%e"), ("002", "%j"), ("01", "%m"), ("02", "%d"), ("03", "%I"), ("04", "%M"), ("05", "%S"), ("06", "%y"), ("15", "%H"),
    ("1", "%-m"), ("2", "%-d"), ("3", "%-I"), ("4", "%-M"), ("5", "%-S"), ("PM", "%p"), ("pm", "%P"),
    ("-070000", "+000000"), ("-07:00:00", "+00:00:00"), ("-0700", "+0000"), ("-07:00", "+00:00"), ("-07", "+00"),
    ("Z070000", "Z"), ("Z07:00:00", "Z"), ("Z0700", "Z"), ("Z07:00", "Z"), ("Z07", "Z"),
];

/// Formats a time with a layout of Go.
fn format(time: DateTime, mut layout: &str) -> String {
    let mut out = String::new();
    while let Some(first) = layout.chars().next() {
        let element = ELEMENTS.iter().find(|(element, _)| {
            let continues_word =
                |rest: &str| matches!(*element, "Jan" | "Mon") && rest.starts_with(|c: char| c.is_ascii_lowercase());
            layout.strip_prefix(element).is_some_and(|rest| !continues_word(rest))
        });
        let length = if let Some((element, format)) = element {
            out.push_str(&time.strftime(format).to_string());
            element.len()
        } else if let Some(digits) = fraction(layout) {
            let text = format!("{first}{:09}", time.subsec_nanosecond());
            let text = &text[..=digits.len().min(9)];
            out.push_str(if digits.starts_with('9') {
                text.trim_end_matches('0').trim_end_matches(first)
            } else {
                text
            });
            1 + digits.len()
        } else {
            out.push(first);
            first.len_utf8()
        };
        layout = &layout[length..];
    }
    out
}

/// Returns the digits of an element such as `.000` or `,99` at the start of a layout.
fn fraction(layout: &str) -> Option<&str> {
    let rest = layout.strip_prefix(['.', ','])?;
    let digits = &rest[..rest.bytes().take_while(u8::is_ascii_digit).count()];
    ['0', '9'].into_iter().any(|digit| !digits.is_empty() && digits.chars().all(|c| c == digit)).then_some(digits)
}
