//! `ls`: lists the blocks of a bucket.

use super::{BucketFlags, fetch, span, time, within};
use anyhow::Context;
use clap::Args;
use farview_block::{BlockMeta, filter};
use farview_bootstrap::Tool;
use farview_config::{Error, Flags, PathOrContent, PromDuration, TimeOrDuration};
use farview_model::time::unix_millis;
use farview_model::{RelabelConfig, TimeRange, only_choose};
use farview_objstore::BlockSelectorFlag;
use farview_telemetry::logs::LogFlags;
use serde_json::Value;
use std::io::Write;
use std::time::SystemTime;

/// Flags of `ls`.
#[derive(Debug, Args)]
pub(crate) struct Ls {
    #[command(flatten)]
    bucket: BucketFlags,
    /// Output format: json, wide, or a template with fields such as '{{.ULID}} {{.Thanos.Source}}'. By default, only the ULID of each block
    /// is printed.
    #[arg(long = "output", short = 'o', value_name = "FORMAT", default_value = "")]
    output: String,
    /// Exclude blocks that are marked for deletion.
    #[arg(long = "exclude-delete")]
    exclude_delete: bool,
    /// Only list blocks with data after this time, as an RFC 3339 time or relative to the current time, such as -2w.
    #[arg(long = "min-time", default_value = TimeOrDuration::MIN)]
    min_time: TimeOrDuration,
    /// Only list blocks with data before this time, in the same format as --min-time.
    #[arg(long = "max-time", default_value = TimeOrDuration::MAX)]
    max_time: TimeOrDuration,
    /// Timeout for reading the blocks.
    #[arg(long = "timeout", default_value = "5m")]
    timeout: PromDuration,
    #[command(flatten)]
    selector: PathOrContent<BlockSelectorFlag>,
}

impl Flags for Ls {
    const SERVICE: &'static str = "tools-bucket-ls";
    const ABOUT: &'static str = "Lists the blocks of a bucket.";

    fn validate(&self) -> Result<(), Error> {
        Format::parse(&self.output).map_err(|why| Error::Usage(format!("--output={}: {why}", self.output)))?;
        self.bucket.validate()
    }
}

impl AsRef<LogFlags> for Ls {
    fn as_ref(&self) -> &LogFlags {
        self.bucket.as_ref()
    }
}

impl Tool for Ls {
    async fn run(self, out: &mut dyn Write) -> anyhow::Result<bool> {
        let rules: Vec<RelabelConfig> = self.selector.parse()?.unwrap_or_default();
        only_choose(&rules).with_context(|| self.selector.origin())?;
        let bucket = self.bucket.open()?;
        let mut fetched = within(self.timeout, fetch(&bucket)).await?;
        filter::by_relabelling(&mut fetched.blocks, &mut filter::ExcludedBlocks::new(), &rules);
        let format = Format::parse(&self.output).map_err(anyhow::Error::msg)?;
        let now = unix_millis(SystemTime::now());
        let range = TimeRange::new(self.min_time.millis(now), self.max_time.millis(now));
        for block in fetched.blocks.values().filter(|block| block.meta.range().overlaps(range)) {
            if !(self.exclude_delete && block.deletion.is_some()) {
                format.print(&block.meta, out)?;
            }
        }
        Ok(true)
    }
}

/// The output format.
#[derive(Debug)]
enum Format {
    Name,
    Wide,
    Json,
    Template(Vec<Token>),
}

#[derive(Debug)]
enum Token {
    Text(String),
    /// A field path from the outermost to the innermost name.
    Field(Vec<String>),
}

impl Format {
    fn parse(text: &str) -> Result<Self, String> {
        match text {
            "" => Ok(Self::Name),
            "wide" => Ok(Self::Wide),
            "json" => Ok(Self::Json),
            text => template(text).map(Self::Template),
        }
    }

    fn print(&self, meta: &BlockMeta, out: &mut dyn Write) -> anyhow::Result<()> {
        match self {
            Self::Name => writeln!(out, "{}", meta.ulid)?,
            Self::Wide => {
                let min = meta.min_time;
                let max = meta.max_time;
                let id = meta.ulid;
                let source = meta.thanos.as_ref().map_or("", |thanos| thanos.source.0.as_str());
                writeln!(
                    out,
                    "{id} -- {} - {} Diff: {}, Compaction: {}, Downsample: {}, Source: {source}",
                    time(min),
                    time(max),
                    span(meta.duration()),
                    meta.compaction.level,
                    meta.resolution(),
                )?;
            }
            Self::Json => {
                out.write_all(&meta.to_json())?;
                writeln!(out)?;
            }
            Self::Template(tokens) => {
                let whole = serde_json::to_value(meta)?;
                for token in tokens {
                    match token {
                        Token::Text(text) => write!(out, "{text}")?,
                        Token::Field(path) => write!(out, "{}", field(&whole, path)?)?,
                    }
                }
                writeln!(out)?;
            }
        }
        Ok(())
    }
}

/// The top-level fields of a block. Nested fields are not checked, because `meta.json` omits empty ones, so that a missing field is not
/// necessarily an error.
const FIELDS: [&str; 7] = ["ULID", "MinTime", "MaxTime", "Stats", "Compaction", "Version", "Thanos"];

/// Normalises a field name. Go's field names differ from the JSON keys only in case and underscores.
fn plain(name: &str) -> String {
    name.replace('_', "").to_lowercase()
}

/// Parses the subset of Go's templates that refers to fields.
fn template(text: &str) -> Result<Vec<Token>, String> {
    if !text.contains("{{") {
        return Err("expected json, wide, or a template with a field such as {{.ULID}}".to_owned());
    }
    let mut tokens = Vec::new();
    let mut rest = text;
    while let Some((before, inside)) = rest.split_once("{{") {
        let (inside, after) = inside.split_once("}}").ok_or("{{ is not closed")?;
        let path = inside
            .trim()
            .strip_prefix('.')
            .ok_or_else(|| format!("{{{{{inside}}}}} is not a field; only fields are supported"))?;
        let names: Vec<String> = path.split('.').map(str::to_owned).collect();
        if names.iter().any(|name| name.is_empty() || !name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_')) {
            return Err(format!("{{{{{inside}}}}} is not a field; only fields are supported"));
        }
        if !FIELDS.iter().any(|field| plain(field) == plain(&names[0])) {
            return Err(format!("unknown field .{}, expected one of .{}", names[0], FIELDS.join(" .")));
        }
        tokens.extend([Token::Text(before.to_owned()), Token::Field(names)]);
        rest = after;
    }
    tokens.push(Token::Text(rest.to_owned()));
    Ok(tokens)
}

fn field(whole: &Value, path: &[String]) -> anyhow::Result<String> {
    let mut value = whole;
    for name in path {
        let object = value.as_object();
        let found = object.and_then(|object| object.iter().find(|(key, _)| plain(key) == plain(name)));
        match found {
            Some((_, inner)) => value = inner,
            // `meta.json` omits empty fields.
            None => return Ok(String::new()),
        }
    }
    Ok(match value {
        Value::String(text) => text.clone(),
        other => other.to_string(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn templates_print_fields() {
        let text = r#"{"ulid":"01ARZ3NDEKTSV4RRFFQ69G5FAV","minTime":1,"maxTime":7200001,"version":1,"compaction":{"level":2},
            "thanos":{"labels":{"cluster":"east"},"source":"sidecar","downsample":{"resolution":300000}}}"#;
        let meta = BlockMeta::parse(text.as_bytes(), "").unwrap();
        let printed = |format: &str| {
            let mut out = Vec::new();
            Format::parse(format).unwrap().print(&meta, &mut out).unwrap();
            String::from_utf8(out).unwrap()
        };
        assert_eq!(printed(""), "01ARZ3NDEKTSV4RRFFQ69G5FAV\n");
        assert_eq!(
            printed("wide"),
            "01ARZ3NDEKTSV4RRFFQ69G5FAV -- 1970-01-01T00:00:00Z - 1970-01-01T02:00:00Z Diff: 2h0m0s, Compaction: 2, Downsample: 300000, Source: sidecar\n"
        );
        assert_eq!(
            printed("{{ .ULID }}|{{.Thanos.Labels}} {{.Compaction.Level}}{{.Thanos.Such}}"),
            "01ARZ3NDEKTSV4RRFFQ69G5FAV|{\"cluster\":\"east\"} 2\n"
        );
        assert!(printed("json").contains("\t\"ulid\": \"01ARZ"));
        for (wrong, why) in [
            ("short", "expected json"),
            ("{{.A", "not closed"),
            ("{{range .A}}", "not a field"),
            ("{{.}}", "not a field"),
            ("{{.Foo}}", "unknown field .Foo"),
        ] {
            assert!(Format::parse(wrong).unwrap_err().contains(why), "{wrong}");
        }
    }
}
