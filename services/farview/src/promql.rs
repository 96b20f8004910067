//! `farview promql`: runs test scripts and unit tests of rules, formats queries, and evaluates queries over local blocks or on a server.

mod query;
mod test;

use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use farview_promql::{parse, pretty};
use std::ffi::OsString;
use std::io::{self, Write};
use std::path::PathBuf;
use std::process::ExitCode;

/// Returns the command with its subcommands.
pub(crate) fn command() -> Command {
    let files = Arg::new("file").value_name("FILE").required(true).action(ArgAction::Append);
    let query = Arg::new("query").value_name("QUERY").required(true);
    Command::new("promql")
        .about("Evaluates, tests, checks and formats PromQL")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommand(
            Command::new("test")
                .about("Runs test scripts in Prometheus' promqltest language, and unit tests of rules in promtool's format")
                .arg(files.value_parser(value_parser!(PathBuf))),
        )
        .subcommand(query::command())
        .subcommand(Command::new("format").about("Formats a query, or prints its syntax error").arg(query))
}

/// Runs the arguments after `promql`. The exit code is 0 for success, 1 if a test failed or a query is invalid, and 2 for an invalid
/// command line.
pub(crate) fn run(argv: Vec<OsString>) -> ExitCode {
    let name = OsString::from("farview promql");
    let result = match command().bin_name("farview promql").try_get_matches_from(std::iter::once(name).chain(argv)) {
        Ok(matches) => run_subcommand(&matches, &mut io::stdout().lock()),
        Err(error) => {
            let code = if error.use_stderr() { 2 } else { 0 };
            let _ = error.print();
            return ExitCode::from(code);
        }
    };
    match result {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => farview_bootstrap::refuse(&format!("farview promql: error: {error}")),
    }
}

/// Runs the selected subcommand and returns whether it succeeded.
fn run_subcommand(matches: &ArgMatches, out: &mut dyn Write) -> io::Result<bool> {
    match matches.subcommand() {
        Some(("test", matches)) => {
            let files: Vec<&PathBuf> = matches.get_many("file").into_iter().flatten().collect();
            test::run(&files, out)
        }
        Some(("format", matches)) => {
            let query = matches.get_one::<String>("query").map_or("", String::as_str);
            match parse::parse(query, &parse::Options::all()) {
                Ok(expr) => writeln!(out, "{}", pretty::pretty(&expr)).map(|()| true),
                Err(error) => writeln!(out, "{error}").map(|()| false),
            }
        }
        Some(("query", matches)) => query::run(matches, out),
        _ => Ok(false),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run_command(words: &[&str]) -> (bool, String) {
        let matches = command().try_get_matches_from([&["promql"], words].concat()).unwrap();
        let mut out = Vec::new();
        let success = run_subcommand(&matches, &mut out).unwrap();
        (success, String::from_utf8(out).unwrap())
    }

    #[test]
    fn queries_are_formatted_or_rejected() {
        assert_eq!(run_command(&["format", "sum(a)by(b)"]), (true, "sum by (b) (a)\n".to_owned()));
        assert_eq!(
            run_command(&["format", "sum(a"]),
            (false, "1:6: parse error: unclosed left parenthesis\n".to_owned())
        );
    }

    #[test]
    fn blocks_are_queried_with_deduplicated_replicas() {
        use farview_localblock::LocalBlockWriter;
        use farview_model::Labels;
        use farview_series::{AggrChunk, ChunkData};
        let dir = tempfile::tempdir().unwrap();
        let symbols = ["__name__", "a", "b", "replica", "up"];
        let mut writer = LocalBlockWriter::create(dir.path(), symbols).unwrap();
        for replica in ["a", "b"] {
            let data = ChunkData::Raw(farview_tsdb::Chunk::encode_xor(&[10_000, 20_000], &[1.0, 0.5]));
            let labels = Labels::from_pairs([("__name__", "up"), ("replica", replica)]);
            writer.add_series(&labels, &[AggrChunk { mint: 10_000, maxt: 20_000, data, source: None }]).unwrap();
        }
        writer.finish().unwrap();
        let meta = r#"{"ulid": "01M8306V5SQS8SG5D2E89EC6GZ", "minTime": 10000, "maxTime": 20001, "version": 1}"#;
        std::fs::write(dir.path().join("meta.json"), meta).unwrap();
        let block = dir.path().to_str().unwrap();

        let (success, out) = run_command(&["query", "up", "--block", block]);
        assert!(success, "{out}");
        assert_eq!(
            out,
            "{__name__=\"up\", replica=\"a\"} => 0.5 @[20]\n{__name__=\"up\", replica=\"b\"} => 0.5 @[20]\n"
        );
        let range = ["--start", "10", "--end", "20", "--step", "10"];
        let (success, out) =
            run_command(&[&["query", "up", "--block", block, "--replica-label", "replica"][..], &range].concat());
        assert!(success, "{out}");
        assert_eq!(out, "{__name__=\"up\"} =>\n1 @[10]\n0.5 @[20]\n");
    }

    #[test]
    fn servers_are_queried_with_text_or_json_output() {
        use farview_testkit::prometheus::{Prometheus, Version};
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let prometheus = runtime.block_on(async {
            let text = "# TYPE m gauge\nm{a=\"b\"} 1 10\nm{a=\"b\"} 2.5 20";
            Prometheus::builder().version(Version::Two).openmetrics(text).start().await.unwrap()
        });
        let url = prometheus.url();
        assert_eq!(
            run_command(&["query", "m", "--url", &url, "--time", "20"]).1,
            "{__name__=\"m\", a=\"b\"} => 2.5 @[20]\n"
        );
        let range = ["query", "m", "--url", &url, "--start", "10", "--end", "20", "--step", "10"];
        assert_eq!(run_command(&range).1, "{__name__=\"m\", a=\"b\"} =>\n1 @[10]\n2.5 @[20]\n");
        let (success, out) = run_command(&["query", "1 + 1", "--url", &url, "--time", "20", "--output", "json"]);
        assert!(success && out.contains("\"result\":[20,\"2\"]"), "{out}");
        let (success, out) = run_command(&["query", "sum(", "--url", &url]);
        assert!(!success && out.contains("parse error"), "{out}");
        let (success, out) = run_command(&["query", "m", "--url", "http://127.0.0.1:1"]);
        assert!(!success && out.contains("http://127.0.0.1:1/api/v1/query"), "{out}");
    }

    #[test]
    fn missing_block_is_named_in_the_error() {
        let (success, out) = run_command(&["query", "up", "--block", "/no/such/block"]);
        assert!(!success && out.starts_with("error: ") && out.contains("/no/such/block"), "{out}");
    }

    #[test]
    fn scripts_may_be_utf8_or_utf16() {
        let text = "load 1m\r\n a{b=\"\u{e9}\"} 1 2\r\n\r\neval instant at 1m a\r\n a{b=\"\u{e9}\"} 2\r\n";
        let wide = |unit: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(unit).collect::<Vec<u8>>();
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("case.test");
        for bytes in [
            [b"\xef\xbb\xbf", text.as_bytes()].concat(),
            [b"\xff\xfe", &wide(u16::to_le_bytes)[..]].concat(),
            [b"\xfe\xff", &wide(u16::to_be_bytes)[..]].concat(),
        ] {
            std::fs::write(&path, bytes).unwrap();
            let (success, out) = run_command(&["test", path.to_str().unwrap()]);
            assert!(success && out.ends_with("all: 1 of 1 passed\n"), "{out}");
        }
        std::fs::write(&path, b"load 1m\n a{b=\"\xe9\"} 1\n").unwrap();
        let (success, out) = run_command(&["test", path.to_str().unwrap()]);
        assert!(!success && out.contains("line 2 is not UTF-8"), "{out}");
    }

    #[test]
    fn failed_cases_are_named_and_counted() {
        let path = std::env::temp_dir().join(format!("farview-promql-{}.test", std::process::id()));
        std::fs::write(&path, "load 1m\n a 1 2\n\neval instant at 1m a\n a 2\n\neval instant at 1m a\n a 3\n").unwrap();
        let (success, out) = run_command(&["test", path.to_str().unwrap()]);
        std::fs::remove_file(&path).unwrap();
        assert!(!success && out.contains(":7: a: expected 3") && out.ends_with("all: 1 of 2 passed\n"), "{out}");
    }
}
