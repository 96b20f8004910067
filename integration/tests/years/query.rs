//! A query service: the real ledger, merge and deduplication, with direct calls instead of a network.

use crate::bucket::Storage;
use crate::server::Server;
use crate::store::Store;
use crate::world::CLUSTERS;
use farview_model::time::rfc3339;
use farview_model::{Labels, MatchOp, Matcher, Samples, TimeRange};
use farview_query::ledger::{EndpointCriteria, Ledger, Member, Name, available};
use farview_series::{ChunkSeries, DedupFunc, Merge, Reading, SeriesReader, Source};
use farview_storeapi::{EndpointInfo, Frame, Notice, SelectRequest, Store as _, StoreError};
use futures::TryStreamExt;
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

/// The function for which samples are read.
const FUNCTION: &str = "sum_over_time";

/// A request for all series.
pub(crate) struct Request {
    pub(crate) range: TimeRange,
    /// The maximum resolution, ms.
    pub(crate) resolution: i64,
    pub(crate) deduplicates: bool,
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (from, to, minutes) = (rfc3339(self.range.mint), rfc3339(self.range.maxt), self.resolution / crate::MINUTE);
        write!(f, "query of {from} to {to}, resolution {minutes}m, deduplication {}", self.deduplicates)
    }
}

pub(crate) struct Answer {
    pub(crate) series: Vec<(Labels, Samples)>,
    /// The warnings, each with the external labels that it names.
    pub(crate) missing: Vec<(Labels, String)>,
}

pub(crate) struct Query {
    ledger: Ledger,
    /// The configured names with their members at the last observation.
    names: Vec<Name>,
}

impl Query {
    /// Starts a query service, which asks its sibling what to expect.
    pub(crate) fn start(sibling: Option<&Self>, now: SystemTime) -> Self {
        let mut ledger = Ledger::new(Duration::from_secs(15 * 60), vec!["replica".to_owned()], now);
        let Some(sibling) = sibling else { return Self { ledger, names: Vec::new() } };
        ledger.observe(&sibling.names, now);
        ledger.learn(&sibling.ledger.share(true, now), now);
        Self { ledger, names: sibling.names.clone() }
    }

    /// Resolves the names and asks all endpoints for their announcements. Stopped pods have no address.
    pub(crate) async fn observe(&mut self, servers: &[Server], stores: &[Store], storage: &Storage) {
        let member = |address: String, info: Option<EndpointInfo>| match info {
            Some(info) => Member::up(address, Arc::new(info)),
            None => Member::down(address, "no answer"),
        };
        let name = |name: &str, members| Name { name: format!("dns+{name}:10901"), members, ..Name::default() };
        let mut members = Vec::new();
        for store in stores {
            let info = store.process.info().await.filter(|_| storage.now() >= store.unreachable_until);
            members.push(member(store.address.clone(), info));
        }
        self.names = vec![name("store", members)];
        for cluster in CLUSTERS {
            let pods = servers.iter().filter(|server| server.cluster == cluster && server.is_running());
            let members = pods.map(|server| member(server.address(), server.is_reachable().then(|| server.info())));
            self.names.push(name(cluster, members.collect()));
        }
        self.ledger.observe(&self.names, storage.time());
    }

    /// Declares an endpoint gone for good.
    pub(crate) fn forget(&mut self, address: &str, storage: &Storage) {
        // The ledger refuses addresses that it does not miss.
        let _ = self.ledger.forget(address, storage.time());
    }

    pub(crate) async fn ask(
        &self,
        request: &Request,
        servers: &[Server],
        stores: &[Store],
        storage: &Storage,
    ) -> anyhow::Result<Answer> {
        let select = SelectRequest {
            max_resolution: request.resolution,
            aggregates: Reading::of(FUNCTION).aggregates().to_vec(),
            without_replica_labels: request.deduplicates.then(|| "replica".to_owned()).into_iter().collect(),
            sources: true,
            takes_infos: true,
            ..SelectRequest::new(request.range, vec![Matcher::new(MatchOp::NotEqual, "__name__", "")?])
        };
        let replica_labels = &select.without_replica_labels;
        let criteria = EndpointCriteria { range: request.range, replica_labels, ..EndpointCriteria::ALL };
        let live = available(&self.names);
        let selects =
            |address: &str| live.iter().any(|(at, info)| at == address && criteria.skip_reason(at, info).is_none());
        let missing = self.ledger.missing(&live, &criteria, storage.time());
        let mut missing: Vec<_> =
            missing.iter().map(|missing| (missing.labels.clone(), format!("{missing:?}"))).collect();
        let sidecars = servers.iter().filter(|server| selects(&server.address()));
        let mut streams: Vec<_> = sidecars.map(|server| read_sidecar(server, request)).collect();
        for store in stores.iter().filter(|store| selects(&store.address)) {
            let (series, warnings) =
                read_store(store, &select).await.unwrap_or_else(|error| (vec![], vec![error.message]));
            streams.push(series);
            missing.extend(warnings.into_iter().map(|text| (Labels::empty(), text)));
        }
        Ok(Answer { series: merge(streams, request.range)?, missing })
    }
}

fn read_sidecar(server: &Server, request: &Request) -> Vec<ChunkSeries> {
    let is_replica = |name: &str| request.deduplicates && name == "replica";
    let (external, replica) = (server.labels().without(is_replica), server.labels().only(is_replica));
    let source = Arc::new(Source { replica, resolution: 0, endpoint: server.address() });
    let mut all = server.tsdb.series();
    for series in &mut all {
        series.labels = Labels::from_pairs(series.labels.iter().chain(external.iter()));
        series.chunks.iter_mut().for_each(|chunk| chunk.source = Some(Arc::clone(&source)));
    }
    all
}

async fn read_store(store: &Store, request: &SelectRequest) -> Result<(Vec<ChunkSeries>, Vec<String>), StoreError> {
    let (mut series, mut warnings) = (Vec::new(), Vec::new());
    let mut frames = store.process.store().select(request.clone()).await?;
    while let Some(frame) = frames.try_next().await? {
        match frame {
            Frame::Series(more) => series.extend(more),
            Frame::Warning(text) if matches!(Notice::parse(&text), Notice::Warning(_)) => warnings.push(text),
            _ => {}
        }
    }
    for source in series.iter_mut().flat_map(|series| &mut series.chunks).filter_map(|chunk| chunk.source.as_mut()) {
        Arc::make_mut(source).endpoint.clone_from(&store.address);
    }
    Ok((series, warnings))
}

fn merge(streams: Vec<Vec<ChunkSeries>>, range: TimeRange) -> anyhow::Result<Vec<(Labels, Samples)>> {
    let mut merge = Merge::new(streams.len());
    for (input, series) in streams.into_iter().enumerate() {
        merge.feed(input, series)?;
        merge.finish(input);
    }
    let read = |series: ChunkSeries| {
        let mut samples = Samples::default();
        SeriesReader::new(FUNCTION, DedupFunc::Fill).read(&series.chunks, range, &mut samples)?;
        Ok((series.labels, samples))
    };
    std::iter::from_fn(|| merge.pop()).map(read).collect()
}
