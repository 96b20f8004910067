//! Tests `farview tools rules-backfill` with a store and a query service.

use super::{addresses, start};
use farview_integration::binary;
use farview_integration::blocks::folder_bucket;
use tokio::process::Command;

/// The first rule reads the second, whose series ends at noon of each day.
const RULES: &str = "groups:
- {name: a, rules: [{record: double, expr: '2 * last_over_time(morning[1m])'}, {alert: Unused, expr: vector(1)}]}
- {name: b, rules: [{record: morning, expr: vector(time()) and hour() < 12, labels: {team: a}}]}
";

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_backfill_adds_only_what_is_missing() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let rules = dir.join("rules.yaml");
    std::fs::write(&rules, RULES).unwrap();
    std::fs::create_dir(dir.join("bucket")).unwrap();
    let bucket = format!("--objstore.config={}", folder_bucket(&dir.join("bucket")));
    let args = [bucket.clone(), format!("--data-dir={}/store", dir.display()), "--sync-block-duration=1s".to_owned()];
    let store = start(dir, "store", addresses(), &args).await;
    let query = start(dir, "query", addresses(), &[format!("--endpoint={}", store.grpc)]).await;
    let backfill = async |start: &str| {
        let mut command = Command::new(binary().unwrap());
        command.args(["tools", "rules-backfill", &bucket, "--label=ruler=\"global\"", "--end=2024-01-03T23:59:59Z"]);
        command.args([
            format!("--rules={}", rules.display()),
            format!("--query={}", query.url()),
            format!("--start={start}"),
        ]);
        let output = command.output().await.unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    let expect = async |text: &str, value: &str| {
        let at = [("time", "2024-01-04T00:00:00Z")];
        query
            .until(text, &at, value, |answer| answer.vector().first().is_some_and(|(_, found)| found == value))
            .await
            .unwrap();
    };
    // Each rule has 720 samples and a stale marker for each day.
    let first = backfill("2024-01-03T00:00:00Z").await;
    assert_eq!(first, "Uploaded blocks: 2. New samples: 1442. Samples that were already stored: 0.\n");
    expect("count_over_time(double{ruler='global', team='a'}[9d])", "720").await;
    let second = backfill("2024-01-01T00:00:00Z").await;
    assert_eq!(second, "Uploaded blocks: 4. New samples: 2884. Samples that were already stored: 1440.\n");
    expect("count_over_time(double[9d])", "2160").await;
    expect("sum_over_time(double[9d]) / sum_over_time(morning[9d])", "2").await;
    assert!(backfill("2024-01-01T00:00:00Z").await.starts_with("Uploaded blocks: 0."));
}
