//! Lets stores and sidecars evaluate aggregations over their own series. `docs/leaves.md` has the rules.
//!
//! [`pieces`] lists the data that an aggregation reads, [`plan`] assigns its steps to leaves, and [`call`] sends the requests.
//! [`pair`] completes the result of the first replica of a pair.

mod call;
mod pair;
mod pieces;
mod plan;

use crate::distribute::ExplainedDistribution;
use crate::endpoints::{Api, Endpoint};
use crate::engine::QueryEngine;
use crate::fanout::Fanout;
use crate::metrics::Metrics;
use crate::pairs::Attempt;
use crate::replicas::{self, Group};
use crate::run::QueryRun;
use call::Call;
use farview_leaf::{LeafRequest, Settings};
use farview_promql::distribute::Distributed;
use farview_promql::divide::{Divisible, Division, Fragment, Segment};
use farview_promql::engine::Engine;
use farview_series::DedupFunc;
use farview_storeapi::StoreError;
use pair::Others;
use pieces::Holder;
use plan::{Assignment, Part, Stretch};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// A leaf without progress is given up after this fraction of the timeouts, so that time remains for reading the series.
const PATIENCE_DIVISOR: u32 = 8;

/// The use of leaves in one query.
pub(crate) struct Leaves {
    engine: Arc<Engine>,
    fanout: Arc<Fanout>,
    run: Arc<QueryRun>,
    metrics: Metrics,
    settings: Settings,
    /// The reason why this query uses no leaves.
    obstacle: Option<&'static str>,
    /// Whether a leaf has failed. The query then sends no further requests to leaves, so that it waits for a stuck one only once.
    has_failed: AtomicBool,
}

/// Endpoints by their addresses.
type ByAddress = BTreeMap<String, Endpoint>;

impl Leaves {
    pub(crate) fn new(engine: &QueryEngine, run: &Arc<QueryRun>, max_resolution: i64) -> Arc<Self> {
        let options = engine.engine.options();
        let obstacle = if !engine.uses_leaves {
            Some("--query.leaves is off")
        } else if engine.dedup != DedupFunc::Fill && !run.replica_labels.is_empty() {
            Some("--deduplication.func is not the default")
        } else {
            None
        };
        Arc::new(Self {
            engine: Arc::clone(&engine.engine),
            fanout: Arc::clone(&engine.fanout),
            run: Arc::clone(run),
            metrics: engine.metrics.clone(),
            settings: Settings {
                max_resolution,
                replica_labels: run.replica_labels.clone(),
                tenant: run.tenant.id.clone(),
                matchers: run.tenant.enforced.iter().cloned().collect(),
                start_timestamps: options.start_timestamps,
                type_and_unit_labels: options.type_and_unit_labels,
                max_samples: options.max_samples,
                max_series: engine.fanout.max_series,
                max_bytes: engine.query_bytes,
            },
            obstacle,
            has_failed: AtomicBool::new(false),
        })
    }

    /// Returns where the steps of an aggregation would be evaluated.
    pub(crate) fn explain(&self, divisible: &Divisible) -> Division {
        let (stretches, _) = self.plan(&self.for_tenant(divisible));
        self.division(stretches, |_, assignment| {
            Box::new(ExplainedDistribution { variant: assignment.variant, places: assignment.places() })
        })
    }

    /// Divides the steps of an aggregation, and starts the evaluation at the leaves.
    ///
    /// # Errors
    /// If data are missing and partial responses are not allowed.
    pub(crate) fn divide(self: &Arc<Self>, divisible: &Divisible) -> Result<Division, StoreError> {
        let divisible = self.for_tenant(divisible);
        let (stretches, endpoints) = self.plan(&divisible);
        if stretches.iter().any(|stretch| stretch.assignment.is_ok()) {
            // This adds the same remarks about the endpoints as a request for series.
            for select in &divisible.aggregation.selects {
                self.fanout
                    .choose_endpoints(&self.run, &self.run.criteria(select.range, &select.matchers, Api::Store))?;
            }
            let spared: Vec<_> = endpoints.keys().map(|address| (address.clone(), replicas::REPLICA_QUERIED)).collect();
            self.run.add_skipped(&spared);
        }
        Ok(self.division(stretches, |steps, assignment| {
            let find = |addresses: &[String]| addresses.iter().filter_map(|one| endpoints.get(one)).cloned().collect();
            let call = |part: &Part| {
                let request = self.request(&divisible, steps, assignment, part);
                let others = part.pair.as_ref().map(|pair| Others {
                    endpoints: find(&pair.others),
                    attempt: attempt(&divisible, &part.leaves[0]),
                    request: self.select_of(&request),
                });
                Call { request, endpoints: find(&part.leaves), others }
            };
            call::start(self, assignment, assignment.parts.iter().map(call).collect())
        }))
    }

    /// Returns the maximum time for which a leaf may make no progress.
    fn patience(&self) -> Duration {
        self.fanout.deadlines.first_frame.min(self.fanout.deadlines.gap).min(self.run.remaining()) / PATIENCE_DIVISOR
    }

    /// Returns the reason why the first of these replicas does not evaluate the series that it has without a gap.
    fn obstacle_to_pair(&self, divisible: &Divisible, replicas: &[&str]) -> Option<&'static str> {
        if !self.fanout.pairs.is_enabled {
            Some("--query.pairs is off")
        } else if replicas.iter().any(|address| self.fanout.response_times.is_given_up(address)) {
            Some("one of them does not answer")
        } else if self.fanout.pairs.is_paused(attempt(divisible, replicas[0])) {
            Some("a recent query had few series without a gap, found other scrape intervals, or failed")
        } else {
            None
        }
    }

    /// Adds the matchers of the tenant to the selectors.
    fn for_tenant(&self, divisible: &Divisible) -> Divisible {
        let mut divisible = divisible.clone();
        for select in &mut divisible.aggregation.selects {
            select.matchers.extend(self.settings.matchers.iter().cloned());
        }
        divisible
    }

    fn division(
        &self,
        stretches: Vec<Stretch>,
        start: impl Fn(&Range<usize>, &Assignment) -> Box<dyn Distributed>,
    ) -> Division {
        let segment =
            |Stretch { steps, assignment }| Segment { leaves: assignment.map(|one| start(&steps, &one)), steps };
        Division { segments: stretches.into_iter().map(segment).collect(), max_series: self.settings.max_series }
    }

    fn plan(&self, divisible: &Divisible) -> (Vec<Stretch>, ByAddress) {
        let endpoints = match self.endpoints(divisible) {
            Ok(endpoints) => endpoints,
            Err(reason) => return (plan::from_series(divisible, reason), ByAddress::new()),
        };
        let groups = replicas::group(endpoints.values().cloned().collect());
        let holders: Vec<Holder<'_>> = groups.iter().filter_map(holder).collect();
        let pieces = pieces::list(&holders, divisible, &self.settings.replica_labels, self.settings.max_resolution);
        (plan::plan(&pieces, divisible, &|replicas| self.obstacle_to_pair(divisible, replicas)), endpoints)
    }

    /// Returns the endpoints that requests for series would go to, or the reason why no step can be evaluated at a leaf.
    fn endpoints(&self, divisible: &Divisible) -> Result<ByAddress, &'static str> {
        if let Some(obstacle) = self.obstacle.or(self.has_failed.load(Ordering::Relaxed).then_some("a leaf has failed"))
        {
            return Err(obstacle);
        }
        let mut endpoints = ByAddress::new();
        for select in &divisible.aggregation.selects {
            if select.matchers.iter().any(|matcher| self.fanout.selector_labels.get(matcher.name()).is_some()) {
                return Err("a selector has a label of --selector-label");
            }
            let matching =
                self.fanout.endpoints.matching(&self.run.criteria(select.range, &select.matchers, Api::Store));
            if !matching.missing.is_empty() {
                return Err("an expected endpoint is missing");
            }
            if matching.chosen.iter().any(|endpoint| !endpoint.extra_matchers.is_empty()) {
                return Err("--selector.relabel-config excludes a part of an endpoint");
            }
            endpoints.extend(matching.chosen.into_iter().map(|endpoint| (endpoint.address.clone(), endpoint)));
        }
        Ok(endpoints)
    }

    fn request(
        &self,
        divisible: &Divisible,
        steps: &Range<usize>,
        assignment: &Assignment,
        part: &Part,
    ) -> LeafRequest {
        let all = &divisible.aggregation;
        let query = all.variants[assignment.variant].query.clone();
        // A slot can also have blocks of groups that were assigned to another store.
        let others = assignment.parts.iter().filter(|other| part.slots.is_some() && other.groups != part.groups);
        LeafRequest {
            fragment: Fragment {
                query,
                start: all.start,
                end: all.end,
                step: all.step,
                grid: divisible.grid.part(steps),
            },
            lookback: all.lookback,
            settings: self.settings.clone(),
            slots: part.slots,
            own: part.groups.clone(),
            foreign: others.flat_map(|other| other.groups.iter().cloned()).collect(),
            required: part.required.clone(),
            first_replica: part.pair.as_ref().map(|pair| pair.replica.clone()),
        }
    }
}

/// Identifies the evaluation of an aggregation by the first replica of a pair. An aggregation has at least one selector.
fn attempt(divisible: &Divisible, first: &str) -> Attempt {
    let select = &divisible.aggregation.selects[0];
    Attempt::new(first, &select.matchers, select.range, true)
}

/// Describes endpoints with the same data. Those of another version are not leaves, because their engine may give other results.
fn holder(group: &Group) -> Option<Holder<'_>> {
    let all = group
        .replicas
        .iter()
        .filter_map(|endpoint| Some((endpoint.address.as_str(), &*endpoint.live.as_ref()?.identity)));
    let leaves = all.clone().filter(|(_, info)| info.leaf.is_some() && info.version == env!("CARGO_PKG_VERSION"));
    let (address, info) = leaves.clone().chain(all).next()?;
    Some(Holder { address, info, leaves: leaves.map(|(address, _)| address).collect(), slots: group.slots })
}

#[cfg(test)]
mod tests;
