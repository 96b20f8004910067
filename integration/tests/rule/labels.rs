//! Tests changes of the external labels of a ruler.

use super::restarts::pending_since;
use super::{addresses, assert_each_second, now, rule_arguments, start};
use farview_integration::alerts::Inbox;
use farview_integration::blocks::folder_bucket;
use farview_integration::process::Answer;

const RULES: &str = "groups:
- name: only
  rules:
  - {record: clock, expr: vector(time())}
  - {record: total, expr: sum(clock)}
  - {alert: Pending, expr: vector(1), for: 1h}
";

#[tokio::test(flavor = "multi_thread")]
async fn results_count_once_and_alerts_go_on_when_a_label_is_added_changed_and_removed() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let inbox = Inbox::start(None).await.unwrap();
    let of_ruler = addresses();
    let of_query = addresses();
    let mut query = None;
    let mut first = None;
    // Only the change of a value needs the previous folder.
    for (folder, region) in [("a", ""), ("b", "eu"), ("b", "us"), ("c", "")] {
        std::fs::create_dir_all(dir.join(folder)).unwrap();
        let mut args = rule_arguments(dir, RULES, &inbox);
        args.extend([format!("--query={}", of_query.0), format!("--data-dir={}/{folder}", dir.display())]);
        args.extend([
            "--label=ruler=\"global\"".to_owned(),
            format!("--objstore.config={}", folder_bucket(&dir.join("bucket"))),
        ]);
        args.extend((!region.is_empty()).then(|| format!("--label=region=\"{region}\"")));
        let mut ruler = start(dir, "rule", of_ruler, &args).await;
        if query.is_none() {
            query = Some(start(dir, "query", of_query, &[format!("--endpoint={}", of_ruler.1)]).await);
        }
        let query = query.as_ref().unwrap();
        let later = format!("total{{region='{region}'}} > {}", now() / 1_000 + 3);
        query.until(&later, &[], "new results", |answer| !answer.vector().is_empty()).await.unwrap();
        let since = pending_since(&ruler).await;
        let (began, first_since) = first.get_or_insert((now(), since.clone()));
        assert_eq!(since, *first_since);
        let errors = format!(
            "max_over_time(abs((sum(total) or vector(0)) - time())[{}ms:1s] @ {})",
            now() - *began + 1_000,
            now() / 1_000
        );
        let is_zero = |answer: &Answer| answer.vector().first().is_some_and(|(_, value)| value == "0");
        query.until(&errors, &[], "one result for each second", is_zero).await.unwrap();
        assert_eq!(query.query("ALERTS", &[]).await.unwrap().vector().len(), 1);
        ruler.signal("TERM").await.unwrap();
        ruler.ended().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ruler_does_not_continue_one_with_a_further_label_that_runs_beside_it() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let inbox = Inbox::start(None).await.unwrap();
    let of_query = addresses();
    let mut rulers = Vec::new();
    for (dir, label) in dirs.iter().zip([None, Some("--label=team=\"shop\"")]) {
        let mut args = rule_arguments(dir.path(), RULES, &inbox);
        args.extend([format!("--query={}", of_query.0), format!("--data-dir={}", dir.path().display())]);
        args.push(format!("--objstore.config={}", folder_bucket(&dirs[0].path().join("bucket"))));
        args.extend(label.into_iter().chain(["--label=ruler=\"global\""]).map(str::to_owned));
        rulers.push(start(dir.path(), "rule", addresses(), &args).await);
    }
    let endpoints = Vec::from_iter(rulers.iter().map(|one| format!("--endpoint={}", one.grpc)));
    let query = start(dirs[0].path(), "query", of_query, &endpoints).await;
    query
        .until("count_over_time(clock[1h]) > 3", &[], "results of both", |answer| answer.vector().len() == 2)
        .await
        .unwrap();
    let began = now();
    rulers[0].kill().await.unwrap();
    query
        .until(&format!("clock > {}", began / 1_000 + 4), &[], "missed times", |answer| !answer.vector().is_empty())
        .await
        .unwrap();
    rulers[0].restart().unwrap();
    assert_each_second(&query.url(), "clock{team=''}", began).await;
    assert_each_second(&query.url(), "clock{team='shop'}", began).await;
}
