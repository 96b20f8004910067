//! Assigns a source to each chunk: its replica, resolution and endpoint. Farview's services send the source of each
//! chunk. Other services remove the replica labels and do not send the source, so that each of them is queried once for
//! each replica that it announces.

use farview_model::{Labels, MatchOp, Matcher, OpenDeletion, Samples, TimeRange, is_of_receiver};
use farview_series::{AggrChunk, ChunkSeries, Source};
use farview_storeapi::{EndpointInfo, Role, SelectRequest};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Maximum number of requests into which a request to an endpoint is split.
const MAX_PARTS: usize = 8;

/// The beginning of the name of a group of receivers, which is also the endpoint in the sources of their chunks.
pub(super) const JOURNAL: &str = "journal-";

/// A part of the series of an endpoint, which has its own request.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Subrequest {
    /// Additional matchers for the series of this part.
    pub(crate) matchers: Vec<Matcher>,
    /// Replica labels that all of its series have. `None` if it may have several replicas, or if the endpoint sends the
    /// sources itself.
    replica: Option<Labels>,
}

impl Subrequest {
    /// Reports whether its series may have replica labels besides the external ones that it stands for.
    pub(crate) fn may_have_several_replicas(&self, request: &SelectRequest) -> bool {
        let lacks_one =
            |replica: &Labels| request.without_replica_labels.iter().any(|name| replica.get(name).is_none());
        self.replica.as_ref().is_some_and(lacks_one)
    }
}

/// Reports whether an endpoint is a receiver, or a store with the blocks of one.
pub(crate) fn has_pushed_series(info: &EndpointInfo) -> bool {
    info.role() == Role::Receive || info.role() == Role::Store && info.label_sets.iter().any(is_of_receiver)
}

/// Splits a request to an endpoint into one part for each replica. Together, the parts have all series.
pub(crate) fn split_by_replica(info: &EndpointInfo, request: &SelectRequest) -> Vec<Subrequest> {
    if !info.version.is_empty() || request.skip_chunks || !request.sources {
        return vec![Subrequest::default()];
    }
    let is_replica = |name: &str| request.without_replica_labels.iter().any(|label| label == name);
    let may_match = |labels: &&Labels| {
        request.matchers.iter().all(|matcher| labels.get(matcher.name()).is_none_or(|value| matcher.matches(value)))
    };
    let replicas: BTreeSet<Labels> =
        info.label_sets.iter().filter(may_match).map(|labels| labels.only(is_replica)).collect();
    let mut parts = Vec::new();
    if replicas.iter().any(|replica| !replica.is_empty()) {
        let replicas: Vec<&Labels> = replicas.iter().collect();
        split(&replicas, &request.without_replica_labels, &[], &mut parts);
    } else if request.without_replica_labels.is_empty() || has_pushed_series(info) {
        parts.push(Subrequest { matchers: Vec::new(), replica: Some(Labels::empty()) });
    }
    if parts.len() > MAX_PARTS && has_pushed_series(info) {
        // Scrape times cannot tell receivers apart, so the series are read with their replica labels.
        return vec![Subrequest { matchers: Vec::new(), replica: Some(Labels::empty()) }];
    }
    if parts.is_empty() || parts.len() > MAX_PARTS { vec![Subrequest::default()] } else { parts }
}

/// Splits by the values of each replica label. Series with a value that the endpoint has not announced are a separate
/// part.
fn split(replicas: &[&Labels], names: &[String], matchers: &[Matcher], parts: &mut Vec<Subrequest>) {
    let (Some(name), [_, _, ..]) = (names.first(), replicas) else {
        let replica = replicas.first().map(|labels| Labels::clone(labels));
        parts.push(Subrequest { matchers: matchers.to_vec(), replica });
        return;
    };
    let value = |labels: &Labels| labels.get(name).unwrap_or_default().to_owned();
    let values: BTreeSet<String> = replicas.iter().map(|labels| value(labels)).collect();
    if values.len() == 1 {
        return split(replicas, &names[1..], matchers, parts);
    }
    for one in &values {
        let same: Vec<&Labels> = replicas.iter().copied().filter(|labels| value(labels) == *one).collect();
        split(&same, &names[1..], &[matchers, &[Matcher::equal(name, one)]].concat(), parts);
    }
    let known: Vec<String> = values.iter().map(|value| regex::escape(value)).collect();
    if let Ok(others) = Matcher::new(MatchOp::NotRegex, name.as_str(), known.join("|")) {
        parts.push(Subrequest { matchers: [matchers, &[others]].concat(), replica: None });
    }
}

/// Sets the sources of an endpoint's chunks. Equal sources share memory.
pub(crate) struct SourceTagger<'a> {
    endpoint: &'a str,
    part: &'a Subrequest,
    /// Replica labels that the series still have, because the endpoint cannot remove them.
    remaining_labels: &'a [String],
    /// See [`Source::is_of_thanos_receiver`].
    pub(crate) is_of_thanos_receiver: bool,
    known: Vec<Arc<Source>>,
    /// The last series, and the end of its raw chunks in ms. It is set only if overlapping chunks are different replicas.
    previous: Option<(Labels, i64)>,
    /// The last series for which [`Self::hides_senders`] has compared chunks.
    compared: Option<ChunkSeries>,
    /// Whether it has found any.
    pub(crate) has_hidden_senders: bool,
}

impl<'a> SourceTagger<'a> {
    pub(crate) fn new(endpoint: &'a str, part: &'a Subrequest, remaining_labels: &'a [String]) -> Self {
        Self {
            endpoint,
            part,
            remaining_labels,
            is_of_thanos_receiver: false,
            known: Vec::new(),
            previous: None,
            compared: None,
            has_hidden_senders: false,
        }
    }

    /// Leaves the origin of overlapping chunks unknown, so that their scrape times tell the replicas apart. As one source, all would count.
    pub(crate) fn expect_several_replicas(&mut self) {
        self.previous = Some((Labels::empty(), i64::MIN));
    }

    /// Reports whether a series has several replicas, or is another replica of the previous one.
    fn is_of_several_replicas(&mut self, series: &ChunkSeries) -> bool {
        let Some((labels, end)) = &mut self.previous else { return false };
        if *labels != series.labels {
            labels.clone_from(&series.labels);
            *end = i64::MIN;
        }
        let mut overlaps = false;
        for chunk in series.chunks.iter().filter(|chunk| !chunk.is_downsampled()) {
            overlaps |= chunk.mint <= *end;
            *end = chunk.maxt.max(*end);
        }
        overlaps
    }

    /// Reports whether the replica label of a receiver has overridden that of a pair of senders. A store of Thanos sends both as one series,
    /// and a receiver as two with equal labels.
    fn hides_senders(&mut self, replica: &Labels, series: &ChunkSeries) -> bool {
        if !self.is_of_thanos_receiver || replica.len() != 1 || replica.get("replica").is_none() {
            return false;
        }
        let previous = self.compared.replace(series.clone()).filter(|previous| previous.labels == series.labels);
        let mut earlier = previous.iter().flat_map(|previous| &previous.chunks);
        let is_pair = series.chunks.array_windows().any(|[a, b]| are_of_pair(a, b))
            || earlier.any(|a| series.chunks.iter().any(|b| are_of_pair(a, b)));
        self.has_hidden_senders |= is_pair;
        is_pair
    }

    pub(crate) fn tag(&mut self, series: &mut [ChunkSeries]) {
        // The last source that was received, and the source that replaced it.
        let mut last: Option<(Arc<Source>, Arc<Source>)> = None;
        for one in series {
            let replica = match self.remaining_labels {
                [] => self.part.replica.clone().filter(|_| !self.is_of_several_replicas(one)),
                names => Some(one.labels.only(|name| names.iter().any(|label| label == name))),
            };
            let replica = replica.filter(|replica| !self.hides_senders(replica, one));
            for chunk in &mut one.chunks {
                let named = match (&chunk.source, &replica) {
                    (Some(received), _) => match &last {
                        Some((before, named)) if Arc::ptr_eq(before, received) => Arc::clone(named),
                        _ => {
                            let endpoint =
                                if received.endpoint.is_empty() { self.endpoint } else { &received.endpoint };
                            let source = Source { endpoint: endpoint.to_owned(), ..Source::clone(received) };
                            let named = self.intern(source);
                            last = Some((Arc::clone(received), Arc::clone(&named)));
                            named
                        }
                    },
                    (None, Some(replica)) => {
                        let resolution = chunk.resolution();
                        let same = |known: &&Arc<Source>| known.resolution == resolution && known.replica == *replica;
                        match self.known.iter().find(same) {
                            Some(known) => Arc::clone(known),
                            None => {
                                let endpoint = self.endpoint.to_owned();
                                let is_of_thanos_receiver = self.is_of_thanos_receiver;
                                self.intern(Source {
                                    replica: replica.clone(),
                                    resolution,
                                    endpoint,
                                    is_of_thanos_receiver,
                                })
                            }
                        }
                    }
                    (None, None) => continue,
                };
                chunk.source = Some(named);
            }
        }
    }

    fn intern(&mut self, source: Source) -> Arc<Source> {
        if let Some(known) = self.known.iter().find(|known| ***known == source) {
            return Arc::clone(known);
        }
        let source = Arc::new(source);
        self.known.push(Arc::clone(&source));
        source
    }
}

/// Reports whether two raw chunks overlap and have about the same interval. Those of a pair do, unlike those of late samples.
fn are_of_pair(a: &AggrChunk, b: &AggrChunk) -> bool {
    let have_one_interval = || match a.interval().zip(b.interval()) {
        Some((a, b)) => (a - b).abs() <= a.min(b) / 2,
        None => a.num_samples().ok().zip(b.num_samples().ok()).is_some_and(|(a, b)| a.abs_diff(b) <= 1),
    };
    a.range().overlaps(b.range())
        && a.mint != b.mint
        && !a.is_downsampled()
        && !b.is_downsampled()
        && have_one_interval()
}

/// Gives the raw chunks of a replica one source if they are one sequence of samples, whichever endpoints have sent them.
///
/// A receiver can have late samples between those of a block. As different sources, one of the two would only fill the gaps of the other. And the
/// gaps of a replica would depend on which of its chunks a sidecar and a store have sent.
pub(crate) fn join_copies(ChunkSeries { chunks, .. }: &mut ChunkSeries) {
    let mut sources: Vec<Arc<Source>> = Vec::new();
    let may_join = |source: &&Arc<Source>| source.resolution == 0 && !OpenDeletion::is_exempt_source(&source.endpoint);
    for source in chunks.iter().filter_map(|chunk| chunk.source.as_ref()).filter(may_join) {
        if !sources.iter().any(|known| Arc::ptr_eq(known, source)) {
            sources.push(Arc::clone(source));
        }
    }
    let is_pushed = |source: &Source| source.endpoint.starts_with(JOURNAL);
    let key = |source: &Source| (is_pushed(source), source.is_of_thanos_receiver);
    sources.sort_by(|a, b| key(a).cmp(&key(b)).then_with(|| b.cmp(a)));
    while let Some(own) = sources.pop() {
        sources.retain(|other| {
            let is_one_stream = is_pushed(&own) || own.is_of_thanos_receiver && other.is_of_thanos_receiver;
            let is_copy = other.replica == own.replica && (is_one_stream || are_copies(chunks, [&own, other]));
            if is_copy {
                let all = chunks.iter_mut().filter_map(|chunk| chunk.source.as_mut());
                all.filter(|source| Arc::ptr_eq(source, other)).for_each(|source| source.clone_from(&own));
            }
            !is_copy
        });
    }
}

/// Reports whether two sources have the samples of one server. Different servers with the same labels scrape at different times.
fn are_copies(chunks: &[AggrChunk], sources: [&Arc<Source>; 2]) -> bool {
    overlap_only_at_cuts(chunks, sources) || share_their_times(chunks, sources)
}

/// Reports whether, wherever the chunks of two sources overlap, one has all sample times of the other. It may have late samples in addition.
fn share_their_times(chunks: &[AggrChunk], sources: [&Arc<Source>; 2]) -> bool {
    let [first, second] = sources.map(|source| {
        let own = chunks.iter().filter(|chunk| chunk.source.as_ref().is_some_and(|own| Arc::ptr_eq(own, source)));
        Vec::from_iter(own)
    });
    let times = |chunk: &AggrChunk, range: TimeRange| {
        let mut samples = Samples::default();
        chunk.raw()?.decode(range, &mut samples).ok()?;
        Some(BTreeSet::from_iter(samples.timestamps.into_iter().chain(samples.histogram_timestamps)))
    };
    let agree = |a: &AggrChunk, b: &AggrChunk| {
        let common = a.range().intersect(b.range());
        common.is_empty()
            || times(a, common).zip(times(b, common)).is_some_and(|(a, b)| a.is_subset(&b) || b.is_subset(&a))
    };
    first.iter().all(|a| second.iter().take_while(|b| b.mint <= a.maxt).all(|b| agree(a, b)))
}

/// Reports whether the chunks of two sources overlap only where one was cut at an end of the requested range. Equal chunks have been removed.
fn overlap_only_at_cuts(chunks: &[AggrChunk], sources: [&Arc<Source>; 2]) -> bool {
    let mut last = [TimeRange::EMPTY; 2];
    chunks.iter().all(|chunk| {
        let is_own = |source: &&Arc<Source>| chunk.source.as_ref().is_some_and(|own| Arc::ptr_eq(own, source));
        let Some(side) = sources.iter().position(is_own) else { return true };
        last[side] = chunk.range();
        let [a, b] = last;
        a.intersect(b).is_empty() || (a.mint == b.mint) != (a.maxt == b.maxt)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use farview_series::{DedupFunc, Merge, SeriesReader};
    use farview_storeapi::fingerprints::hash;

    fn parts_of(sets: &[&[(&str, &str)]], without: &[&str], matchers: Vec<Matcher>) -> Vec<Subrequest> {
        let label_sets = sets.iter().map(|set| Labels::from_pairs(set.iter().copied())).collect();
        let mut request = SelectRequest::new(TimeRange::ALL, matchers);
        request.sources = true;
        request.without_replica_labels = without.iter().map(|name| (*name).to_owned()).collect();
        split_by_replica(&EndpointInfo { label_sets, ..EndpointInfo::default() }, &request)
    }

    /// Returns the part that has a series. Every series must be in exactly one part.
    fn part_of<'a>(parts: &'a [Subrequest], series: &[(&str, &str)]) -> &'a Subrequest {
        let labels = Labels::from_pairs(series.iter().copied());
        let has = |part: &&Subrequest| {
            part.matchers.iter().all(|matcher| matcher.matches(labels.get(matcher.name()).unwrap_or_default()))
        };
        let mut all = parts.iter().filter(has);
        let part = all.next().unwrap();
        assert_eq!(all.next(), None, "{labels} is in two parts");
        part
    }

    #[test]
    fn each_announced_replica_is_a_part_and_all_series_are_included() {
        let sets: [&[_]; 4] = [
            &[("c", "x"), ("replica", "a")],
            &[("c", "x"), ("replica", "b")],
            &[("c", "y"), ("rule", "1")],
            &[("c", "z"), ("rule", "2")],
        ];
        let parts = parts_of(&sets, &["replica", "rule"], Vec::new());
        for set in sets {
            let replica = Labels::from_pairs(set[1..].iter().copied());
            assert_eq!(part_of(&parts, set).replica, Some(replica));
        }
        assert_eq!(part_of(&parts, &[("replica", "new")]).replica, None);
        assert_eq!(part_of(&parts, &[("rule", "new")]).replica, None);
    }

    #[test]
    fn a_request_is_not_split_for_a_single_or_unknown_replica() {
        let one: &[_] = &[("c", "x"), ("replica", "a")];
        let a = Some(Labels::from_pairs([("replica", "a")]));
        assert_eq!(
            parts_of(&[one], &["replica"], Vec::new()),
            [Subrequest { matchers: Vec::new(), replica: a.clone() }]
        );
        let other: &[_] = &[("c", "y"), ("replica", "b")];
        let matchers = vec![Matcher::equal("c", "x")];
        assert_eq!(parts_of(&[one, other], &["replica"], matchers), [Subrequest { matchers: Vec::new(), replica: a }]);
        assert_eq!(parts_of(&[&[("c", "x")]], &["replica"], Vec::new()), [Subrequest::default()]);
        let many: Vec<String> = (0..20).map(|number| number.to_string()).collect();
        let many: Vec<[(&str, &str); 1]> = many.iter().map(|value| [("replica", value.as_str())]).collect();
        let many: Vec<&[(&str, &str)]> = many.iter().map(|set| &set[..]).collect();
        assert_eq!(parts_of(&many, &["replica"], Vec::new()), [Subrequest::default()]);
    }

    /// Returns the combined times of sources, each with its endpoint, its replica and the times of its chunks.
    fn combined(sources: &[(&str, &str, &[&[i64]])], range: TimeRange) -> Vec<i64> {
        let mut merge = Merge::new(sources.len());
        for (input, (endpoint, replica, chunks)) in sources.iter().enumerate() {
            let samples = |times: &[i64]| Samples {
                timestamps: times.to_vec(),
                values: vec![1.0; times.len()],
                ..Samples::default()
            };
            let chunks = chunks.iter().flat_map(|times| AggrChunk::pack(&samples(times)).unwrap()).collect();
            let mut series = vec![ChunkSeries { labels: Labels::empty(), chunks }];
            let part = Subrequest { matchers: Vec::new(), replica: Some(Labels::from_pairs([("replica", replica)])) };
            let is_of_thanos_receiver = *endpoint == "thanos receiver";
            SourceTagger { is_of_thanos_receiver, ..SourceTagger::new(endpoint, &part, &[]) }.tag(&mut series);
            merge.feed(input, series).unwrap();
            merge.finish(input);
        }
        let mut series = merge.pop().unwrap();
        let mut samples = Samples::default();
        join_copies(&mut series);
        SeriesReader::new("", DedupFunc::Fill).read(&series.chunks, range, &mut samples).unwrap();
        samples.timestamps
    }

    #[test]
    fn receivers_that_take_turns_are_united_but_servers_are_not() {
        let [even, odd] = [0, 30_000].map(|phase| Vec::from_iter((0..30).map(|n| n * 60_000 + phase)));
        for (endpoint, replica, is_united) in
            [("thanos receiver", "r-0", true), ("thanos receiver", "host-a", true), ("sidecar", "r-0", false)]
        {
            let times = combined(&[(endpoint, replica, &[&even]), ("2", "", &[&odd])], TimeRange::ALL);
            assert_eq!(times.len() == 60, is_united, "{endpoint} {replica}");
        }
        let merged = Vec::from_iter((-30..0).map(|n| n * 60_000));
        let pair: [(_, _, &[&[i64]]); 3] = [("1", "", &[&merged]), ("1", "r-0", &[&even]), ("1", "r-1", &[&odd])];
        assert_eq!(combined(&pair, TimeRange::new(0, even[29])), even);
    }

    #[test]
    fn late_samples_of_a_sidecar_count_beside_the_block_in_a_store() {
        let all = [0, 1_000, 2_000, 60_000, 61_000, 120_000];
        let uploaded = [0, 2_000, 60_000, 120_000];
        for [sidecar, store] in [["1", "2"], ["2", "1"]] {
            assert_eq!(combined(&[(sidecar, "a", &[&all]), (store, "a", &[&uploaded])], TimeRange::ALL), all);
        }
    }

    #[test]
    fn gaps_do_not_depend_on_the_endpoints_that_have_a_replica() {
        for seed in 0..200 {
            // The timestamps of cAdvisor are up to 20 s before the scrapes.
            let [a, b] = [0, 15_000].map(|phase| {
                Vec::from_iter((0..60).map(|n| n * 30_000 + phase - (hash((seed, phase, n)) % 20_000) as i64))
            });
            let range = TimeRange::new(a[5], a[59]);
            let whole = [&a[..30], &a[30..]];
            let expected = combined(&[("2", "a", &whole), ("2", "b", &[&b])], range);
            for (sidecar, store) in [(&[&a[5..30], &a[30..]][..], &whole[..]), (&whole[1..], &whole[..1])] {
                let found = combined(&[("1", "a", sidecar), ("2", "a", store), ("2", "b", &[&b])], range);
                assert_eq!(found, expected, "seed {seed}");
            }
            let mislabelled = combined(&[("1", "a", &whole), ("2", "a", &[&b])], range);
            assert_eq!(mislabelled, expected, "seed {seed}");
        }
    }

    #[test]
    fn a_store_with_many_receivers_is_read_with_their_labels() {
        let label_sets = (0..9).map(|pod| Labels::from_pairs([("receive_replica", pod.to_string())])).collect();
        let info = EndpointInfo { label_sets, component: "store".to_owned(), ..EndpointInfo::default() };
        let mut request = SelectRequest::new(TimeRange::ALL, Vec::new());
        request.sources = true;
        request.without_replica_labels = vec!["receive_replica".to_owned()];
        std::assert_matches!(&split_by_replica(&info, &request)[..], [part] if part.may_have_several_replicas(&request));
        // A compactor has removed these labels. The blocks can still overlap, with late samples.
        let info = EndpointInfo { label_sets: vec![Labels::from_pairs([("tenant_id", "a")])], ..info };
        std::assert_matches!(&split_by_replica(&info, &request)[..], [part] if part.may_have_several_replicas(&request));
    }

    #[test]
    fn a_pair_of_senders_counts_once_although_the_label_of_its_receiver_overrides_theirs() {
        let [a, b] = [0, 4_321].map(|phase| Vec::from_iter((0..30).map(|n| n * 15_000 + phase)));
        let range = TimeRange::new(0, a[29]);
        assert_eq!(combined(&[("thanos receiver", "receive-0", &[&a, &b])], range).len(), 30);
        assert_eq!(combined(&[("thanos receiver", "receive-0", &[&a, &[7, 50_000]])], range).len(), 32);

        let part = Subrequest { matchers: Vec::new(), replica: Some(Labels::from_pairs([("replica", "receive-0")])) };
        let mut tagger = SourceTagger { is_of_thanos_receiver: true, ..SourceTagger::new("1", &part, &[]) };
        let has_source = |timestamps| {
            let chunks = AggrChunk::pack(&Samples { timestamps, values: vec![1.0; 30], ..Samples::default() }).unwrap();
            let mut frame = [ChunkSeries { labels: Labels::empty(), chunks: chunks.into_iter().collect() }];
            tagger.tag(&mut frame);
            frame[0].chunks[0].source.is_some()
        };
        assert_eq!([a, b].map(has_source), [true, false]);
        assert!(tagger.has_hidden_senders);
    }
}
