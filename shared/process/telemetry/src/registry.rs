//! The metrics registry of a process.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::RwLock;
use prometheus_client::encoding::text;
use prometheus_client::registry::Registry;

use crate::{BuildInfo, Exposition, ProcessCollector};

/// The metrics registry of a process, shared by all components. Cheap to clone.
///
/// Names are registered without the suffixes `_total` for counters and `_info` for infos, because the encoder adds them.
#[derive(Debug, Clone)]
pub struct RootRegistry(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    own: RwLock<Registry>,
    parts: RwLock<Vec<RootRegistry>>,
}

impl RootRegistry {
    /// Creates a registry with the metrics of the process and its build.
    pub fn new(build: &BuildInfo) -> Self {
        let mut registry = Registry::default();
        build.register(&mut registry);
        registry.register_collector(Box::new(ProcessCollector));
        Self::from(registry)
    }

    /// Creates an empty registry, for tests.
    pub fn empty() -> Self {
        Self::from(Registry::default())
    }

    /// Creates a registry for one of several services in a process. Its metrics are included in this registry with the
    /// label `component`, so that several services can register the same names.
    #[must_use]
    pub fn part(&self, component: &'static str) -> Self {
        let label = (Cow::Borrowed("component"), Cow::Borrowed(component));
        let part = Self::from(Registry::with_labels(std::iter::once(label)));
        self.0.parts.write().push(part.clone());
        part
    }

    /// Registers the metrics of a component: `registry.register(Metrics::register)`.
    ///
    /// Each name must be registered only once per registry: Prometheus rejects duplicate metrics.
    pub fn register<T>(&self, part: impl FnOnce(&mut Registry) -> T) -> T {
        part(&mut self.0.own.write())
    }

    /// Renders all metrics.
    pub fn render(&self, format: Exposition) -> String {
        let mut out = String::with_capacity(16 << 10);
        self.encode(&mut out);
        let merged = if self.0.parts.read().is_empty() { out } else { merge_families(&out) };
        format.finish(merged)
    }

    fn encode(&self, out: &mut String) {
        // Writing to a string cannot fail. If a collector fails, its metrics are omitted.
        let _ = text::encode(out, &self.0.own.read());
        for part in &*self.0.parts.read() {
            part.encode(out);
        }
    }
}

impl From<Registry> for RootRegistry {
    fn from(registry: Registry) -> Self {
        Self(Arc::new(Inner { own: RwLock::new(registry), parts: RwLock::default() }))
    }
}

/// Merges several consecutive OpenMetrics texts. All samples of a family must be consecutive and have a single description.
fn merge_families(texts: &str) -> String {
    let mut families: Vec<String> = Vec::new();
    let mut places: HashMap<&str, usize> = HashMap::new();
    let mut place = 0;
    let mut described = false;
    for line in texts.lines().filter(|line| *line != "# EOF") {
        // The encoder starts every family with its help line.
        if let Some(name) = line.strip_prefix("# HELP ").and_then(|rest| rest.split(' ').next()) {
            place = *places.entry(name).or_insert(families.len());
            described = place < families.len();
            if !described {
                families.push(String::new());
            }
        }
        if let Some(family) = families.get_mut(place).filter(|_| !described || !line.starts_with('#')) {
            family.push_str(line);
            family.push('\n');
        }
    }
    families.concat() + "# EOF\n"
}

impl Default for RootRegistry {
    fn default() -> Self {
        Self::new(&BuildInfo::UNKNOWN)
    }
}

#[cfg(test)]
mod tests {
    use prometheus_client::metrics::counter::Counter;

    use super::*;

    #[test]
    fn services_of_one_process_may_register_the_same_names() {
        let registry = RootRegistry::empty();
        let calls = |registry: &mut Registry| {
            let counter: Counter = Counter::default();
            registry.register("calls", "Calls", counter.clone());
            counter
        };
        let a = registry.part("a");
        let b = registry.part("b");
        a.register(calls).inc();
        a.register(|registry| registry.register("only_a", "Of a", Counter::<u64>::default()));
        b.register(calls).inc_by(2);
        let expected = "# HELP calls Calls.\n# TYPE calls counter\ncalls_total{component=\"a\"} 1\ncalls_total{component=\"b\"} 2\n\
                        # HELP only_a Of a.\n# TYPE only_a counter\nonly_a_total{component=\"a\"} 0\n# EOF\n";
        assert_eq!(registry.render(Exposition::OpenMetrics), expected);
    }
}
