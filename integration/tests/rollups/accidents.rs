//! Tests accidents that the simulation of commands does not have: replicas, shards, copies of a block, and typing errors.

use super::deletion::{SECRET, delete_series, with_logins};
use super::*;
use crate::moving::tools;
use farview_integration::process::http;

/// Uploads one block for [`DAYS`]. Each series has a metric name, a pod and a constant value.
fn upload(site: &Site, external: &[(&str, &str)], series: &[(&str, &str, f64)]) -> PathBuf {
    let constant = |(metric, pod, value): &(&str, &str, f64)| {
        let timestamps: Vec<i64> = (DAYS.mint..DAYS.maxt).step_by(MINUTE as usize).collect();
        let labels = Labels::from_pairs([("__name__", *metric), ("pod", *pod)]);
        Series { labels, values: vec![*value; timestamps.len()], timestamps, ..Series::default() }
    };
    let block = write_series(&site.bucket, external, DAYS, series.iter().map(constant)).unwrap();
    site.bucket.join(block.ulid.to_string())
}

/// Returns the answer of new services to `sum(cost)`.
async fn cost(site: &Site, resolution: &str) -> Answer {
    let [_store, query] = site.serve(&[]).await;
    ask(&query, "sum(cost)", DAYS.maxt, resolution).await
}

#[track_caller]
fn assert_constant(answer: &Answer, expected: f64) {
    let values = Vec::from_iter(points(answer).into_values().flat_map(BTreeMap::into_values));
    assert!(answer.is_complete() && values == [expected; 92], "{answer:?}");
}

fn flip_a_bit(block: &Path) {
    let file = block.join("chunks/000001");
    let mut bytes = std::fs::read(&file).unwrap();
    bytes[20] ^= 1;
    std::fs::write(file, bytes).unwrap();
}

fn name(block: &Path) -> &str {
    block.file_name().unwrap().to_str().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_roll_up_is_named_in_answers_and_can_be_restored() {
    let site = Site::new();
    for cluster in ["east", "west"] {
        upload(&site, &[("cluster", cluster)], &[("cost", "a", 1.0)]);
    }
    site.compact(&EXPIRE).await;
    assert_eq!((blocks(&site.bucket).len(), site.rollups().len()), (0, 2));
    let backup = format!("--objstore-backup.config={}", folder_bucket(&site.dir.path().join("backup")));
    assert!(tools(&site.bucket, &["bucket", "backup", &backup]).await.0);

    let damaged = site.rollups().remove(0);
    std::fs::remove_file(damaged.join("chunks/000001")).unwrap();
    let answer = cost(&site, "5m").await;
    assert!(answer.warnings().iter().any(|warning| warning.contains(name(&damaged))), "{answer:?}");
    for command in [&["bucket", "verify"][..], &["bucket", "backup", &backup, "--delete", "--keep=0s"]] {
        let (is_done, said) = tools(&site.bucket, command).await;
        assert!(!is_done && said.contains(name(&damaged)), "{said}");
    }
    let restore = ["bucket", "restore", &backup, "--id", name(&damaged)];
    let (is_done, said) = tools(&site.bucket, &restore).await;
    assert!(is_done, "{said}");

    flip_a_bit(&site.dir.path().join("backup/farview/rollups").join(name(&damaged)));
    let (is_done, said) = tools(&site.bucket, &restore).await;
    assert!(!is_done && said.contains("damaged in the backup"), "{said}");
    assert_constant(&cost(&site, "5m").await, 2.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repair_keeps_the_copy_whose_checksums_are_right() {
    for damaged in 0..2 {
        let site = Site::new();
        let mut copies = [(); 2].map(|()| upload(&site, &[("cluster", "east")], &[("cost", "a", 1.0)]));
        copies.sort();
        for copy in &copies {
            let mut meta: Value = serde_json::from_slice(&std::fs::read(copy.join("meta.json")).unwrap()).unwrap();
            meta["compaction"]["sources"] = serde_json::json!(copies.each_ref().map(|copy| name(copy)));
            std::fs::write(copy.join("meta.json"), meta.to_string()).unwrap();
        }
        flip_a_bit(&copies[damaged]);
        let (_, said) = tools(&site.bucket, &["bucket", "verify", "--repair"]).await;
        assert_eq!(blocks(&site.bucket), [copies[1 - damaged].clone()], "{said}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_totals_of_a_replica_stay_when_the_others_are_deleted() {
    let site = Site::new();
    for replica in ["0", "1"] {
        upload(&site, &[("cluster", "east"), ("replica", replica)], &[("cost", "a", 1.0), ("other", "a", 1.0)]);
    }
    site.compact(&[]).await;
    delete_series(&site, &["--match=cost{replica!='0'}", "--grace=0s", "--max-time=-1d"]).await;
    site.compact(&["--delete-delay=0s"]).await;
    let answer = cost(&site, "5m").await;
    assert!(uses_rollups(&answer), "{answer:?}");
    assert_constant(&answer, 1.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_pod_leaves_the_totals_although_another_metric_has_expired() {
    let site = Site::new();
    upload(&site, &[("cluster", "east")], &[("cost", "good", 1.0), ("cost", "bad", 9.0), ("noisy", "good", 1.0)]);
    let flags = ["--retention.config=[{series: noisy, raw: 30d, 5m: 30d, 1h: 30d}]", "--delete-delay=0s"];
    site.compact(&flags).await;
    delete_series(&site, &["--match={pod='bad'}", "--grace=0s", "--max-time=-1d"]).await;
    site.compact(&flags).await;
    let [_store, query] = site.serve(&[]).await;
    for text in ["sum(cost)", "sum(noisy)"] {
        let answer = ask(&query, text, DAYS.maxt, "5m").await;
        assert!(uses_rollups(&answer), "{answer:?}");
        assert_constant(&answer, 1.0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shard_that_arrives_after_the_others_have_expired_is_added_to_the_totals() {
    let site = Site::new();
    for (replica, pod) in [("prometheus-k8s-0", "a"), ("prometheus-k8s-shard-1-0", "b")] {
        upload(&site, &[("cluster", "east"), ("replica", replica)], &[("cost", pod, 1.0)]);
        site.compact(&EXPIRE).await;
        assert_eq!(blocks(&site.bucket), [] as [PathBuf; 0]);
    }
    assert_constant(&cost(&site, "5m").await, 2.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn series_that_two_retentions_have_removed_from_raw_data_are_read_from_downsampled_data() {
    let site = Site::new();
    upload(&site, &[("cluster", "east")], &[("cost", "a", 1.0), ("noisy", "a", 1.0), ("other", "a", 1.0)]);
    for metric in ["cost", "noisy"] {
        let retention = format!("--retention.config=[{{series: {metric}, raw: 30d}}]");
        site.compact(&[&retention, "--rollups.disable", "--delete-delay=0s"]).await;
    }
    let [_store, query] = site.serve(&[]).await;
    let time = ((START + DAY) / 1_000).to_string();
    let answer = query.query("count({pod='a'})", &[("time", &time)]).await.unwrap();
    assert_eq!(answer.vector()[0].1, "3", "{answer:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dry_run_shows_what_a_deletion_takes_and_warns_of_typing_errors() {
    let site = with_logins();
    let said = delete_series(&site, &["--dry-run", "--match=logins{user=~'j.*'}", "--max-time=-1d"]).await;
    let stream = r#"{cluster="east", replica="1"}: from 2023-11-23T00:00:00Z until 2023-11-24T23:59:00Z"#;
    assert!(said.contains(stream) && said.contains(SECRET), "{said}");
    assert!(!said.contains("bob") && !said.contains("warning"), "{said}");
    for (flags, warning) in [
        (["--match={cluster='east'}", "--max-time=-1d"], "matches all series"),
        (["--match=logins", "--max-time=30d"], "is in the future"),
        (["--match=logins{usr!='bob'}", "--max-time=-1d"], "none of these series has the label usr"),
        (["--match=login", "--max-time=-1d"], "matches no series"),
    ] {
        let said = delete_series(&site, &[&flags[..], &["--dry-run"]].concat()).await;
        assert!(said.contains(warning), "{said}");
    }
    assert!(!site.bucket.join("farview/deletions").exists());

    let retention = "--retention.config=[{matchers: ['cluster=\"east\"'], raw: 1y, 5m: 1y, 1h: 12m}]";
    let said = site.compact(&["--dry-run", retention]).await;
    assert!(said.contains("m means minutes") && said.contains("stay in roll-ups forever"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deletion_names_the_downsampled_points_that_it_takes_beyond_its_range() {
    let site = Site::new();
    upload(&site, &[("cluster", "east")], &[("cost", "a", 1.0), ("other", "a", 1.0)]);
    site.compact(&["--rollups.disable", EXPIRE[0], "--delete-delay=0s"]).await;
    let preview = async |time: &str| delete_series(&site, &["--dry-run", "--match=cost", time]).await;
    for (time, taken) in [
        ("--max-time=2023-11-24T00:00:00Z", "deleted until 2023-11-24T00:04:59.999Z"),
        ("--min-time=2023-11-24T00:07:00Z", "deleted from 2023-11-24T00:05:00Z"),
    ] {
        let said = preview(time).await;
        assert!(said.contains("points of 5 minutes") && said.contains(taken), "{said}");
    }
    for time in ["--max-time=2023-11-23T23:59:59.999Z", "--min-time=2023-11-24T00:00:00Z", "--max-time=-1d"] {
        let said = preview(time).await;
        assert!(!said.contains("warning"), "{said}");
    }

    let flags = ["--web.enable-admin-api", "--wait", "--rollups.disable"].map(str::to_owned);
    let compactor = start(
        site.dir.path(),
        "compact",
        &[&flags[..], &[site.bucket_flag(), format!("--data-dir={}", site.dir.path().display())]].concat(),
    )
    .await;
    let url = format!("{}/api/v1/admin/tsdb/delete_series?match[]=cost&end=2023-11-24T00:00:00Z", compactor.url());
    let response = http().post(url).send().await.unwrap();
    assert_eq!(response.status(), 200);
    assert!(response.text().await.unwrap().contains("deleted until 2023-11-24T00:04:59.999Z"));
}

#[tokio::test(flavor = "multi_thread")]
async fn downsampled_data_and_roll_ups_keep_the_samples_beside_a_deletion_while_raw_data_exist() {
    let range = ["--max-time=2023-11-24T00:00:00Z", "--min-time=2023-11-23T10:07:30Z"];
    for range in [&range[..1], &range] {
        let site = Site::new();
        upload(&site, &[("cluster", "east")], &[("cost", "a", 1.0), ("other", "a", 1.0)]);
        site.compact(&[]).await;
        let said = delete_series(&site, &[&["--match=cost", "--grace=0s"], range].concat()).await;
        assert!(!said.contains("warning"), "{said}");
        site.compact(&["--delete-delay=0s"]).await;
        assert!(delete_series(&site, &[]).await.contains(": finished at "));
        let [_store, query] = site.serve(&[]).await;
        let time = ((DAYS.maxt + 1) / 1_000).to_string();
        let expected = (24 * 60 - 1 + if range.len() == 2 { 10 * 60 + 8 } else { 0 }).to_string();
        for text in ["sum_over_time(cost[3d])", "sum(sum_over_time(cost[3d]))"] {
            for resolution in ["0s", "5m", "1h"] {
                let answer =
                    query.query(text, &[("time", &time), ("max_source_resolution", resolution)]).await.unwrap();
                assert_eq!(answer.vector()[0].1, expected, "{text} {resolution} {range:?}");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn two_deletions_that_cut_through_points_are_applied_once_and_keep_their_raw_data_until_then() {
    let site = Site::new();
    upload(&site, &[("cluster", "east")], &[("cost", "a", 1.0), ("other", "a", 1.0)]);
    site.compact(&[]).await;
    let range = ["--min-time=2023-11-23T10:07:30Z", "--max-time=2023-11-23T10:17:30Z"];
    for metric in ["--match=cost", "--match=other"] {
        delete_series(&site, &[metric, "--grace=0s", range[0], range[1]]).await;
        site.compact(&[]).await;
    }
    // The raw block is past its retention before this one is due.
    let later = ["--match=cost", "--min-time=2023-11-24T10:07:30Z", "--max-time=2023-11-24T10:17:30Z"];
    let id = delete_series(&site, &later).await[..26].to_owned();
    site.compact(&[EXPIRE[0], "--delete-delay=0s"]).await;
    let said = delete_series(&site, &[&later[..], &["--dry-run"]].concat()).await;
    assert!(!said.contains("warning"), "{said}");
    let services = site.serve(&[]).await;
    for (time, is_cut) in [("2023-11-24T11:00:00Z", true), ("2023-11-24T09:00:00Z", false)] {
        let params = [("time", time), ("max_source_resolution", "5m")];
        let answer = services[1].query("sum_over_time(cost[2h])", &params).await.unwrap();
        assert_eq!(answer.json["infos"].to_string().contains("cut through"), is_cut, "{answer:?}");
    }
    drop(services);
    delete_series(&site, &[&format!("--cancel={id}")]).await;
    site.compact(&[EXPIRE[0], "--delete-delay=0s"]).await;
    let said = delete_series(&site, &[&later[..], &["--dry-run"]].concat()).await;
    assert!(said.contains("points of 5 minutes"), "{said}");

    let [_store, query] = site.serve(&[]).await;
    let time = ((START + DAY) / 1_000).to_string();
    let params = [("time", time.as_str()), ("max_source_resolution", "5m")];
    let answer = query.query("sum_over_time(other[2d] offset 1ms)", &params).await.unwrap();
    assert_eq!(answer.vector()[0].1, "1430", "{answer:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn remote_read_names_the_times_that_have_no_raw_samples() {
    let site = Site::new();
    upload(&site, &[("cluster", "east")], &[("cost", "a", 1.0)]);
    site.compact(&[EXPIRE[0], "--delete-delay=0s"]).await;
    let [_store, query] = site.serve(&[]).await;
    let source = format!("--from-remote-read={}", query.url());
    let range = ["--min-time=2023-11-23T00:00:00Z", "--max-time=2023-11-23T23:59:59Z"];
    let copy = site.dir.path().join("copy");
    let (is_done, said) = tools(&copy, &[&["import", &source, "--label=copy=\"a\""], &range[..]].concat()).await;
    assert!(!is_done && said.contains("only raw samples can be read") && said.contains("2023-11-23T"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_makes_no_cancelled_deletion_final() {
    let site = Site::new();
    let block = upload(&site, &[("cluster", "east")], &[("cost", "a", 1.0), ("other", "b", 1.0)]);
    let backup = format!("--objstore-backup.config={}", folder_bucket(&site.dir.path().join("backup")));
    let cancel = format!("--cancel={}", &delete_series(&site, &["--match={pod='a'}", "--grace=0s"]).await[..26]);
    site.compact(&[]).await;
    assert!(tools(&site.bucket, &["bucket", "backup", &backup]).await.0);
    delete_series(&site, &[&cancel]).await;
    std::fs::remove_dir_all(block).unwrap();
    assert!(tools(&site.bucket, &["bucket", "restore", &backup]).await.0);
    assert_constant(&cost(&site, "0s").await, 1.0);

    // An empty bucket does not know of the cancellation.
    let new = Site::new();
    let (is_done, said) = tools(&new.bucket, &["bucket", "restore", &backup]).await;
    assert!(is_done && said.contains(&cancel), "{said}");
    delete_series(&new, &[&cancel]).await;
    assert_constant(&cost(&new, "0s").await, 1.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deletion_by_replica_is_not_lost_when_replicas_are_merged() {
    let site = Site::new();
    for replica in ["0", "1"] {
        upload(&site, &[("cluster", "east"), ("replica", replica)], &[("cost", "good", 1.0), ("cost", "bad", 2.0)]);
    }
    site.upload(&MESH, 0, TimeRange::new(DAYS.maxt + 1, DAYS.maxt + HOUR));
    // The chunks of both replicas are equal.
    delete_series(&site, &["--match={pod='bad', replica='0'}"]).await;
    assert_constant(&cost(&site, "0s").await, 3.0);
    delete_series(&site, &["--match={pod='bad', replica='1'}"]).await;
    site.compact(&["--deduplication.replica-label=replica"]).await;
    assert_constant(&cost(&site, "0s").await, 1.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_totals_keep_the_growth_across_a_deleted_half_hour() {
    let site = Site::new();
    site.upload(&MESH, 0, DAYS);
    site.compact(&[]).await;
    let range = ["--min-time=2023-11-23T10:10:00Z", "--max-time=2023-11-23T10:40:00Z"];
    delete_series(&site, &["--match=istio_requests_total", "--grace=0s", range[0], range[1]]).await;
    site.compact(&["--delete-delay=0s"]).await;
    let [_store, query] = site.serve(&[]).await;
    let text = "sum(increase(istio_requests_total[3h]))";
    let time = ((START + 12 * HOUR) / 1_000).to_string();
    let rolled = query.query(text, &[("time", &time), ("max_source_resolution", "5m")]).await.unwrap();
    assert!(uses_rollups(&rolled), "{rolled:?}");
    assert_close(text, &points(&rolled), &points(&query.query(text, &[("time", &time)]).await.unwrap()), [0.01; 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_inputs_of_a_block_stay_when_a_job_finds_it_corrupt() {
    let site = Site::new();
    let inputs = site.upload(&MESH, 0, TimeRange::new(DAYS.mint, DAYS.maxt + HOUR));
    site.compact(&["--downsampling.disable", "--rollups.disable"]).await;
    flip_a_bit(blocks(&site.bucket).iter().find(|block| !inputs.contains(block)).unwrap());
    let (is_done, said) = site.try_compact(&["--rollups.disable", "--delete-delay=0s"]).await;
    assert!(!is_done && inputs.iter().all(|block| block.join("index").exists()), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn tools_say_when_new_samples_meet_old_ones_or_a_deletion() {
    let site = Site::new();
    upload(&site, &[("cluster", "east")], &[("cost", "a", 1.0)]);
    let corrected = Site::new();
    upload(&corrected, &[], &[("cost", "a", 2.0)]);
    let folder = corrected.bucket.display();
    let label = "--label=cluster=\"east\"";
    let (is_done, said) = tools(&site.bucket, &["import", &format!("--from-folder={folder}"), label]).await;
    assert!(is_done && said.contains("to correct values"), "{said}");
    delete_series(&site, &["--match=cost"]).await;
    let (is_done, said) = tools(&site.bucket, &["bucket", "upload-blocks", &format!("--path={folder}"), label]).await;
    assert!(!is_done && said.contains("also removes its series from these blocks"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_compactor_goes_on_after_a_marked_result_with_an_invalid_description() {
    let site = Site::new();
    let flags = ["--downsampling.disable", "--rollups.disable"];
    let inputs = site.upload(&MESH, 0, TimeRange::new(DAYS.mint, DAYS.maxt + HOUR));
    site.compact(&flags).await;
    let result = blocks(&site.bucket).into_iter().find(|block| !inputs.contains(block)).unwrap();
    std::fs::write(result.join("meta.json"), "{").unwrap();
    std::fs::write(result.join("deletion-mark.json"), "{}").unwrap();
    site.upload(&MESH, 0, TimeRange::new(DAYS.maxt + HOUR + 1, DAYS.maxt + 3 * DAY));
    assert!(site.compact(&flags).await.contains("created"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_pod_is_not_hidden_by_totals_that_cannot_be_made_again() {
    let site = Site::new();
    upload(&site, &[("cluster", "east")], &[("cost", "a", 1.0), ("cost", "b", 2.0)]);
    let backup = format!("--objstore-backup.config={}", folder_bucket(&site.dir.path().join("backup")));
    assert!(tools(&site.bucket, &["bucket", "backup", &backup]).await.0);
    // The backup lacks this source of the roll-up.
    upload(&site, &[("cluster", "east"), ("replica", "1")], &[("other", "a", 1.0)]);
    delete_series(&site, &["--match={pod='b'}", "--grace=0s", "--max-time=-1d"]).await;
    site.compact(&["--delete-delay=0s"]).await;
    site.compact(&EXPIRE).await;
    assert_constant(&cost(&site, "auto").await, 1.0);

    let (is_done, said) = tools(&site.bucket, &["bucket", "restore", &backup]).await;
    assert!(is_done, "{said}");
    site.compact(&EXPIRE).await;
    let [_store, query] = site.serve(&[]).await;
    let warnings = ask(&query, "sum(cost)", DAYS.maxt, "auto").await.warnings();
    assert!(warnings.iter().any(|text| text.contains("lack samples that were uploaded later")), "{warnings:?}");
    assert!(!points(&ask(&query, "cost{pod='b'}", DAYS.maxt, "auto").await).is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn inputs_are_kept_and_served_if_their_result_has_a_wrong_checksum() {
    for by_tool in [false, true] {
        let site = Site::new();
        let inputs = site.upload(&MESH, 0, TimeRange::new(DAYS.mint, DAYS.maxt + HOUR));
        let flags = ["--downsampling.disable", "--rollups.disable", "--delete-delay=0s"];
        site.compact(&flags[..2]).await;
        let memory = async || ask(&site.serve(&[]).await[1], MEMORY, DAYS.maxt, "0s").await;
        let before = memory().await;
        flip_a_bit(blocks(&site.bucket).iter().find(|block| !inputs.contains(block)).unwrap());
        let (is_done, said) = match by_tool {
            true => tools(&site.bucket, &["bucket", "cleanup", flags[2]]).await,
            false => site.try_compact(&flags).await,
        };
        assert!(!is_done && inputs.iter().all(|block| block.join("index").exists()), "{said}");
        assert_eq!(points(&memory().await), points(&before));
        tools(&site.bucket, &["bucket", "verify", "--repair"]).await;
        site.compact(&flags).await;
        let after = memory().await;
        assert!(after.is_complete() && points(&after) == points(&before), "{after:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expired_block_stays_if_its_roll_up_has_a_wrong_checksum() {
    let site = Site::new();
    let block = upload(&site, &[("cluster", "east")], &[("cost", "a", 1.0)]);
    site.compact(&EXPIRE[..3]).await;
    flip_a_bit(&site.rollups()[0]);
    let (_, said) = site.try_compact(&EXPIRE).await;
    assert!(block.join("index").exists(), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn backup_and_restore_find_wrong_checksums_on_both_sides() {
    let site = Site::new();
    let block = upload(&site, &[("cluster", "east")], &[("cost", "a", 1.0)]);
    let folder = site.dir.path().join("backup");
    let backup = format!("--objstore-backup.config={}", folder_bucket(&folder));
    let run = async |command, succeeds: bool| {
        let (is_done, said) = tools(&site.bucket, &["bucket", command, &backup]).await;
        assert_eq!(is_done, succeeds, "{said}");
    };
    for is_intact in [false, true] {
        flip_a_bit(&block);
        run("backup", is_intact).await;
    }
    flip_a_bit(&block);
    run("restore", true).await;
    assert_constant(&cost(&site, "0s").await, 1.0);

    std::fs::remove_dir_all(&block).unwrap();
    flip_a_bit(&folder.join(name(&block)));
    run("restore", false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retention_by_metric_keeps_the_old_block_beside_a_damaged_roll_up() {
    let site = Site::new();
    let block = upload(&site, &[("cluster", "east")], &[("cost", "a", 1.0), ("other", "a", 1.0)]);
    site.compact(&[]).await;
    flip_a_bit(&site.rollups()[0]);
    let flags = ["--retention.config=[{series: cost, raw: 30d, 5m: 30d, 1h: 30d}]", "--delete-delay=0s"];
    let (_, said) = site.try_compact(&flags).await;
    assert!(block.join("index").exists(), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn totals_say_that_they_keep_a_deleted_pod_beside_expired_ones() {
    let site = Site::new();
    upload(&site, &[("cluster", "east")], &[("cost", "bad", 9.0), ("cost", "good", 1.0), ("cost", "job-1", 1.0)]);
    let flags = [r#"--retention.config=[{series: '{pod=~"job-.*"}', raw: 30d, 5m: 30d, 1h: 30d}]"#, EXPIRE[3]];
    site.compact(&flags).await;
    let said = delete_series(&site, &["--match={pod='bad'}", "--grace=0s", "--max-time=-1d"]).await;
    assert!(said.contains("stay as they are"), "{said}");
    site.compact(&flags).await;
    let answer = cost(&site, "5m").await;
    assert!(answer.infos().iter().any(|text| text.contains("were deleted")), "{answer:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_only_block_of_a_cluster_is_named_if_its_description_is_invalid() {
    let site = Site::new();
    let [east, _] = ["east", "west"].map(|cluster| upload(&site, &[("cluster", cluster)], &[("cost", "a", 1.0)]));
    std::fs::write(east.join("meta.json"), "{").unwrap();
    let [_store, query] = site.serve(&[]).await;
    let answer = ask(&query, "sum(cost{cluster='east'})", DAYS.maxt, "0s").await;
    assert!(answer.warnings().iter().any(|text| text.contains(name(&east))), "{answer:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn replication_names_a_block_with_a_wrong_checksum() {
    let site = Site::new();
    let block = upload(&site, &[("cluster", "east")], &[("cost", "a", 1.0)]);
    flip_a_bit(&block);
    let (is_done, said) = site.replicate().await;
    assert!(!is_done && said.contains(name(&block)), "{said}");
}

const TWO_PODS: [(&str, &str, f64); 2] = [("cost", "a", 1.0), ("cost", "b", 10.0)];

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_after_a_rewrite_brings_the_totals_back() {
    let site = Site::new();
    let block = upload(&site, &[("cluster", "east")], &TWO_PODS);
    let backup = format!("--objstore-backup.config={}", folder_bucket(&site.dir.path().join("backup")));
    assert!(tools(&site.bucket, &["bucket", "backup", &backup]).await.0);
    let change = r#"--rewrite.to-delete-config=[{matchers: '{pod="b"}'}]"#;
    assert!(
        tools(&site.bucket, &["bucket", "rewrite", "--id", name(&block), "--no-dry-run", "--delete-blocks", change])
            .await
            .0
    );
    let unmark = ["bucket", "mark", "--remove", "--marker=deletion-mark.json", "--id", name(&block)];
    assert!(tools(&site.bucket, &unmark).await.1.contains("replaces it"));
    site.compact(&[]).await;
    assert!(tools(&site.bucket, &["bucket", "restore", &backup]).await.0);
    assert_constant(&cost(&site, "5m").await, 11.0);
    site.compact(&EXPIRE).await;
    assert_constant(&cost(&site, "5m").await, 11.0);

    let other = Site::new();
    upload(&other, &[("cluster", "west")], &TWO_PODS);
    assert!(!tools(&other.bucket, &["bucket", "backup", &backup]).await.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pod_that_outlives_the_roll_ups_counts_in_sums() {
    let site = Site::new();
    upload(&site, &[("cluster", "east")], &TWO_PODS);
    let exception = r#"--retention.config=[{series: 'cost{pod="b"}', raw: 0d, 5m: 0d, 1h: 0d, rollups: 0d}]"#;
    site.compact(&[&EXPIRE[..], &["--retention.rollups=30d", exception]].concat()).await;
    assert_constant(&cost(&site, "auto").await, 10.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upper_query_service_counts_both_buckets_of_a_cluster() {
    let sites = [Site::new(), Site::new()];
    let mut lower = Vec::new();
    for (site, pod) in sites.iter().zip(TWO_PODS) {
        upload(site, &[("cluster", "east")], &[pod]);
        site.compact(&[]).await;
        lower.push(site.serve(&[]).await);
    }
    let endpoints = Vec::from_iter(lower.iter().map(|[_, query]| format!("--endpoint={}", query.grpc)));
    let upper = crate::receive::start(sites[0].dir.path(), "query", &endpoints).await;
    assert_constant(&ask(&upper, "sum(cost)", DAYS.maxt, "auto").await, 11.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_upload_says_what_the_bucket_lacks() {
    let [local, site] = [Site::new(), Site::new()];
    let block = upload(&local, &[], &TWO_PODS);
    let send = async |label| {
        tools(&site.bucket, &["bucket", "upload-blocks", "--path", local.bucket.to_str().unwrap(), "--label", label])
            .await
    };
    assert!(send("cluster=\"typo\"").await.0 && send("cluster=\"typo\"").await.0);
    let (is_done, said) = send("cluster=\"east\"").await;
    assert!(!is_done && said.contains("other labels"), "{said}");
    assert!(
        tools(&site.bucket, &["bucket", "mark", "--marker=deletion-mark.json", "--details=typo", "--id", name(&block)])
            .await
            .0
    );
    let (is_done, said) = send("cluster=\"east\"").await;
    assert!(!is_done && said.contains("marked for deletion"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_names_lost_raw_data_although_downsampled_data_remain() {
    let site = Site::new();
    upload(&site, &[("cluster", "east")], &[("cost", "a", 1.0)]);
    site.compact(&["--delete-delay=0s"]).await;
    let backup = format!("--objstore-backup.config={}", folder_bucket(&site.dir.path().join("backup")));
    assert!(tools(&site.bucket, &["bucket", "backup", &backup]).await.0);
    let is_raw = |block: &PathBuf| farview_block::BlockMeta::read(block).unwrap().resolution() == 0;
    blocks(&site.bucket).into_iter().filter(is_raw).for_each(|raw| std::fs::remove_dir_all(raw).unwrap());
    assert!(!blocks(&site.bucket).is_empty());
    let (is_done, said) = tools(&site.bucket, &["bucket", "backup", &backup]).await;
    assert!(!is_done && said.contains("restore --state="), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_replaces_a_roll_up_that_was_made_again_without_the_expired_series() {
    let site = Site::new();
    upload(&site, &[("cluster", "east")], &[("cost", "a", 1.0), ("cost", "b", 2.0)]);
    let flags = ["--retention.config=[{series: '{pod=\"a\"}', raw: 30d, 5m: 30d, 1h: 30d}]", "--delete-delay=0s"];
    site.compact(&flags).await;
    let backup = format!("--objstore-backup.config={}", folder_bucket(&site.dir.path().join("backup")));
    let (_, said) = tools(&site.bucket, &["bucket", "backup", &backup]).await;
    let state = format!("--state={}", said.lines().find_map(|line| line.strip_prefix("state: ")).unwrap());
    std::fs::remove_dir_all(site.bucket.join("farview")).unwrap();
    let said = site.compact(&flags).await;
    assert!(!site.rollups().is_empty(), "{said}");
    let (is_done, said) = tools(&site.bucket, &["bucket", "backup", &backup]).await;
    assert!(!is_done && said.contains("restore --state="), "{said}");
    let (is_done, said) = tools(&site.bucket, &["bucket", "restore", &backup, &state]).await;
    assert!(is_done && site.bucket.join("farview/restored.json").exists(), "{said}");
    assert_constant(&cost(&site, "5m").await, 3.0);
    assert!(tools(&site.bucket, &["bucket", "backup", &backup]).await.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_block_that_expires_during_a_deletion_is_no_loss_and_a_restore_names_that_deletion() {
    let site = Site::new();
    upload(&site, &[("cluster", "east")], &[("cost", "a", 1.0), ("other", "b", 1.0)]);
    let backup = format!("--objstore-backup.config={}", folder_bucket(&site.dir.path().join("backup")));
    let (_, said) = tools(&site.bucket, &["bucket", "backup", &backup]).await;
    let state = format!("--state={}", said.lines().find_map(|line| line.strip_prefix("state: ")).unwrap());
    delete_series(&site, &["--match={pod='a'}", "--grace=0s"]).await;
    assert!(tools(&site.bucket, &["bucket", "backup", &backup]).await.0);
    site.compact(&[EXPIRE[0], "--delete-delay=0s"]).await;
    let (is_done, said) = tools(&site.bucket, &["bucket", "backup", &backup]).await;
    assert!(is_done, "{said}");
    let (_, said) = tools(&Site::new().bucket, &["bucket", "restore", &backup, &state]).await;
    assert!(said.contains("the later deletion"), "{said}");
}
