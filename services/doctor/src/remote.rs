//! Asks running services for their facts.

use anyhow::{Context, bail};
use farview_checks::{Finding, Place, Severity};
use farview_config::{Error, redact_url};
use farview_facts::{Report, now};
use farview_httpclient::{HttpClient, HttpClientConfig};
use farview_model::error::with_causes;
use serde::Deserialize;
use std::time::Duration;
use url::Url;

/// The address of `farview all`.
const DEFAULT_URL: &str = "http://localhost:10902";
/// A query service takes at most 30 s for a report, and may have to finish another one first.
const TIMEOUT: Duration = Duration::from_secs(90);
/// Maximum size of a response, in bytes.
const MAX_RESPONSE_BYTES: usize = 256 << 20;

#[derive(Deserialize)]
struct Envelope {
    data: Option<Report>,
    #[serde(default)]
    error: String,
}

/// A service runs, and does not give its facts to this client.
#[derive(Debug)]
struct Refused(String);

impl std::fmt::Display for Refused {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

/// Parses a value of `--url`. The scheme may be left out.
pub(crate) fn parse_url(text: &str) -> Result<Url, Error> {
    let url = Url::parse(&if text.contains("://") { text.to_owned() } else { format!("http://{text}") });
    let wrong = || Error::Usage(format!("--url={}: expected a URL such as http://query:10902", redact_url(text)));
    url.ok().filter(|url| ["http", "https"].contains(&url.scheme())).ok_or_else(wrong)
}

/// Returns the facts of all services, and a finding for each URL that gives none.
pub(crate) async fn ask(urls: &[String], client: HttpClientConfig) -> anyhow::Result<(Report, Vec<Finding>)> {
    let mut all = None::<Report>;
    let mut unanswered = Vec::new();
    let default = [DEFAULT_URL.to_owned()];
    // Difference between the clock of the first service and that of this machine, which is no part of the installation.
    let mut first_ahead = 0;
    for text in if urls.is_empty() { &default } else { urls } {
        let mut url = parse_url(text)?;
        let settings = client.clone().with_user_of(&mut url);
        let asked = now();
        match (fetch(&url, settings).await, &mut all) {
            (Ok(report), None) => (first_ahead, all) = (report.sent.saturating_sub(now()), Some(report)),
            (Ok(report), Some(all)) => {
                all.extend(report.into_services(asked.saturating_add(first_ahead), now().saturating_add(first_ahead)));
            }
            (Err(error), _) => unanswered.push(no_answer(&url, &error)),
        }
    }
    Ok((all.unwrap_or_default(), unanswered))
}

async fn fetch(base: &Url, settings: HttpClientConfig) -> anyhow::Result<Report> {
    let mut url = base.clone();
    url.set_path(&format!("{}/api/v1/doctor/facts", base.path().trim_end_matches('/')));
    let client = HttpClient::new(settings)?;
    let request = client.request(Default::default(), url).timeout(TIMEOUT);
    let request = client.authorize(request).await.map_err(anyhow::Error::msg)?;
    let mut response = request.send().await.map_err(|error| anyhow::anyhow!(with_causes(&error.without_url())))?;
    let status = response.status();
    let mut body = Vec::new();
    while let Some(piece) = response.chunk().await.context("the response was interrupted")? {
        anyhow::ensure!(
            body.len() + piece.len() <= MAX_RESPONSE_BYTES,
            "the response exceeds {MAX_RESPONSE_BYTES} bytes"
        );
        body.extend_from_slice(&piece);
    }
    match (status.as_u16(), serde_json::from_slice::<Envelope>(&body)) {
        (200, Ok(Envelope { data: Some(report), .. })) if !report.services.is_empty() => Ok(report),
        (401 | 403, _) => bail!(Refused(status.to_string())),
        // A query service answers so if the user may read only some tenants.
        (400, Ok(Envelope { error, .. })) if error.contains("query_all") => {
            bail!(Refused(format!("{status}: {error}")))
        }
        (200 | 404, _) => {
            bail!(
                "it is not a query service, a ruler or a compactor of this version of Farview, or it has a route prefix"
            )
        }
        (_, envelope) => bail!("{status}: {}", envelope.map(|envelope| envelope.error).unwrap_or_default()),
    }
}

fn no_answer(url: &Url, error: &anyhow::Error) -> Finding {
    let fix = if error.is::<Refused>() {
        "Give the doctor valid credentials with `--http-client-file`, such as `bearer_token: TOKEN`. User and password may also be in the URL. \
         In `--farview.access-file`, this user needs `query_all: true`."
    } else {
        "Start the query service, or name its HTTP address with `--url=http://HOST:10902`. Use `--check FILE…` if nothing runs yet."
    };
    let finding = Finding::new(
        Severity::Critical,
        format!("The doctor gets no facts: {error:#}."),
        "Nothing behind this address was examined.",
        fix,
    );
    Finding { check: "no-answer", places: vec![Place { name: url.to_string(), address: String::new() }], ..finding }
}
