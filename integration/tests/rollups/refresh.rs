//! Tests the cache for the hours after the last roll-up.

use super::*;
use farview_testkit::poll;

const QUERIES: [&str; 3] = [
    "sum by (destination_workload) (increase(istio_requests_total[2d]))",
    "sum by (le) (rate(istio_request_duration_milliseconds_bucket[2d]))",
    "sum(rate(istio_request_duration_milliseconds[2d]))",
];
const CACHE: [&str; 1] = ["--query.cache-size=64MiB"];

async fn hits(query: &Farview) -> f64 {
    query.metric("farview_query_cache_requests_total", r#"op="recent_totals",result="hit""#).await.unwrap()
}

/// Compares the answers that end at a time with those of a service without a cache. Returns the last one.
async fn compare(cached: &Farview, plain: &Farview, end: i64) -> Points {
    let (time, mut last) = ((end / 1_000).to_string(), Points::new());
    for text in QUERIES {
        let found = cached.query(text, &[("time", &time)]).await.unwrap();
        assert!(uses_rollups(&found) && found.is_complete(), "{found:?}");
        last = points(&found);
        assert_close(text, &last, &points(&plain.query(text, &[("time", &time)]).await.unwrap()), EXACT);
    }
    last
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refresh_reuses_the_recent_totals_until_their_samples_change() {
    let site = Site::with_pair();
    site.compact(&[]).await;
    let hours = |from, to| TimeRange::new(DAYS.maxt + 1 + from * HOUR, DAYS.maxt + to * HOUR);
    // The preferred replica is down for an hour.
    for (replica, range) in [(0, hours(0, 4)), (0, hours(5, 7)), (1, hours(0, 7))] {
        site.upload(&MESH, replica, range);
    }
    let dir = tempfile::tempdir_in(site.dir.path()).unwrap();
    let flags =
        [site.bucket_flag(), format!("--data-dir={}", dir.path().display()), "--sync-block-duration=1s".to_owned()];
    let store = start(dir.path(), "store", &flags).await;
    let [a, b, c] = [(); 3].map(|()| tempfile::tempdir_in(site.dir.path()).unwrap());
    let (plain, cached) = (query_over(a.path(), &[&store]).await, query_with(b.path(), &[&store], &CACHE).await);
    let global = query_with(c.path(), &[&plain], &CACHE).await;
    let ends = Vec::from_iter((0..12).map(|number| DAYS.maxt + 3 * HOUR + number * 17 * MINUTE));
    for query in [&cached, &global] {
        for end in &ends {
            compare(query, &plain, *end).await;
        }
        for end in [5, 6, 7].map(|hour| DAYS.maxt + hour * HOUR) {
            let [found, expected] = [ask(query, TRAFFIC, end, "auto").await, ask(&plain, TRAFFIC, end, "auto").await];
            assert_close(TRAFFIC, &points(&found), &points(&expected), EXACT);
        }
        // A timeline that takes too long prevents a hit.
        assert!(hits(query).await >= 24.0, "{}", hits(query).await);
    }

    let before = compare(&cached, &plain, ends[11]).await;
    site.upload(&Mesh { seed: 2, ..MESH }, 1, hours(2, 3));
    let is_loaded = async || {
        let time = (ends[11] / 1_000).to_string();
        let found = points(&plain.query(QUERIES[2], &[("time", &time)]).await.unwrap());
        let total = |all: &Points| all.values().flat_map(BTreeMap::values).sum::<f64>();
        if total(&found) > 1.001 * total(&before) { Ok(()) } else { Err(format!("{found:?}")) }
    };
    poll("the store has the late block", is_loaded).await.unwrap();
    for query in [&cached, &global] {
        compare(query, &plain, ends[11]).await;
    }
}
