//! Records the limits that requests have reached.

use crate::LimitHit;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Time after its last request for which a limit is reported, in ms.
const KEPT_FOR: i64 = 3_600_000;
/// Maximum number of recorded limits.
const MAX_ENTRIES: usize = 256;

/// The limits that were reached recently, by endpoint and flag. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Limits(Arc<Mutex<BTreeMap<(String, String), LimitHit>>>);

impl Limits {
    /// Records that a request has reached the limit that `flag` sets in this service.
    pub fn hit(&self, flag: &str) {
        self.record("", flag, crate::now());
    }

    /// Records the limit that an error message names, if it names a flag. `endpoint` is empty for this service.
    pub fn hit_in(&self, endpoint: &str, message: &str) {
        let mut words = message.split(|c: char| !(c.is_ascii_alphanumeric() || matches!(c, '-' | '.')));
        if let Some(flag) = words.rfind(|word| word.starts_with("--") && (3..100).contains(&word.len())) {
            self.record(endpoint, flag.trim_end_matches('.'), crate::now());
        }
    }

    fn record(&self, endpoint: &str, flag: &str, now: i64) {
        let mut hits = self.0.lock();
        let key = (endpoint.to_owned(), flag.to_owned());
        hits.retain(|_, hit| now - hit.last <= KEPT_FOR);
        if hits.len() < MAX_ENTRIES || hits.contains_key(&key) {
            let new =
                || LimitHit { flag: flag.to_owned(), endpoint: endpoint.to_owned(), first: now, ..LimitHit::default() };
            let hit = hits.entry(key).or_insert_with(new);
            (hit.count, hit.last) = (hit.count + 1, now);
        }
    }

    pub(crate) fn recent(&self, now: i64) -> Vec<LimitHit> {
        self.0.lock().values().filter(|hit| now - hit.last <= KEPT_FOR).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_found_in_messages_and_expire() {
        let limits = Limits::default();
        limits.hit_in("a:1", "the request took longer than --store.request-timeout=300s");
        limits.hit_in("a:1", "the answer is too long (--store.request-timeout).");
        limits.hit_in("a:1", "no flag -- here");
        let [hit] = &limits.recent(crate::now())[..] else { panic!("{limits:?}") };
        assert_eq!((hit.flag.as_str(), hit.count), ("--store.request-timeout", 2));
        assert!(limits.recent(hit.last + KEPT_FOR + 1).is_empty());
    }
}
