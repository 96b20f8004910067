//! Derives facts from files, before anything runs.
//!
//! Each file is reported as a service without a component, which has its errors. The containers in manifests are reported as the services that
//! they are going to be, so that the checks for running services apply to them.

mod containers;
mod formats;
mod links;
mod manifests;
mod partitions;
mod prometheus;

use crate::Services;
use anyhow::Context;
use farview_config::{decode_text, yaml};
use farview_facts::{Report, Service};
use formats::Format;
use manifests::Manifests;
use serde_json::Value;
use std::io::Read;
use std::path::{Path, PathBuf};

/// The reason for a file that is not examined.
pub(crate) const UNKNOWN_FORMAT: &str = "it is not in a format that the doctor knows";
/// Maximum size of a file, in bytes.
const MAX_FILE_BYTES: u64 = 64 << 20;
/// Maximum depth of subfolders.
const MAX_DEPTH: usize = 16;

/// Returns the facts in the files.
///
/// # Errors
/// If a file cannot be read, or all are empty.
pub(crate) fn read<S: Services>(paths: &[PathBuf]) -> anyhow::Result<Report> {
    let mut files = Vec::new();
    let mut manifests = Manifests::default();
    let mut found = Vec::new();
    let mut has_content = false;
    paths
        .iter()
        .try_for_each(|path| find(path, 0, &mut found).with_context(|| format!("cannot read {}", path.display())))?;
    let (found, skipped): (Vec<_>, Vec<_>) =
        found.into_iter().partition(|path| paths.contains(path) || has_known_ending(path));
    anyhow::ensure!(!found.is_empty(), "the folders have no files that end in .yml, .yaml or .json");
    for path in found {
        let name = if path == Path::new("-") { "standard input".to_owned() } else { path.display().to_string() };
        let text = load(&path).with_context(|| format!("cannot read {name}"))?;
        let mut file = Service { id: name.clone(), process: name.clone(), host: name.clone(), ..Service::default() };
        for document in documents(&text) {
            has_content = true;
            match yaml::from_str_verbatim::<Value>(&document, &name) {
                Ok(object) if object["apiVersion"].is_string() => manifests.add(object),
                Ok(content) => match Format::of(&content) {
                    Some(format) => format.examine::<S>(&text, &name, &mut file),
                    None => file.unknown.push(format!("{name}: {UNKNOWN_FORMAT}")),
                },
                Err(error) => file.invalid.push(error.to_string()),
            }
        }
        files.push(file);
    }
    let skipped = skipped.iter().map(|path| format!("{}: name this file itself to check it", path.display()));
    files[0].unknown.extend(skipped);
    // A command that fails in a pipe leaves an empty input.
    anyhow::ensure!(
        has_content,
        "the input is empty or has only comments: check the command or the files that --check reads"
    );
    let mut containers = containers::all::<S>(&manifests);
    containers::check_others::<S>(&manifests, !containers.is_empty(), &mut files);
    links::connect(&manifests, &mut containers);
    let now = farview_facts::now();
    partitions::compare(&mut containers, now);
    let services = containers.into_iter().map(|container| container.service).chain(files);
    Ok(Report { received: now, sent: now, services: services.collect() })
}

fn has_known_ending(path: &Path) -> bool {
    path.extension()
        .is_some_and(|end| ["yml", "yaml", "json", "rules"].iter().any(|known| end.eq_ignore_ascii_case(known)))
}

/// Adds a file, or the files below a folder.
fn find(path: &Path, depth: usize, found: &mut Vec<PathBuf>) -> std::io::Result<()> {
    if path.is_dir() && depth < MAX_DEPTH {
        let mut entries =
            std::fs::read_dir(path)?.map(|entry| Ok(entry?.path())).collect::<std::io::Result<Vec<_>>>()?;
        // A mounted ConfigMap has its files a second time in hidden folders.
        entries.retain(|entry| entry.file_name().is_some_and(|name| !name.as_encoded_bytes().starts_with(b".")));
        entries.sort();
        return entries.iter().try_for_each(|entry| find(entry, depth + 1, found));
    }
    if !found.iter().any(|known| known == path) {
        found.push(path.to_owned());
    }
    Ok(())
}

fn load(path: &Path) -> anyhow::Result<String> {
    let source: Box<dyn Read> =
        if path == Path::new("-") { Box::new(std::io::stdin()) } else { Box::new(std::fs::File::open(path)?) };
    text(source)
}

/// Reads text in any usual encoding. Like the reloader, it accepts gzip.
fn text(source: impl Read) -> anyhow::Result<String> {
    let limited = |source: &mut dyn Read| {
        let mut bytes = Vec::new();
        source.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes)?;
        anyhow::ensure!(bytes.len() as u64 <= MAX_FILE_BYTES, "it is larger than {MAX_FILE_BYTES} bytes");
        Ok(bytes)
    };
    let mut bytes = limited(&mut { source })?;
    if bytes.starts_with(&[0x1f, 0x8b]) {
        bytes = limited(&mut flate2::read::MultiGzDecoder::new(bytes.as_slice()))?;
    }
    Ok(decode_text(bytes)?.replace("\r\n", "\n").replace('\r', "\n"))
}

/// Returns the documents of a YAML stream that are not empty. If one is not valid, it begins with empty lines, so that its error has the right line.
fn documents(text: &str) -> Vec<String> {
    let mut documents = vec![(0, String::new())];
    for (number, line) in text.split_inclusive('\n').enumerate() {
        if line.strip_prefix("---").is_some_and(|rest| rest.is_empty() || rest.starts_with(char::is_whitespace)) {
            documents.push((number, String::new()));
        }
        documents.last_mut().into_iter().for_each(|(_, document)| document.push_str(line));
    }
    let documents = documents.into_iter().filter(|(_, document)| !yaml::is_blank(document));
    let placed = |(line, document): (usize, String)| {
        if yaml::tree(&document).is_ok() { document } else { "\n".repeat(line) + &document }
    };
    documents.map(placed).collect()
}
