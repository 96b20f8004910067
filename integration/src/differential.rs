//! Differential tests of the engine: random queries are evaluated by Farview and by Prometheus over the same block, and the results
//! compared.

mod compare;
mod data;
mod divided;
mod generate;

use anyhow::Context;
use compare::Side;
pub use divided::Divided;
use farview_block::BlockId;
use farview_localblock::LocalBlock;
use farview_localquery::{LocalBlocks, LocalBlocksConfig};
use farview_promql::annotations::Severity;
use farview_promql::engine::{Answer, Engine, EngineOptions, Error, QueryContext};
use farview_promql::parse;
use farview_testkit::prometheus::{Prometheus, Version};
use futures::{StreamExt, stream};
pub use generate::{Question, Questions};
use serde_json::Value as Json;
use std::fmt;
use std::path::Path;
use std::sync::Arc;

/// Maximum number of concurrent queries.
const MAX_CONCURRENT_QUERIES: usize = 4;

/// Both engines with the same block.
pub struct Pair {
    prometheus: Prometheus,
    client: reqwest::Client,
    engine: Arc<Engine>,
    blocks: Arc<LocalBlocks>,
    // Keeps the folder of the block.
    _folder: tempfile::TempDir,
}

/// Two results that differ.
#[derive(Debug)]
pub struct Difference {
    /// The query.
    pub question: Question,
    /// Description of the difference.
    pub what: String,
    /// The result of Farview.
    pub ours: String,
    /// The result of Prometheus.
    pub theirs: String,
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { question, what, ours, theirs } = self;
        write!(f, "{question}\n  {what}\n  ours:   {ours:.700}\n  theirs: {theirs:.700}")
    }
}

impl Pair {
    /// Writes the block for `seed` and starts Prometheus 3 with it. The experimental features of Prometheus 3.5 are enabled, including
    /// delayed name removal if the seed is even.
    ///
    /// # Errors
    /// If Prometheus 3 is not available or does not start.
    pub async fn start(seed: u64) -> anyhow::Result<Self> {
        let folder = tempfile::tempdir()?;
        let id = BlockId::generate();
        let place = folder.path().join(id.to_string());
        data::write(&place, id, seed)?;
        let delayed_name_removal = generate::delayed_names(seed);
        let mut features = "promql-experimental-functions,promql-duration-expr,promql-per-step-stats".to_owned();
        if delayed_name_removal {
            features += ",promql-delayed-name-removal";
        }
        let builder = Prometheus::builder().version(Version::Three).blocks(&place);
        let builder = builder.config("global: {evaluation_interval: 1m}\n").arg("--query.max-concurrency=8");
        let prometheus = builder.arg(&format!("--enable-feature={features}")).start().await?;
        let block = LocalBlock::open(&place)?;
        let blocks = Arc::new(LocalBlocks::new(vec![block], LocalBlocksConfig::default())?);
        let engine = Arc::new(Engine::new(EngineOptions {
            delayed_name_removal,
            per_step_stats: true,
            parse: parse::Options { experimental_functions: true, ..parse::Options::default() },
            ..EngineOptions::default()
        })?);
        // Compression costs more than it saves on one machine.
        let client = reqwest::Client::builder().no_gzip().build()?;
        Ok(Self { prometheus, client, engine, blocks, _folder: folder })
    }

    /// Evaluates all queries with both engines and returns the differences.
    ///
    /// # Errors
    /// If Prometheus does not respond.
    pub async fn run(&self, questions: impl Iterator<Item = Question>) -> anyhow::Result<Vec<Difference>> {
        let asked = stream::iter(questions).map(|question| self.ask(question)).buffer_unordered(MAX_CONCURRENT_QUERIES);
        let answers: Vec<Option<Difference>> = asked.collect::<Vec<_>>().await.into_iter().collect::<Result<_, _>>()?;
        Ok(answers.into_iter().flatten().collect())
    }

    /// Evaluates a query with both engines and returns the difference, if there is one.
    ///
    /// # Errors
    /// If Prometheus does not respond.
    pub async fn ask(&self, question: Question) -> anyhow::Result<Option<Difference>> {
        let ours = self.ours(question.clone());
        let (ours, theirs) = tokio::join!(ours, self.theirs(&question));
        let ours = ours?;
        let theirs = theirs?;
        let what = compare::difference(&ours, &theirs, &question.text);
        Ok(what.map(|what| Difference { question, what, ours: ours.to_string(), theirs: theirs.to_string() }))
    }

    async fn ours(&self, question: Question) -> anyhow::Result<Side> {
        let engine = Arc::clone(&self.engine);
        let blocks = Arc::clone(&self.blocks);
        let evaluated = tokio::task::spawn_blocking(move || {
            let context = QueryContext::default();
            let answer = match question.step {
                0 => engine.instant(&context, &*blocks, &question.text, question.start),
                step => engine.range(&context, &*blocks, &question.text, question.start, question.end, step),
            };
            side(answer, &question.text)
        });
        Ok(evaluated.await?)
    }

    async fn theirs(&self, question: &Question) -> anyhow::Result<Side> {
        let seconds = |t: i64| format!("{}.{:03}", t.div_euclid(1_000), t.rem_euclid(1_000));
        let mut form = vec![("query", question.text.clone()), ("stats", "all".to_owned())];
        let path = if question.step == 0 {
            form.push(("time", seconds(question.start)));
            "query"
        } else {
            form.extend([("start", seconds(question.start)), ("end", seconds(question.end))]);
            form.push(("step", seconds(question.step)));
            "query_range"
        };
        let url = format!("{}/api/v1/{path}", self.prometheus.url());
        let text = self.client.post(url).form(&form).send().await?.text().await?;
        let json: Json = serde_json::from_str(&text).with_context(|| format!("{question}: {text}"))?;
        let texts = |name: &str| {
            let list = json[name].as_array().cloned().unwrap_or_default();
            let mut texts: Vec<String> = list.iter().filter_map(Json::as_str).map(str::to_owned).collect();
            texts.sort();
            texts
        };
        Ok(match json["error"].as_str() {
            Some(error) => Side { error: Some(error.to_owned()), ..Side::default() },
            None => {
                let samples = &json["data"]["stats"]["samples"]["totalQueryableSamplesPerStep"];
                let samples = samples.as_array().into_iter().flatten().filter_map(|step| step[1].as_u64()).collect();
                Side {
                    value: json["data"].clone(),
                    warnings: texts("warnings"),
                    infos: texts("infos"),
                    samples,
                    error: None,
                }
            }
        })
    }
}

fn side(answer: Result<Answer, Error>, query: &str) -> Side {
    match answer {
        Ok(answer) => {
            let shown = |severity| {
                let mut texts: Vec<String> = answer.annotations.shown(severity, query).into_iter().collect();
                // Prometheus 3.5 does not have this warning yet.
                texts.retain(|text| !text.contains("conflicting counter resets during histogram"));
                texts.sort();
                texts
            };
            Side {
                warnings: shown(Severity::Warning),
                infos: shown(Severity::Info),
                value: compare::json(&answer.value),
                samples: answer.stats.samples_per_step.iter().map(|(_, samples)| *samples).collect(),
                error: None,
            }
        }
        Err(error) => Side { error: Some(error.to_string()), ..Side::default() },
    }
}

/// Compares two responses of the HTTP API. Returns the difference of their data, if there is one.
///
/// # Errors
/// If a response is not valid JSON.
pub fn difference(ours: &[u8], theirs: &[u8]) -> anyhow::Result<Option<String>> {
    let side = |body| -> anyhow::Result<Side> {
        let mut json: Json = serde_json::from_slice(body)?;
        Ok(Side { value: json["data"].take(), ..Side::default() })
    };
    Ok(compare::difference(&side(ours)?, &side(theirs)?, ""))
}

/// Writes the block for `seed` into a folder, for manual inspection.
///
/// # Errors
/// If the block cannot be written.
pub fn write_block(folder: &Path, seed: u64) -> anyhow::Result<()> {
    let id = BlockId::generate();
    data::write(&folder.join(id.to_string()), id, seed)
}
