//! The table of functions, and those of Prometheus for queries and strings.

use super::function::{ANY, Environment, Function, STRING, fixed, variadic};
use super::value::{SAMPLE, VECTOR, Value};
use super::{builtins, check_size, humanize, printf, time};
use crate::Sample;
use farview_model::pattern::{self, Template as Replacement};
use farview_promql::duration;
use regex::Regex;
use std::rc::Rc;

/// Maximum number of values in the result of `args`, including nested ones.
const MAX_VALUES: usize = 10_000;
/// Maximum number of results and of compiled patterns that an evaluation keeps.
const MAX_CACHED: usize = 64;

pub(super) fn find(name: &str) -> Option<&'static Function> {
    GO.iter().chain(PROMETHEUS).find(|function| function.name == name)
}

static GO: &[Function] = &[
    variadic("and", &[ANY], |_, a| Ok(a[a.len() - 1].clone())),
    variadic("or", &[ANY], |_, a| Ok(a[a.len() - 1].clone())),
    fixed("not", &[ANY], |_, a| Ok(Value::Bool(!a[0].is_true()))),
    variadic("eq", &[ANY], |_, a| builtins::equals_any(&a[0], &a[1..]).map(Value::Bool)),
    fixed("ne", &[ANY, ANY], |_, a| Ok(Value::Bool(!builtins::equals_any(&a[0], &a[1..])?))),
    fixed("lt", &[ANY, ANY], |_, a| builtins::less(&a[0], &a[1], false).map(Value::Bool)),
    fixed("le", &[ANY, ANY], |_, a| builtins::less(&a[0], &a[1], true).map(Value::Bool)),
    fixed("gt", &[ANY, ANY], |_, a| Ok(Value::Bool(!builtins::less(&a[0], &a[1], true)?))),
    fixed("ge", &[ANY, ANY], |_, a| Ok(Value::Bool(!builtins::less(&a[0], &a[1], false)?))),
    fixed("len", &[ANY], |_, a| a[0].len().map(Value::int).ok_or_else(|| format!("len of type {}", a[0].type_name()))),
    variadic("index", &[ANY], |_, a| a[1..].iter().try_fold(a[0].clone(), |item, key| builtins::index(&item, key))),
    variadic("slice", &[ANY], |_, a| builtins::slice(&a[0], &a[1..])),
    variadic("call", &[ANY], |_, a| Err(format!("non-function of type {}", a[0].type_name()))),
    variadic("print", &[], |_, a| Ok(printf::print(a, printf::plain).into())),
    variadic("println", &[], |_, a| Ok((a.iter().map(printf::plain).collect::<Vec<_>>().join(" ") + "\n").into())),
    variadic("printf", &[STRING], |_, a| printf::printf(a[0].text(), &a[1..]).map(Value::from)),
    variadic("html", &[], |_, a| Ok(builtins::html_escape(&printf::print(a, Value::printed)).into())),
    variadic("js", &[], |_, a| Ok(builtins::js_escape(&printf::print(a, Value::printed)).into())),
    variadic("urlquery", &[], |_, a| Ok(query_escape(&printf::print(a, Value::printed)).into())),
];

static PROMETHEUS: &[Function] = &[
    fixed("query", &[STRING], |env, a| query(env, a[0].text())),
    fixed("first", &[VECTOR], |_, a| {
        let first = samples(&a[0]).first().ok_or("first() called on vector with no elements")?;
        Ok(Value::Sample(Rc::clone(first)))
    }),
    fixed("label", &[STRING, SAMPLE], |_, a| Ok(label(&samples(&a[1])[0], a[0].text()).into())),
    fixed("value", &[SAMPLE], |_, a| Ok(Value::of_sample(&samples(&a[0])[0]))),
    fixed("strvalue", &[SAMPLE], |_, a| Ok(label(&samples(&a[0])[0], "__value__").into())),
    fixed("sortByLabel", &[STRING, VECTOR], |_, a| {
        let mut sorted = samples(&a[1]).to_vec();
        sorted.sort_by(|x, y| label(x, a[0].text()).cmp(label(y, a[0].text())));
        Ok(Value::Vector(sorted.into()))
    }),
    variadic("args", &[], |_, a| args(a)),
    fixed("reReplaceAll", &[STRING, STRING, STRING], |env, a| {
        let regex =
            compile(env, a[0].text()).map_err(|error| format!("regexp: Compile(`{}`): {error}", a[0].text()))?;
        replace_all(&regex, a[1].text(), a[2].text()).map(Value::from)
    }),
    fixed("match", &[STRING, STRING], |env, a| Ok(Value::Bool(compile(env, a[0].text())?.is_match(a[1].text())))),
    fixed("safeHtml", &[STRING], |_, a| Ok(Value::Html(a[0].text().into()))),
    fixed("title", &[STRING], |_, a| Ok(title(a[0].text()).into())),
    fixed("toUpper", &[STRING], |_, a| Ok(map_chars(a[0].text(), char::to_uppercase).into())),
    fixed("toLower", &[STRING], |_, a| Ok(map_chars(a[0].text(), char::to_lowercase).into())),
    fixed("graphLink", &[STRING], |_, a| Ok(format!("/graph?g0.expr={}&g0.tab=0", query_escape(a[0].text())).into())),
    fixed("tableLink", &[STRING], |_, a| Ok(format!("/graph?g0.expr={}&g0.tab=1", query_escape(a[0].text())).into())),
    fixed("urlQueryEscape", &[STRING], |_, a| Ok(query_escape(a[0].text()).into())),
    fixed("stripPort", &[STRING], |_, a| Ok(split_host_port(a[0].text()).0.into())),
    fixed("stripDomain", &[STRING], |_, a| Ok(strip_domain(a[0].text()).into())),
    fixed("humanize", &[ANY], |_, a| Ok(humanize::decimal(humanize::float(&a[0])?).into())),
    fixed("humanize1024", &[ANY], |_, a| Ok(humanize::binary(humanize::float(&a[0])?).into())),
    fixed("humanizeDuration", &[ANY], |_, a| Ok(humanize::duration(humanize::float(&a[0])?).into())),
    fixed("humanizePercentage", &[ANY], |_, a| Ok(humanize::percentage(humanize::float(&a[0])?).into())),
    fixed("humanizeTimestamp", &[ANY], |_, a| humanize::timestamp(humanize::float(&a[0])?).map(Value::from)),
    fixed("toTime", &[ANY], |_, a| time::from_seconds(humanize::float(&a[0])?).map(Value::Time)),
    fixed("toDuration", &[ANY], |_, a| Ok(time::duration((humanize::float(&a[0])? * 1e9) as i64))),
    fixed("now", &[], |env, _| Ok(Value::Float(env.t as f64 / 1_000.0))),
    fixed("parseDuration", &[STRING], |_, a| {
        duration::parse(a[0].text())
            .map(|millis| Value::Float(millis as f64 / 1_000.0))
            .map_err(|error| error.to_string())
    }),
    fixed("externalURL", &[], |env, _| Ok(env.external_url.into())),
    fixed("pathPrefix", &[], |env, _| {
        let after_scheme = env.external_url.split_once("://").map_or(env.external_url, |(_, rest)| rest);
        let path = after_scheme.find('/').map_or("", |start| &after_scheme[start..]);
        Ok(path.split(['?', '#']).next().unwrap_or_default().into())
    }),
];

fn samples(value: &Value) -> &[Rc<Sample>] {
    match value {
        Value::Vector(samples) => samples,
        Value::Sample(sample) => std::slice::from_ref(sample),
        _ => &[],
    }
}

fn label<'a>(sample: &'a Sample, name: &str) -> &'a str {
    sample.labels.get(name).unwrap_or_default()
}

fn query(env: &mut Environment<'_, '_>, text: &str) -> Result<Value, String> {
    if let Some(result) = env.results.get(text) {
        return result.clone();
    }
    let result = (env.query)(text).map(|samples| Value::Vector(samples.into_iter().map(Rc::new).collect()));
    if env.results.len() < MAX_CACHED {
        env.results.insert(text.to_owned(), result.clone());
    }
    result
}

fn args(values: &[Value]) -> Result<Value, String> {
    /// Returns the number of values and of bytes. A map counts as 100 values, which keeps the recursion short.
    fn size(value: &Value) -> (usize, usize) {
        let Value::Map(map) = value else { return (1, value.text().len()) };
        map.values().map(size).fold((100, 0), |sum, one| (sum.0 + one.0, sum.1 + one.1))
    }
    let map =
        Value::Map(Rc::new(values.iter().enumerate().map(|(i, value)| (format!("arg{i}"), value.clone())).collect()));
    match size(&map) {
        (count, _) if count > MAX_VALUES => Err(format!("exceeded the maximum of {MAX_VALUES} values")),
        (_, bytes) => check_size(bytes).map(|()| map),
    }
}

/// Compiles a pattern of Go that can match anywhere in a text.
fn compile(env: &mut Environment<'_, '_>, text: &str) -> Result<Regex, String> {
    if let Some(regex) = env.patterns.get(text) {
        return Ok(regex.clone());
    }
    // The translation for the `regex` crate is the same as for matchers, which are anchored.
    let anchored = pattern::compile(text).map_err(|error| error.to_string())?;
    let translated = anchored.as_str().strip_prefix("^(?s:").and_then(|rest| rest.strip_suffix(")$"));
    let regex = Regex::new(translated.unwrap_or(text)).map_err(|error| error.to_string())?;
    if env.patterns.len() < MAX_CACHED {
        env.patterns.insert(text.to_owned(), regex.clone());
    }
    Ok(regex)
}

fn replace_all(regex: &Regex, replacement: &str, text: &str) -> Result<String, String> {
    let references = replacement.matches('$').count();
    let replacement = Replacement::parse(replacement, regex);
    let mut out = String::new();
    let mut copied = 0;
    for captures in regex.captures_iter(text) {
        let found = captures.get_match();
        check_size(out.len() + references.saturating_mul(found.len()))?;
        out.push_str(&text[copied..found.start()]);
        out.push_str(&replacement.expand(&captures));
        copied = found.end();
    }
    Ok(out + &text[copied..])
}

/// Converts each character. As in Go, one that would become several stays unchanged.
fn map_chars<I: ExactSizeIterator<Item = char>>(text: &str, convert: fn(char) -> I) -> String {
    text.chars()
        .map(|c| Some(convert(c)).filter(|all| all.len() == 1).and_then(|mut all| all.next()).unwrap_or(c))
        .collect()
}

/// Converts the first letter of each word to upper case. Digits, `_` and a single `.`, `:` or `'` do not end a word.
fn title(text: &str) -> String {
    let mut out = String::new();
    let mut in_word = false;
    let mut after_joint = false;
    for c in text.chars() {
        let is_cased = c.is_lowercase() || c.is_uppercase();
        let is_joint = matches!(c, '.' | ':' | '\'' | '’' | '·');
        if is_cased && !in_word {
            let mut upper = c.to_uppercase();
            out.extend(upper.next());
            out.extend(upper.flat_map(char::to_lowercase));
        } else {
            out.push(c);
        }
        in_word = is_cased || (in_word && if is_joint { !after_joint } else { c == '_' || c.is_numeric() });
        after_joint = is_joint;
    }
    out
}

/// Escapes a text for the query of a URL, like Go's `url.QueryEscape`.
pub fn query_escape(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for byte in text.bytes() {
        match byte {
            b' ' => out.push('+'),
            _ if byte.is_ascii_alphanumeric() || b"-_.~".contains(&byte) => out.push(byte.into()),
            _ => out.push_str(&format!("%{byte:02X}")),
        }
    }
    out
}

/// Splits an address like Go's `net.SplitHostPort`. If this fails, the whole text is the host.
fn split_host_port(address: &str) -> (&str, &str) {
    let split = address.rsplit_once(':').and_then(|(host, port)| {
        let bracketed = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
        Some((bracketed.or(Some(host).filter(|host| !host.contains(':')))?, port))
    });
    split.filter(|(host, port)| !host.contains(['[', ']']) && !port.contains(['[', ']'])).unwrap_or((address, ""))
}

fn strip_domain(address: &str) -> String {
    let (host, port) = split_host_port(address);
    match host.split('.').next().unwrap_or_default() {
        _ if host.parse::<std::net::IpAddr>().is_ok() => address.to_owned(),
        name if port.is_empty() => name.to_owned(),
        name if name.contains(':') => format!("[{name}]:{port}"),
        name => format!("{name}:{port}"),
    }
}
