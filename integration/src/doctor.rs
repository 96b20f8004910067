//! Runs `farview doctor`.

use anyhow::Context;
use farview_testkit::poll;
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::Path;
use tokio::process::Command;

/// The output of the doctor.
#[derive(Debug)]
pub struct Examination {
    /// The findings of `--output=json`.
    pub findings: Vec<Value>,
    /// The output for people.
    pub text: String,
}

/// Runs the doctor once. Returns its exit code, and its output followed by its errors.
///
/// # Errors
/// If it cannot be started.
pub async fn run(binary: &Path, args: &[&str]) -> anyhow::Result<(i32, String)> {
    let output = Command::new(binary).arg("doctor").args(args).output().await?;
    let text = [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).concat();
    Ok((output.status.code().context("the doctor was killed")?, text))
}

/// Repeats the doctor until its findings are from exactly these checks, and its exit code fits them.
///
/// # Errors
/// If that does not happen. The error has the last findings.
pub async fn expect(binary: &Path, args: &[&str], checks: &[&str]) -> anyhow::Result<Examination> {
    let attempt = async || {
        let run = async |format| run(binary, &[args, &[format]].concat()).await.map_err(|error| error.to_string());
        let (code, json) = run("--output=json").await?;
        let diagnosis: Value = serde_json::from_str(&json).map_err(|_| json.clone())?;
        let findings = diagnosis["findings"].as_array().cloned().unwrap_or_default();
        let found: BTreeSet<&str> = findings.iter().filter_map(|finding| finding["check"].as_str()).collect();
        if found != checks.iter().copied().collect() || code != i32::from(!checks.is_empty()) {
            return Err(format!("exit code {code}: {json}"));
        }
        let (again, text) = run("--output=text").await?;
        if again == code { Ok(Examination { findings, text }) } else { Err(text) }
    };
    poll(&format!("the doctor finds {checks:?}"), attempt).await
}
