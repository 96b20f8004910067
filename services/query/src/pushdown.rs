//! Has aggregations and filters evaluated where their series are, so that only the results are transferred.
//!
//! For `sum(rate(x[5m]))` over a day, a store evaluates the first 21 hours and a sidecar the last three. The few steps whose windows cross
//! the border are computed from series. An endpoint that evaluates is a *leaf*. `docs/internals/speed.md` has the rules.
//!
//! [`pieces`] lists the data that an aggregation reads, [`plan`] assigns its steps to leaves, [`spread`] uses further stores
//! for large ones, and [`evaluation`] sends the requests. [`pair`] finds the series that one replica can evaluate alone.
//!
//! The invariant: each series of each step is evaluated exactly once, and with all of its samples. Announcements are some seconds old. A leaf
//! checks the assumptions about itself, but an endpoint that a plan leaves out cannot. Such a plan is made again from the current timelines.

mod evaluation;
mod pair;
mod pieces;
mod plan;
mod spread;

use crate::call::replicas::{self, Group, shards};
use crate::endpoints::timeline::Timeline;
use crate::endpoints::{Api, Endpoint};
use crate::metrics::Metrics;
use crate::request::QueryRun;
use crate::select::Fanout;
use crate::select::reach::Reach;
use crate::select::sizes::Size;
use evaluation::{Explained, Task};
use farview_leaf::{LeafRequest, Settings};
use farview_model::{Labels, Matcher, Slots, TimeRange, rollup};
use farview_promql::distribute::Distributed;
use farview_promql::divide::{Divisible, Division, Fragment, Grid, Segment};
use farview_promql::parse;
use farview_series::DedupFunc;
use farview_storeapi::fingerprints::FingerprintsRequest;
use farview_storeapi::{EndpointInfo, Role, StoreError};
use pair::Pair;
use pieces::{Holder, Known};
use plan::{Assignment, Partition, Rules, Stretch};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

const SMALL: &str = "the query reads few chunks (--query.small-query-chunks)";

/// The flags for the use of leaves.
#[derive(Debug, Clone, Default)]
pub(crate) struct Options {
    /// `--query.mode=distributed`
    pub(crate) is_distributed: bool,
    /// `--query.partition-label`
    pub(crate) partition_labels: Vec<String>,
    /// `--query.pairs`
    pub(crate) uses_pairs: bool,
}

/// The use of leaves in one query. Its functions must be called in the context of the runtime, and may block the thread.
pub(crate) struct Leaves {
    pub(crate) fanout: Arc<Fanout>,
    pub(crate) run: Arc<QueryRun>,
    pub(crate) metrics: Metrics,
    pub(crate) options: Options,
    pub(crate) settings: Settings,
    /// The reason why this query uses no leaves.
    pub(crate) obstacle: Option<&'static str>,
    /// The external labels that a query service above this one expects, if that one has sent the query.
    pub(crate) expected: Option<Vec<Labels>>,
    /// Whether a leaf has failed. The query then sends no further requests to leaves, so that it waits for a stuck one only once.
    pub(crate) has_failed: AtomicBool,
    pub(crate) whole: WholeQuery,
}

/// Lets the aggregations of a query share one timeline, so that they need one round trip for it.
#[derive(Default)]
pub(crate) struct WholeQuery {
    pub(crate) text: OnceLock<String>,
    timeline: OnceLock<Option<Timeline>>,
}

/// Endpoints by their addresses.
type ByAddress = BTreeMap<String, Endpoint>;

impl Leaves {
    /// Returns where the steps of an aggregation would be evaluated.
    pub(crate) fn explain(&self, divisible: &Divisible) -> Division {
        let (stretches, _) = self.plan(&self.for_tenant(divisible));
        self.division(stretches, |_, assignment| {
            Box::new(Explained { variant: assignment.variant, places: assignment.places() })
        })
    }

    /// Divides the steps of an aggregation, and starts the evaluation at the leaves.
    ///
    /// # Errors
    /// If data are missing and partial responses are not allowed.
    pub(crate) fn divide(self: &Arc<Self>, divisible: &Divisible) -> Result<Division, StoreError> {
        let divisible = self.for_tenant(divisible);
        let (stretches, endpoints) = self.current_plan(&divisible)?;
        if has_leaves(&stretches) {
            let spared: Vec<_> = endpoints.keys().map(|address| (address.clone(), replicas::REPLICA_QUERIED)).collect();
            self.run.add_skipped(&spared);
        }
        let replaced = divisible.aggregation.selects.iter().map(farview_leaf::series::select_request).collect();
        Ok(self.division(stretches, |steps, assignment| {
            let find =
                |all: &[String]| Vec::from_iter(all.iter().filter_map(|address| endpoints.get(address)).cloned());
            let task = |part: &Partition| {
                let request = self.request(&divisible, steps, assignment, part);
                Task {
                    helper: self.helper(part, &endpoints),
                    replaced: Arc::clone(&replaced),
                    pair: Pair::new(find(&part.replicas), &divisible, steps, request.fragment.grid.margins),
                    has_deletions: self.has_deletions(&divisible, part, &endpoints),
                    endpoints: find(&part.leaves),
                    request,
                }
            };
            let selects = if steps.len() == divisible.grid.count { &divisible.aggregation.selects[..] } else { &[] };
            evaluation::start(self, assignment, assignment.parts.iter().map(task).collect(), selects.to_vec())
        }))
    }

    /// Returns a plan, and reports the data that it lacks. Planning takes time. An endpoint that returns meanwhile is no longer missing, so the
    /// plan must have it.
    fn current_plan(&self, divisible: &Divisible) -> Result<(Vec<Stretch>, ByAddress), StoreError> {
        const ATTEMPTS: usize = 2;
        for _ in 0..ATTEMPTS {
            let (stretches, endpoints) = self.plan(divisible);
            let is_planned =
                |one: &Endpoint| endpoints.get(&one.address).is_some_and(|planned| has_same_data(planned, one));
            let mut is_current = true;
            for select in divisible.aggregation.selects.iter().filter(|_| has_leaves(&stretches)) {
                // This adds the same remarks about the endpoints as a request for series.
                let criteria = self.run.criteria(select.range, &select.matchers, Api::Store);
                let chosen = self.fanout.choose_endpoints(&self.run, &criteria)?.chosen;
                is_current &=
                    chosen.iter().all(|one| is_planned(one) || self.run.is_needless_ruler(one, &select.matchers));
            }
            if is_current {
                return Ok((stretches, endpoints));
            }
        }
        Ok((plan::from_series(divisible, "the endpoints are changing"), ByAddress::new()))
    }

    /// Reports whether this service has to hide samples of a part.
    fn has_deletions(&self, divisible: &Divisible, part: &Partition, endpoints: &ByAddress) -> bool {
        let leaves = part.leaves.iter().filter_map(|address| endpoints.get(address));
        let is_query = |leaf: &Endpoint| leaf.info.as_ref().is_some_and(|info| info.role() == Role::Query);
        divisible.aggregation.selects.iter().any(|select| {
            self.fanout.endpoints.deletions(&select.matchers, select.range).iter().any(|hidden| {
                part.groups.iter().any(|group| hidden.may_affect(&matchers_of(group)))
                    && leaves.clone().any(|leaf| !is_query(leaf) || hidden.applies_to(leaf))
            })
        })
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
        let max_series = self.settings.max_series;
        let margin = Grid::margin(self.settings.resolutions.max);
        Division {
            segments: stretches.into_iter().map(segment).collect(),
            max_series,
            margin,
            shows_remotes: self.options.is_distributed,
        }
    }

    fn plan(&self, divisible: &Divisible) -> (Vec<Stretch>, ByAddress) {
        let planned = self.endpoints(divisible).and_then(|all| Ok((self.plan_for(divisible, &all)?, all)));
        let (stretches, endpoints) =
            planned.unwrap_or_else(|reason| (plan::from_series(divisible, reason), ByAddress::new()));
        let selects = divisible.aggregation.selects.iter().map(|select| (&select.matchers[..], select.range));
        let worth = self.fanout.sizes.stores_for(selects);
        let margin = Grid::margin(self.settings.resolutions.max);
        let members = |owner: &str| endpoints.get(owner).map(|owner| self.members(owner)).unwrap_or_default();
        let addresses = |owner: &str| members(owner).into_iter().map(|member| member.address).collect();
        (spread::spread(stretches, divisible, worth, margin, addresses), endpoints)
    }

    /// Returns the leaves that divide the blocks with a store.
    fn members(&self, store: &Endpoint) -> Vec<Endpoint> {
        let Some(own) = shards(store).filter(|_| self.run.store_matchers.is_empty()) else { return Vec::new() };
        let is_member = |other: &&Endpoint| {
            shards(other).is_some_and(|theirs| theirs.group == own.group) && other.info.as_deref().is_some_and(is_leaf)
        };
        self.fanout.endpoints.all().iter().filter(is_member).cloned().collect()
    }

    /// Returns the helper of a part, and the identities of the blocks that it needs.
    fn helper(&self, part: &Partition, endpoints: &ByAddress) -> Option<(Endpoint, Vec<u64>)> {
        let address = part.helper.as_ref()?;
        let slots = part.slots?;
        let owner = endpoints.get(part.leaves.first()?)?;
        let helper = self.members(owner).into_iter().find(|one| one.address == *address)?;
        let owned = shards(owner)?;
        // The owner may have blocks that its announcement lacks.
        let answer = self.run.timeline.as_ref().and_then(|timeline| timeline.answer(&owner.address));
        if answer.is_some_and(|answer| owner.info.as_ref().is_none_or(|info| info.data_version != answer.data_version))
        {
            return None;
        }
        let identities = owned.slots.iter().zip(&owned.identities).filter(|(slot, _)| slots.contains(*slot));
        Some((helper, identities.map(|(_, identity)| *identity).collect()))
    }

    fn plan_for(&self, divisible: &Divisible, endpoints: &ByAddress) -> Result<Vec<Stretch>, &'static str> {
        let groups = replicas::group(endpoints.values().cloned().collect());
        let selects = &divisible.aggregation.selects;
        let size = self.fanout.sizes.of(selects.iter().map(|select| (&select.matchers[..], select.range)));
        let fills_gaps = self.settings.dedup == DedupFunc::Fill;
        let rules = Rules {
            partition_labels: &self.options.partition_labels,
            uses_pairs: self.options.uses_pairs && size == Size::Large && pair::may_suit(divisible, &self.settings),
            only_query_services: !fills_gaps,
        };
        let plan = |timeline: Option<&Timeline>, include: &dyn Fn(&Holder<'_>) -> bool| {
            let holders: Vec<_> = groups.iter().filter_map(|group| holder(group, timeline)).filter(include).collect();
            let pieces =
                pieces::list(&holders, divisible, &self.settings.replica_labels, self.settings.resolutions.max);
            let is_expected = |all: &Vec<Labels>| pieces.iter().all(|piece| all.contains(&piece.group));
            match self.expected.as_ref().is_none_or(is_expected) {
                true => (plan::plan(&pieces, divisible, rules), pieces.is_empty()),
                false => (plan::from_series(divisible, "the caller does not know all external labels"), false),
            }
        };
        let is_complete = |timeline: &&Timeline| {
            selects.iter().all(|select| timeline.describes(&select.matchers, select.range))
                && endpoints.keys().all(|address| timeline.has(address))
        };
        let confirmed = self.run.timeline.as_deref().filter(is_complete);
        let (stretches, _) = plan(confirmed, &|_| true);
        if leaves_nobody_out(&stretches, &groups) || confirmed.is_some() && stretches.len() == 1 {
            return Ok(stretches);
        }
        // Receivers and rulers announce their whole retention, and mostly have no series for a query.
        let may_have_leaves = || {
            let (others, is_empty) = plan(None, &|holder| !holder.info.is_journal_member());
            is_empty || has_leaves(&others)
        };
        let has_journal = groups.iter().flat_map(announcements).any(|(_, info)| info.is_journal_member());
        if !(has_leaves(&stretches) || confirmed.is_none() && has_journal && may_have_leaves()) {
            return Ok(stretches);
        }
        if size == Size::Small && !self.options.is_distributed {
            return Err(SMALL);
        }
        if confirmed.is_some() {
            return Ok(stretches);
        }
        let own = FingerprintsRequest {
            range: selects.iter().fold(TimeRange::EMPTY, |range, select| range.union(select.range)),
            selectors: selects.iter().map(|select| select.matchers.clone()).collect(),
            labels_only: false,
        };
        // Query services are often far away. They need no timeline if they evaluate all steps.
        let (distant, near): (Vec<&Group>, Vec<_>) = groups.iter().partition(|group| has_role(group, Role::Query));
        if !distant.is_empty() && !near.is_empty() && !near.iter().any(|group| has_role(group, Role::Sidecar)) {
            let near = near.iter().flat_map(|group| &group.replicas).map(|one| (one.address.clone(), one.clone()));
            let (stretches, _) = plan(Some(&self.timeline(own.clone(), &near.collect())?), &|_| true);
            if leaves_nobody_out(&stretches, distant) {
                return Ok(stretches);
            }
        }
        let shared =
            self.whole.timeline.get_or_init(|| self.timeline(self.for_whole_query(divisible, &own)?, endpoints).ok());
        // The series of another selector can make a plan worse, but never wrong.
        match shared.as_ref().filter(is_complete).map(|shared| plan(Some(shared), &|_| true).0) {
            Some(stretches) if has_leaves(&stretches) => Ok(stretches),
            _ => Ok(plan(Some(&self.timeline(own, endpoints)?), &|_| true).0),
        }
    }

    /// Extends the request of one aggregation to all selectors of the query. Returns `None` if there are no others.
    fn for_whole_query(&self, divisible: &Divisible, own: &FingerprintsRequest) -> Option<FingerprintsRequest> {
        let expr = parse::parse(self.whole.text.get()?, &parse::Options::all()).ok()?;
        if expr.selectors().len() <= own.selectors.len() {
            return None;
        }
        let steps = TimeRange::new(divisible.aggregation.start, divisible.aggregation.end);
        let max_resolution = self.settings.resolutions.max;
        let reach = Reach::of(&expr, steps, divisible.aggregation.lookback, max_resolution).ok()?;
        let margin = if steps.mint == steps.maxt { 0 } else { Grid::margin(max_resolution) };
        Some(FingerprintsRequest {
            range: own.range.union(reach.read_by(steps, margin)),
            selectors: reach
                .selectors
                .iter()
                .map(|matchers| [&matchers[..], &self.settings.matchers].concat())
                .collect(),
            labels_only: false,
        })
    }

    /// Asks the endpoints at which times they have series for some selectors.
    fn timeline(&self, request: FingerprintsRequest, endpoints: &ByAddress) -> Result<Timeline, &'static str> {
        let fanout = Arc::clone(&self.fanout);
        let run = Arc::clone(&self.run);
        let endpoints = endpoints.values().cloned().collect();
        let task = tokio::spawn(async move { fanout.timeline_of(&run, endpoints, request).await });
        self.run.wait_for_endpoints(|| farview_host::wait(task)).map_err(|_| "the timelines are unknown")
    }

    /// Returns the endpoints that requests for series would go to, or the reason why no step can be evaluated at a leaf.
    fn endpoints(&self, divisible: &Divisible) -> Result<ByAddress, &'static str> {
        if let Some(obstacle) = self.obstacle.or(self.has_failed.load(Ordering::Relaxed).then_some("a leaf has failed"))
        {
            return Err(obstacle);
        }
        // Rules send many small queries, for which even a single leaf costs more than their series.
        let selects = divisible.aggregation.selects.iter().map(|select| (&select.matchers[..], select.range));
        if self.run.ruler_metrics.is_some()
            && !self.options.is_distributed
            && self.fanout.sizes.of(selects) == Size::Small
        {
            return Err(SMALL);
        }
        let mut endpoints = ByAddress::new();
        for select in &divisible.aggregation.selects {
            if select.matchers.iter().any(|matcher| self.fanout.selector_labels.get(matcher.name()).is_some()) {
                return Err("a selector has a label of --selector-label");
            }
            let matching =
                self.fanout.endpoints.matching(&self.run.criteria(select.range, &select.matchers, Api::Store));
            if matching.chosen.iter().flat_map(|one| &one.info).any(|info| has_only_rollups(info, select.range)) {
                return Err("only roll-ups remain for some times");
            }
            if matching.chosen.iter().any(|endpoint| !endpoint.extra_matchers.is_empty()) {
                return Err("--selector.relabel-config excludes a part of an endpoint");
            }
            let needed = matching.chosen.into_iter().filter(|one| !self.run.is_needless_ruler(one, &select.matchers));
            endpoints.extend(needed.map(|endpoint| (endpoint.address.clone(), endpoint)));
        }
        Ok(endpoints)
    }

    fn request(
        &self,
        divisible: &Divisible,
        steps: &Range<usize>,
        assignment: &Assignment,
        part: &Partition,
    ) -> LeafRequest {
        let all = &divisible.aggregation;
        let query = all.variants[assignment.variant].query.clone();
        // A slot can also have blocks of groups that were assigned to another store.
        let others = assignment
            .parts
            .iter()
            .filter(|other| part.slots.is_some() && other.groups != part.groups && !(part.is_share && other.is_share));
        LeafRequest {
            fragment: Fragment {
                query,
                start: all.start,
                end: all.end,
                step: all.step,
                grid: divisible.grid.part(steps, Grid::margin(self.settings.resolutions.max)),
            },
            lookback: all.lookback,
            settings: Settings { resolutions: all.resolutions(), ..self.settings.clone() },
            slots: part.slots,
            slot_identities: Vec::new(),
            own: part.groups.clone(),
            foreign: others.flat_map(|other| other.groups.iter().cloned()).collect(),
            required: part.required.clone(),
        }
    }
}

/// Reports whether a leaf has roll-ups from before its first block within a time range. No step would go to it, so it could not report that.
fn has_only_rollups(info: &EndpointInfo, range: TimeRange) -> bool {
    let Some((rollups, holdings)) = info.rollups.zip(info.leaf.as_ref()) else { return false };
    let first_block = holdings.iter().flat_map(|holding| &holding.extents).map(|extent| extent.range.mint).min();
    // A roll-up can begin before its first block.
    let until = first_block.map_or(i64::MAX, |first| first.saturating_sub(1));
    until.saturating_sub(rollups.mint) >= rollup::ALIGNMENT
        && !rollups.intersect(range).intersect(TimeRange::new(i64::MIN, until)).is_empty()
}

fn has_leaves(stretches: &[Stretch]) -> bool {
    stretches.iter().any(|stretch| stretch.assignment.is_ok())
}

/// Reports whether each group of endpoints evaluates all steps over all of its data.
fn leaves_nobody_out<'a>(stretches: &[Stretch], groups: impl IntoIterator<Item = &'a Group>) -> bool {
    let [Stretch { assignment: Ok(assignment), .. }] = stretches else { return false };
    groups.into_iter().all(|group| {
        let is_called = |part: &&Partition| {
            group
                .replicas
                .iter()
                .any(|endpoint| part.leaves.contains(&endpoint.address) || part.replicas.contains(&endpoint.address))
        };
        let has_slots = |called: Slots| group.slots.is_none_or(|slots| called.contains_all(slots));
        assignment.parts.iter().filter(is_called).any(|part| part.slots.is_none_or(has_slots))
    })
}

fn matchers_of(labels: &Labels) -> Vec<Matcher> {
    labels.iter().map(|(name, value)| Matcher::equal(name, value)).collect()
}

fn has_role(group: &Group, role: Role) -> bool {
    announcements(group).any(|(_, info)| info.role() == role)
}

fn announcements(group: &Group) -> impl Iterator<Item = (&str, &EndpointInfo)> + Clone {
    group.replicas.iter().filter_map(|endpoint| Some((endpoint.address.as_str(), &*endpoint.live.as_ref()?.identity)))
}

/// Endpoints of another version are not leaves, because their engine may give other results.
fn is_leaf(info: &EndpointInfo) -> bool {
    (info.leaf.is_some() || info.is_journal_member() && info.data_version != 0)
        && info.version == env!("CARGO_PKG_VERSION")
        && !info.has_other_engine
}

/// Describes endpoints with the same data.
fn holder<'a>(group: &'a Group, timeline: Option<&'a Timeline>) -> Option<Holder<'a>> {
    let timeline = timeline.filter(|timeline| group.replicas.iter().any(|one| timeline.has(&one.address)));
    let has_answered = |address| timeline.is_none_or(|timeline| timeline.answer(address).is_some());
    let leaves = announcements(group).filter(|(address, info)| is_leaf(info) && has_answered(address));
    let (address, info) = leaves.clone().chain(announcements(group)).next()?;
    let answers = announcements(group).filter_map(|(address, info)| Some((info, timeline?.answer(address)?)));
    let known = match timeline {
        Some(_) if has_answered(address) => Known::Confirmed(answers.collect()),
        _ => Known::Announced,
    };
    Some(Holder { address, info, leaves: leaves.map(|(address, _)| address).collect(), slots: group.slots, known })
}

#[cfg(test)]
mod tests;

/// Reports whether two announcements of an endpoint have the same label sets, slots and blocks.
fn has_same_data(a: &Endpoint, b: &Endpoint) -> bool {
    shards(a).map(|all| all.slots) == shards(b).map(|all| all.slots)
        && a.info.iter().zip(&b.info).all(|(a, b)| a.label_sets == b.label_sets && a.data_identity == b.data_identity)
}
