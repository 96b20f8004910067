//! The readiness of a process, with the reasons if it is not ready.

use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet, EncodeMetric};
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use tokio::sync::watch;

/// The readiness of a process: it is ready if all latches are open and it is not shutting down. Cheap to clone.
///
/// `/-/ready`, gRPC health checks and `thanos_status` all use this state. Only a [latch for HTTP](Readiness::http_latch) does not concern gRPC.
#[derive(Clone)]
pub struct Readiness(Arc<Shared>);

struct Shared {
    state: Mutex<Conditions>,
    ready: watch::Sender<bool>,
    /// Like `ready`, without the latches for HTTP.
    serving: watch::Sender<bool>,
    parent: Option<Parent>,
}

/// The process that a service belongs to, and the latch of the service in it.
struct Parent {
    readiness: Readiness,
    part: &'static str,
    latch: Latch,
}

#[derive(Default)]
struct Conditions {
    latches: Vec<(String, Option<String>)>,
    /// The positions of the latches for HTTP.
    only_http: Vec<usize>,
    notes: Vec<(String, String)>,
    shutting_down: bool,
}

/// A condition for readiness, held by the component that it depends on. It is closed initially. The component opens it,
/// and can close it again, for example when Prometheus is no longer available.
///
/// Dropping a latch does not change its state, so a component that fails before it is ready never makes the process ready.
#[derive(Clone)]
pub struct Latch {
    index: usize,
    readiness: Readiness,
}

impl Readiness {
    /// Creates a readiness without latches, which is ready.
    pub fn new() -> Self {
        Self(Arc::new(Shared {
            state: Mutex::default(),
            ready: watch::Sender::new(true),
            serving: watch::Sender::new(true),
            parent: None,
        }))
    }

    /// Creates the readiness of one of several services in a process. The process is ready only if all services are,
    /// and reports missing conditions with the name of the service.
    #[must_use]
    pub fn part(&self, name: &'static str) -> Self {
        let latch = self.latch(name);
        latch.open();
        let parent = Some(Parent { readiness: self.clone(), part: name, latch });
        Self(Arc::new(Shared {
            state: Mutex::default(),
            ready: watch::Sender::new(true),
            serving: watch::Sender::new(true),
            parent,
        }))
    }

    /// Adds a latch. `name` describes the condition, such as "first update of endpoints".
    pub fn latch(&self, name: impl Into<String>) -> Latch {
        let mut state = self.0.state.lock();
        state.latches.push((name.into(), Some("not yet".to_owned())));
        let index = state.latches.len() - 1;
        self.publish(&state);
        drop(state);
        Latch { index, readiness: self.clone() }
    }

    /// Adds an open latch that gRPC health checks ignore. It takes a service out of load balancers while its gRPC clients still need it.
    pub fn http_latch(&self, name: impl Into<String>) -> Latch {
        let mut state = self.0.state.lock();
        let index = state.latches.len();
        state.latches.push((name.into(), None));
        state.only_http.push(index);
        Latch { index, readiness: self.clone() }
    }

    /// Sets a note that `/-/ready` shows regardless of the state, for example about a duplicate identity. `None` removes it.
    pub fn note(&self, name: &str, text: Option<String>) {
        if let Some(Parent { readiness, part, .. }) = &self.0.parent {
            readiness.note(&format!("{part}: {name}"), text.clone());
        }
        let mut state = self.0.state.lock();
        state.notes.retain(|(n, _)| n != name);
        if let Some(text) = text {
            state.notes.push((name.to_owned(), text));
        }
    }

    /// Marks the process as shutting down. It will never be ready again.
    pub fn shut_down(&self) {
        let mut state = self.0.state.lock();
        state.shutting_down = true;
        self.publish(&state);
    }

    /// Returns whether the process is shutting down.
    pub fn is_shutting_down(&self) -> bool {
        self.0.state.lock().shutting_down
    }

    /// Returns whether the process is ready for traffic.
    pub fn is_ready(&self) -> bool {
        *self.0.ready.borrow()
    }

    /// Returns a watch channel with the readiness.
    pub fn subscribe(&self) -> watch::Receiver<bool> {
        self.0.ready.subscribe()
    }

    /// Returns a watch channel with the result of gRPC health checks.
    pub fn subscribe_serving(&self) -> watch::Receiver<bool> {
        self.0.serving.subscribe()
    }

    /// Returns the missing conditions and the notes, each as one line.
    pub fn report(&self) -> (Vec<String>, Vec<String>) {
        let state = self.0.state.lock();
        (state.missing(), state.notes.iter().map(|(name, text)| format!("{name}: {text}")).collect())
    }

    /// Registers `thanos_status{check,component}`.
    pub fn register(&self, registry: &mut Registry, component: &str) {
        registry
            .register_collector(Box::new(StatusCollector { readiness: self.clone(), component: component.to_owned() }));
    }

    fn set(&self, index: usize, why: Option<String>) -> bool {
        let mut state = self.0.state.lock();
        let Some((_, slot)) = state.latches.get_mut(index) else { return false };
        let changed = slot.is_some() != why.is_some();
        *slot = why;
        self.publish(&state);
        changed
    }

    fn publish(&self, state: &Conditions) {
        let ready = !state.shutting_down && state.latches.iter().all(|(_, why)| why.is_none());
        self.0.ready.send_if_modified(|current| std::mem::replace(current, ready) != ready);
        let mut latches = state.latches.iter().enumerate();
        let serving =
            !state.shutting_down && latches.all(|(index, (_, why))| why.is_none() || state.only_http.contains(&index));
        self.0.serving.send_if_modified(|current| std::mem::replace(current, serving) != serving);
        if let Some(Parent { latch, .. }) = &self.0.parent {
            if ready {
                latch.open()
            } else {
                latch.close(state.missing().join("; "))
            };
        }
    }
}

impl Conditions {
    fn missing(&self) -> Vec<String> {
        let shutdown = self.shutting_down.then(|| "shutting down".to_owned());
        let closed = self.latches.iter().filter_map(|(name, why)| why.as_ref().map(|why| format!("{name}: {why}")));
        shutdown.into_iter().chain(closed).collect()
    }
}

impl Default for Readiness {
    fn default() -> Self {
        Self::new()
    }
}

impl fmt::Debug for Readiness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Readiness").field("ready", &self.is_ready()).finish_non_exhaustive()
    }
}

impl Latch {
    /// Opens the latch because its condition is met. Returns whether the state has changed.
    pub fn open(&self) -> bool {
        self.readiness.set(self.index, None)
    }

    /// Closes the latch for the given reason. Returns whether the state has changed.
    pub fn close(&self, why: impl Into<String>) -> bool {
        self.readiness.set(self.index, Some(why.into()))
    }
}

impl fmt::Debug for Latch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Latch").field("index", &self.index).finish_non_exhaustive()
    }
}

#[derive(Debug)]
struct StatusCollector {
    readiness: Readiness,
    component: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct StatusLabels {
    check: &'static str,
    component: String,
}

impl Collector for StatusCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let ready = ConstGauge::new(i64::from(self.readiness.is_ready()));
        let help = "Whether the check of the component succeeds (1) or not (0).";
        let mut family = encoder.encode_descriptor("thanos_status", help, None, ready.metric_type())?;
        let labels = |check| StatusLabels { check, component: self.component.clone() };
        ConstGauge::new(1i64).encode(family.encode_family(&labels("healthy"))?)?;
        ready.encode(family.encode_family(&labels("ready"))?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Exposition, RootRegistry};

    #[test]
    fn a_process_is_ready_while_all_latches_are_open() {
        let readiness = Readiness::new();
        assert!(readiness.is_ready());
        let a = readiness.latch("a");
        let b = readiness.latch("b");
        assert!(!readiness.is_ready());
        assert!(a.open() && !a.open());
        b.close("no answer yet");
        assert_eq!(readiness.report().0, ["b: no answer yet"]);
        b.open();
        assert!(readiness.is_ready());
        a.close("gone");
        drop(a);
        assert_eq!(readiness.report().0, ["a: gone"]);
    }

    #[test]
    fn a_process_is_ready_when_all_its_services_are() {
        let parent = Readiness::new();
        let a = parent.part("a");
        let b = parent.part("b");
        assert!(parent.is_ready());
        let latch = a.latch("Prometheus");
        latch.close("connection refused");
        b.note("upload", Some("stopped".to_owned()));
        assert!(!parent.is_ready() && !a.is_ready() && b.is_ready());
        let (missing, notes) = parent.report();
        assert_eq!(
            (missing.as_slice(), notes.as_slice()),
            (&["a: Prometheus: connection refused".to_owned()][..], &["b: upload: stopped".to_owned()][..])
        );
        latch.open();
        assert!(parent.is_ready());
        b.shut_down();
        assert_eq!(parent.report().0, ["b: shutting down"]);
    }

    #[test]
    fn a_latch_for_http_does_not_concern_grpc() {
        let readiness = Readiness::new();
        let serving = readiness.subscribe_serving();
        let latch = readiness.http_latch("a");
        assert!(readiness.is_ready());
        latch.close("the bucket fails");
        assert!(!readiness.is_ready() && *serving.borrow());
        readiness.shut_down();
        assert!(!*serving.borrow());
    }

    #[test]
    fn shutting_down_is_final() {
        let readiness = Readiness::new();
        let seen = readiness.subscribe();
        readiness.shut_down();
        readiness.latch("late").open();
        assert!(!readiness.is_ready() && !*seen.borrow());
        assert_eq!(readiness.report().0, ["shutting down"]);
    }

    #[test]
    fn status_is_a_metric() {
        let registry = RootRegistry::empty();
        let readiness = Readiness::new();
        registry.register(|r| readiness.register(r, "query"));
        let latch = readiness.latch("x");
        let text = registry.render(Exposition::Prometheus);
        assert!(text.contains("thanos_status{check=\"ready\",component=\"query\"} 0\n"), "{text}");
        latch.open();
        let text = registry.render(Exposition::Prometheus);
        assert!(text.contains("thanos_status{check=\"ready\",component=\"query\"} 1\n"), "{text}");
        assert!(text.contains("thanos_status{check=\"healthy\",component=\"query\"} 1\n"), "{text}");
    }
}
