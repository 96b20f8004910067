//! Compares the engine with Prometheus over the same data. `./justw fuzz-promql` runs more queries.

use farview_integration::differential::{Difference, Divided, Pair, Questions};
use farview_testkit::seed;

const QUERIES: usize = 10_000;

#[tokio::test(flavor = "multi_thread")]
async fn random_queries_have_the_same_results_as_in_prometheus() {
    let seed = seed();
    let pair = Pair::start(seed).await.unwrap();
    let differences = pair.run(Questions::new(seed).take(QUERIES)).await.unwrap();
    assert_none(&differences);
}

fn assert_none(differences: &[Difference]) {
    let shown: Vec<String> = differences.iter().take(5).map(ToString::to_string).collect();
    assert!(differences.is_empty(), "{} differ:\n{}", differences.len(), shown.join("\n\n"));
}

#[test]
fn distributed_evaluation_gives_the_same_results() {
    for (seed, label, values) in [(1, "job", &["api", "db"][..]), (3, "instance", &["a", "b", "c"])] {
        let divided = Divided::new(seed, label, values).unwrap();
        let differences: Vec<_> = Questions::new(seed).take(QUERIES / 5).filter_map(|q| divided.ask(q)).collect();
        assert_none(&differences);
        let taken = divided.taken();
        assert!(
            taken.iter().all(|times| *times > 50),
            "by {label}: whole and partial groups evaluated {taken:?} times"
        );
    }
}
