//! `rules-check`: validates rule files.

use clap::Args;
use farview_bootstrap::Tool;
use farview_config::{Error, Flags};
use farview_promql::parse::Options;
use farview_rules::{find_files, read_file};
use farview_telemetry::logs::LogFlags;
use std::io::Write;

/// Flags of `rules-check`.
#[derive(Debug, Args)]
pub(crate) struct RulesCheck {
    /// Rule files to check, as a path or a pattern such as 'rules/*.yaml'. Repeatable.
    #[arg(long = "rules", value_name = "PATTERN")]
    rules: Vec<String>,
    #[command(flatten)]
    log: LogFlags,
}

impl Flags for RulesCheck {
    const SERVICE: &'static str = "tools-rules-check";
    const ABOUT: &'static str = "Checks the syntax, expressions and templates of rule files.";

    fn validate(&self) -> Result<(), Error> {
        if self.rules.is_empty() {
            return Err(Error::Usage("--rules is not set, for example --rules='rules/*.yaml'".to_owned()));
        }
        Ok(())
    }
}

impl AsRef<LogFlags> for RulesCheck {
    fn as_ref(&self) -> &LogFlags {
        &self.log
    }
}

impl Tool for RulesCheck {
    fn run(self, out: &mut dyn Write) -> impl Future<Output = anyhow::Result<bool>> {
        std::future::ready(self.check(out))
    }
}

impl RulesCheck {
    fn check(&self, out: &mut dyn Write) -> anyhow::Result<bool> {
        let mut is_valid = true;
        for pattern in &self.rules {
            let paths = find_files(pattern)?;
            if paths.is_empty() {
                is_valid = false;
                writeln!(out, "{pattern}: no file matches")?;
            }
            for path in paths {
                // The query service decides which experimental features are enabled.
                match read_file(&path, &Options::all()) {
                    Ok(groups) => {
                        let rules: usize = groups.iter().map(|group| group.rules.len()).sum();
                        writeln!(
                            out,
                            "{}: SUCCESS, {rules} {} found",
                            path.display(),
                            if rules == 1 { "rule" } else { "rules" }
                        )?;
                    }
                    Err(errors) => {
                        is_valid = false;
                        writeln!(out, "{}: FAILED", path.display())?;
                        errors.iter().try_for_each(|error| writeln!(out, "{error}"))?;
                    }
                }
            }
        }
        Ok(is_valid)
    }
}
