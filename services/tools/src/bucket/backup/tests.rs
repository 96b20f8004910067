//! Tests backups and restores of journals.

use super::super::{Restore, Verify};
use super::*;
use farview_block::JOURNALS;

/// Returns a valid object of a log that contains `text`.
fn segment(text: &str) -> Vec<u8> {
    let text = format!("segment {text}");
    [b"FVJ1", &crc_fast::crc32_iscsi(text.as_bytes()).to_le_bytes(), text.as_bytes()].concat()
}

/// Returns a bucket with a journal. Each object contains `text`.
async fn journal(dir: &tempfile::TempDir, entries: &[(u64, &str)], segments: &[&str], text: &str) -> Bucket {
    let bucket = BucketConfig::folder(dir.path()).open(metrics()).unwrap();
    for (number, event) in entries {
        let json = format!(r#"{{"version":1,"id":"{text}","time":5,{event}}}"#);
        bucket.put(&format!("{JOURNALS}/j/catalog/{number:010}"), json.into()).await.unwrap();
    }
    for key in segments {
        bucket.put(&format!("{JOURNALS}/j/{key}"), segment(text).into()).await.unwrap();
    }
    bucket
}

fn flags(bucket: &tempfile::TempDir, backup: &tempfile::TempDir) -> [String; 2] {
    let flag = |name, dir: &tempfile::TempDir| {
        format!("--{name}.config={{type: FILESYSTEM, config: {{directory: {:?}}}}}", dir.path())
    };
    [flag("objstore", bucket), flag("objstore-backup", backup)]
}

async fn run<T: Tool>(bucket: &tempfile::TempDir, backup: &tempfile::TempDir) -> (bool, String) {
    let tool: T = farview_config::parse(flags(bucket, backup)).unwrap();
    let mut out = Vec::new();
    (tool.run(&mut out).await.unwrap(), String::from_utf8(out).unwrap())
}

#[tokio::test]
async fn journals_without_a_common_entry_are_not_mixed() {
    let [new, old] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let shared = "logs/0000000001/0000000001";
    let close = |from: u64| format!(r#""close":{{"cut":1,"late":false,"from":{from},"newest_window":0}}"#);
    let from = journal(&new, &[(9, &close(9))], &[shared], "new").await;
    let to = journal(&old, &[(2, &close(2))], &[shared, "logs/0000000002/0000000001"], "old").await;
    let (is_done, said) = run::<Restore>(&old, &new).await;
    assert!(!is_done && said.contains("already has another"), "{said}");

    // A block that cannot be read may have the samples of the old segments.
    let broken = format!("{}/meta.json", BlockId::generate());
    from.put(&broken, "{".into()).await.unwrap();
    assert!(!run::<Backup>(&new, &old).await.0);
    assert_eq!(to.list(JOURNALS).await.unwrap().len(), 4);
    from.delete(&broken).await.unwrap();
    assert!(run::<Backup>(&new, &old).await.0);
    assert_eq!(to.list(JOURNALS).await.unwrap().len(), 2);
    assert_eq!(to.get(&format!("{JOURNALS}/j/{shared}"), 20).await.unwrap(), segment("new"));
}

#[tokio::test]
async fn each_lost_or_damaged_object_of_a_journal_is_named() {
    let log = r#""log":{"cut":2,"window":0,"member":"a"}"#;
    let entries = [(1, r#""journal":{}"#), (2, log), (3, log)];
    let segments = ["logs/0000000002/0000000001", "logs/0000000002/0000000002", "logs/0000000003/0000000001"];
    for key in segments.into_iter().chain(["catalog/0000000002", "catalog/0000000003"]) {
        let [live, saved, empty] = [(); 3].map(|()| tempfile::tempdir().unwrap());
        let bucket = journal(&live, &entries, &segments, "a").await;
        let backup = journal(&saved, &[], &[], "").await;
        assert!(run::<Backup>(&live, &saved).await.0);
        assert!(run::<Verify>(&saved, &empty).await.0);
        let path = format!("{JOURNALS}/j/{key}");
        let is_named = |(is_done, said): (bool, String)| !is_done && said.contains(key);

        backup.put(&path, "".into()).await.unwrap();
        assert!(is_named(run::<Verify>(&saved, &empty).await), "{key}");
        backup.delete(&path).await.unwrap();
        assert!(is_named(run::<Verify>(&saved, &empty).await), "{key}");
        assert!(is_named(run::<Restore>(&empty, &saved).await), "{key}");

        assert!(run::<Backup>(&live, &saved).await.0, "{key}");
        bucket.delete(&path).await.unwrap();
        assert!(!run::<Backup>(&live, &saved).await.0, "{key}");
        assert!(backup.size(&path).await.is_ok(), "{key}");
    }
}

#[tokio::test]
async fn segments_whose_samples_are_in_blocks_leave_the_backup() {
    let [live, saved] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let entries = [(1, r#""journal":{}"#), (2, r#""log":{"cut":2,"window":0,"member":"a"}"#)];
    let segments = ["logs/0000000002/0000000001", "logs/0000000002/0000000002"];
    let bucket = journal(&live, &entries, &segments, "a").await;
    assert!(run::<Backup>(&live, &saved).await.0);
    let source = write_cut(&bucket).await;
    // These segments have no valid records, so the next backup must not read them.
    journal(&live, &[(3, &format!(r#""done":{{"cut":2,"samples":1,"sources":["{source}"]}}"#))], &[], "a").await;
    let deleted = format!("{JOURNALS}/j/{}", segments[0]);
    bucket.delete(&deleted).await.unwrap();
    assert!(run::<Backup>(&live, &saved).await.0);
    assert!(run::<Verify>(&saved, &live).await.0 && !saved.path().join(deleted).exists());
}

/// Returns a segment with two samples of the tenant `a`.
fn two_samples() -> bytes::Bytes {
    std::fs::read("../../shared/storage/journal/testdata/segment").unwrap().into()
}

/// Writes a block with [`two_samples`], and returns its source. It is that of the first cut, if the journal has one.
async fn write_cut(bucket: &Bucket) -> farview_block::BlockId {
    use farview_journal::{Blocks, BucketBlocks, BucketStorage, Catalog};
    let scratch = tempfile::tempdir().unwrap();
    let blocks = BucketBlocks::new(bucket, scratch.path().into(), "receive", Default::default()).unwrap();
    let cuts = Catalog::new(std::sync::Arc::new(BucketStorage::new(bucket, "j"))).cuts().await.unwrap();
    let records = farview_journal::read_any(&two_samples()[8..]).unwrap();
    blocks
        .write("a", &cuts.into_iter().next().unwrap_or_default(), vec![records.into()])
        .await
        .unwrap()
        .into_keys()
        .next()
        .unwrap()
}

/// Returns a bucket whose only log has two segments with two samples each, and their keys. A backup has copied them.
async fn saved_log(live: &tempfile::TempDir, saved: &tempfile::TempDir) -> (Bucket, [String; 2]) {
    let entries = [(1, r#""journal":{}"#), (2, r#""log":{"cut":2,"window":0,"member":"a"}"#)];
    let bucket = journal(live, &entries, &[], "a").await;
    let keys = [1, 2].map(|number| format!("{JOURNALS}/j/logs/0000000002/{number:010}"));
    for key in &keys {
        bucket.put(key, two_samples()).await.unwrap();
    }
    assert!(run::<Backup>(live, saved).await.0);
    (bucket, keys)
}

#[tokio::test]
async fn restore_puts_back_the_objects_that_members_wait_for() {
    let [live, saved] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (bucket, keys) = saved_log(&live, &saved).await;
    bucket.put(&keys[0], "damaged".into()).await.unwrap();
    bucket.delete(&keys[1]).await.unwrap();
    let (is_done, said) = run::<Backup>(&live, &saved).await;
    assert!(!is_done && keys.iter().all(|key| said.contains(key)), "{said}");
    let entry = format!("{JOURNALS}/j/catalog/0000000002");
    bucket.put(&entry, "damaged".into()).await.unwrap();
    assert!(run::<Restore>(&live, &saved).await.0);
    for key in keys.into_iter().chain([entry]) {
        assert_eq!(std::fs::read(live.path().join(&key)).unwrap(), std::fs::read(saved.path().join(&key)).unwrap());
    }
}

#[tokio::test]
async fn the_samples_of_a_segment_that_members_have_given_up_are_restored_once() {
    for (is_last, backups) in [(false, 0), (false, 2), (true, 0), (true, 2)] {
        let [live, saved] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let (bucket, keys) = saved_log(&live, &saved).await;
        bucket.delete(&keys[0]).await.unwrap();
        write_cut(&bucket).await;
        let mut events = vec![r#""done":{"cut":2,"samples":2}"#, r#""deleted":{"cut":2}"#];
        match is_last {
            true => bucket.put(&keys[1], farview_journal::end_marker()).await.unwrap(),
            false => events.insert(0, r#""skip":{"cut":2,"log":2,"segment":1}"#),
        }
        journal(&live, &Vec::from_iter((3..).zip(events)), &[], "a").await;
        for _ in 0..backups {
            let (is_done, said) = run::<Backup>(&live, &saved).await;
            assert!(!is_done && said.contains("restore --id="), "{said}");
        }
        for _ in 0..2 {
            assert!(run::<Restore>(&live, &saved).await.0);
        }
        let blocks = Inventory::read(&bucket).await.unwrap();
        assert_eq!(Vec::from_iter(blocks.described().map(|(_, block)| block.meta.stats.num_samples)), [2, 2]);
        assert!(run::<Backup>(&live, &saved).await.0, "{is_last} {backups}");
        assert_eq!(Inventory::read(&journal(&saved, &[], &[], "").await).await.unwrap().described().count(), 2);
    }
}

#[tokio::test]
async fn saved_logs_become_blocks_if_the_bucket_has_lost_their_blocks_or_has_another_journal() {
    for (is_replaced, backups) in [(false, 0), (false, 1), (true, 0), (true, 1)] {
        let [live, saved] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let (bucket, _) = saved_log(&live, &saved).await;
        if is_replaced {
            std::fs::remove_dir_all(live.path().join(JOURNALS)).unwrap();
            journal(&live, &[(1, r#""journal":{}"#)], &[], "other").await;
        } else {
            journal(&live, &[(3, r#""done":{"cut":2,"samples":2}"#)], &[], "a").await;
        }
        for _ in 0..backups {
            assert!(!run::<Backup>(&live, &saved).await.0);
        }
        assert_eq!(run::<Restore>(&live, &saved).await.0, !is_replaced);
        assert_eq!(Inventory::read(&bucket).await.unwrap().described().count(), 1, "{is_replaced} {backups}");
    }
}

#[tokio::test]
async fn a_restored_journal_keeps_its_id_and_gives_its_blocks_other_sources() {
    use farview_journal::entries;
    for (times, is_restored) in [
        ("--min-time=-1d", true),
        ("--max-time=1970-01-01T01:00:00Z", true),
        ("--max-time=1969-01-01T00:00:00Z", false),
    ] {
        let [live, saved, empty] = [(); 3].map(|()| tempfile::tempdir().unwrap());
        saved_log(&live, &saved).await;
        let restore: Restore =
            farview_config::parse(flags(&empty, &saved).into_iter().chain([times.to_owned()])).unwrap();
        assert_eq!(restore.run(&mut Vec::new()).await.unwrap_or(false), is_restored, "{times}");
        let first =
            |dir: &tempfile::TempDir| std::fs::read(dir.path().join(JOURNALS).join("j").join(entries::first_key()));
        let [old, new] = [&live, &empty].map(|dir| first(dir).unwrap_or_default());
        assert_eq!(entries::id(&old) == entries::id(&new), is_restored);
        assert_ne!(entries::origin(&old), entries::origin(&new));
    }
}

#[tokio::test]
async fn restore_names_the_state_before_a_loss_that_later_backups_have_seen() {
    let [live, saved] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let bucket = journal(&live, &[(1, r#""journal":{}"#)], &[], "a").await;
    write_cut(&bucket).await;
    assert!(run::<Backup>(&live, &saved).await.0);
    let id = Inventory::read(&bucket).await.unwrap().entries().next().unwrap().id;
    std::fs::remove_dir_all(live.path().join(id.to_string())).unwrap();
    for _ in 0..2 {
        let (is_done, said) = run::<Backup>(&live, &saved).await;
        assert!(!is_done && said.contains("restore --state="), "{said}");
    }
    let (is_done, said) = run::<Restore>(&live, &saved).await;
    assert!(!is_done && said.contains("restore --state="), "{said}");
    write_cut(&bucket).await;
    assert!(run::<Backup>(&live, &saved).await.0 && run::<Restore>(&live, &saved).await.0);
}

#[tokio::test]
async fn restore_keeps_expired_blocks_and_flushed_logs_that_are_newer_than_the_backup() {
    use farview_block::{DeletionMark, MarkReason};
    for has_expired in [false, true] {
        let [live, saved, other] = [(); 3].map(|()| tempfile::tempdir().unwrap());
        let bucket = journal(&live, &[(1, r#""journal":{}"#)], &[], "a").await;
        assert!(run::<Backup>(&live, &saved).await.0);
        if has_expired {
            write_cut(&bucket).await;
            let id = Inventory::read(&bucket).await.unwrap().entries().next().unwrap().id;
            change::mark(&bucket, DeletionMark::new(id, &MarkReason::Expired, bucket.now() + 1_000)).await.unwrap();
        } else {
            // Another journal has a block for the same window.
            write_cut(&bucket).await;
            saved_log(&live, &other).await;
            journal(&live, &[(3, r#""done":{"cut":2,"samples":2}"#)], &[], "a").await;
        }
        assert!(run::<Restore>(&live, &saved).await.0);
        let blocks = Inventory::read(&bucket).await.unwrap();
        assert_eq!(
            Vec::from_iter(blocks.entries().map(|entry| &entry.state)),
            vec![&BlockState::Current; if has_expired { 1 } else { 2 }]
        );
    }
}

async fn restore_first_state(bucket: &tempfile::TempDir, backup: &tempfile::TempDir) -> bool {
    let first = States::list(&journal(backup, &[], &[], "").await).await.unwrap().times[0];
    let flags = flags(bucket, backup).into_iter().chain([format!("--state={}", rfc3339(first))]);
    farview_config::parse::<Restore>(flags).unwrap().run(&mut Vec::new()).await.unwrap()
}

#[tokio::test]
async fn an_earlier_state_has_the_samples_that_were_only_in_its_journal() {
    let [live, saved, empty] = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let (bucket, _) = saved_log(&live, &saved).await;
    let source = write_cut(&bucket).await;
    journal(&live, &[(3, &format!(r#""done":{{"cut":2,"samples":2,"sources":["{source}"]}}"#))], &[], "a").await;
    assert!(run::<Backup>(&live, &saved).await.0);
    // A block that arrives after the next state does not belong to the first one.
    write_block(&live, |_| ()).await;
    assert!(run::<Backup>(&live, &saved).await.0);

    assert!(restore_first_state(&empty, &saved).await);
    let restored = Inventory::read(&journal(&empty, &[], &[], "").await).await.unwrap();
    let sources = restored.described().flat_map(|(_, block)| farview_block::lineage::sources(&block.meta));
    assert_eq!(Vec::from_iter(sources), [&source]);
}

#[tokio::test]
async fn a_backup_saves_a_flushed_log_whose_block_is_lost_although_it_has_never_seen_that_log() {
    for has_run_before in [false, true] {
        let [live, saved, other] = [(); 3].map(|()| tempfile::tempdir().unwrap());
        journal(&live, &[(1, r#""journal":{}"#)], &[], "a").await;
        assert!(!has_run_before || run::<Backup>(&live, &saved).await.0);
        saved_log(&live, &other).await;
        journal(&live, &[(3, r#""done":{"cut":2,"samples":2}"#)], &[], "a").await;
        let (is_done, said) = run::<Backup>(&live, &saved).await;
        assert!(!is_done && said.contains("restore --id="), "{said}");
    }
}

#[tokio::test]
async fn a_backup_during_a_restore_does_not_hide_the_blocks_that_are_still_lost() {
    let [live, saved] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let first = write_block(&live, |_| ()).await;
    let second = write_block(&live, |meta| meta.compaction.sources = vec![meta.ulid].into()).await;
    assert!(run::<Backup>(&live, &saved).await.0);
    std::fs::remove_dir_all(second).unwrap();
    let restored = std::fs::File::open(first.join("meta.json")).unwrap();
    restored.set_modified(std::time::SystemTime::now() + std::time::Duration::from_secs(1)).unwrap();

    run::<Backup>(&live, &saved).await;
    let (is_done, said) = run::<Restore>(&live, &saved).await;
    assert!(!is_done && said.contains("restore --state="), "{said}");
}

#[tokio::test]
async fn verify_names_a_block_that_the_backup_has_lost() {
    let [live, saved] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let bucket = journal(&live, &[(1, r#""journal":{}"#)], &[], "a").await;
    write_cut(&bucket).await;
    assert!(run::<Backup>(&live, &saved).await.0);
    let id = Inventory::read(&bucket).await.unwrap().entries().next().unwrap().id.to_string();
    std::fs::remove_dir_all(saved.path().join(&id)).unwrap();
    let (is_intact, said) = run::<Verify>(&saved, &live).await;
    assert!(!is_intact && said.contains(&id), "{said}");
    assert!(run::<Backup>(&live, &saved).await.0 && run::<Verify>(&saved, &live).await.0);
}

#[tokio::test]
async fn a_bucket_is_not_its_own_backup() {
    let live = tempfile::tempdir().unwrap();
    write_cut(&journal(&live, &[(1, r#""journal":{}"#)], &[], "a").await).await;
    let error = farview_config::parse::<Backup>(flags(&live, &live)).unwrap().run(&mut Vec::new()).await.unwrap_err();
    assert!(error.to_string().contains("names the bucket itself"), "{error}");
}

#[tokio::test]
async fn the_samples_of_a_state_survive_a_wrong_retention_that_hits_their_first_block() {
    use farview_block::{DeletionMark, MarkReason};
    let [live, saved] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (bucket, keys) = saved_log(&live, &saved).await;
    let source = write_cut(&bucket).await;
    let done = format!(r#""done":{{"cut":2,"samples":2,"sources":["{source}"]}}"#);
    journal(&live, &[(3, &done), (4, r#""deleted":{"cut":2}"#)], &[], "a").await;
    for key in &keys {
        bucket.delete(key).await.unwrap();
    }
    let id = Inventory::read(&bucket).await.unwrap().entries().next().unwrap().id;
    change::mark(&bucket, DeletionMark::new(id, &MarkReason::Expired, bucket.now())).await.unwrap();
    assert!(run::<Backup>(&live, &saved).await.0);
    std::fs::remove_dir_all(live.path().join(id.to_string())).unwrap();
    let deleting = flags(&live, &saved).into_iter().chain(["--delete".to_owned()]);
    assert!(farview_config::parse::<Backup>(deleting).unwrap().run(&mut Vec::new()).await.unwrap());

    assert!(run::<Restore>(&live, &saved).await.0);
    assert_eq!(Inventory::read(&bucket).await.unwrap().entries().count(), 0);
    assert!(restore_first_state(&live, &saved).await);
    assert_eq!(Inventory::read(&bucket).await.unwrap().get(id).unwrap().state, BlockState::Current);
}

/// Writes a block with [`two_samples`], and returns its folder. `change` edits its `meta.json`.
async fn write_block(live: &tempfile::TempDir, change: impl Fn(&mut farview_block::BlockMeta)) -> std::path::PathBuf {
    let scratch = tempfile::tempdir().unwrap();
    let first_entry = [(1, r#""journal":{}"#)];
    journal(live, &first_entry, &[], "a").await;
    let bucket = journal(&scratch, &first_entry, &[], "a").await;
    write_cut(&bucket).await;
    let mut meta =
        farview_block::BlockMeta::clone(&Inventory::read(&bucket).await.unwrap().described().next().unwrap().1.meta);
    let folder = live.path().join(meta.ulid.to_string());
    std::fs::rename(scratch.path().join(meta.ulid.to_string()), &folder).unwrap();
    change(&mut meta);
    std::fs::write(folder.join("meta.json"), meta.to_json()).unwrap();
    folder
}

/// Writes a block for each of the first three days of 1970, and returns their folders. A backup has copied them.
async fn saved_days(live: &tempfile::TempDir, saved: &tempfile::TempDir) -> Vec<std::path::PathBuf> {
    let mut folders = Vec::new();
    for day in 0..3 {
        let on_day = |meta: &mut farview_block::BlockMeta| {
            meta.min_time = day * 86_400_000;
            meta.max_time = meta.min_time + 1;
            meta.compaction.sources = vec![meta.ulid].into();
        };
        folders.push(write_block(live, on_day).await);
    }
    assert!(run::<Backup>(live, saved).await.0);
    folders
}

#[tokio::test]
async fn a_backup_fails_if_a_block_vanishes_that_no_retention_explains() {
    for (removed, retention, has_expired) in [
        (0, Some("1y"), true),
        (1, Some("1y"), false),
        (0, Some("200y"), false),
        (0, Some("0s"), false),
        (0, None, false),
    ] {
        let [live, saved] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let folders = saved_days(&live, &saved).await;
        if let Some(retention) = retention {
            let report = serde_json::json!({"flags": {"retention.resolution-raw": retention}});
            let key = format!("{}/a.json", farview_facts::bucket::COMPACTORS);
            journal(&live, &[], &[], "").await.put(&key, report.to_string().into()).await.unwrap();
        }
        std::fs::remove_dir_all(&folders[removed]).unwrap();
        assert_eq!(run::<Backup>(&live, &saved).await.0, has_expired, "{removed} {retention:?}");
        assert!(restore_first_state(&live, &saved).await && folders[removed].exists());
        assert!(run::<Backup>(&live, &saved).await.0);
    }
}

#[tokio::test]
async fn a_second_loss_is_reported_after_the_first_one_is_restored() {
    let [live, saved] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let folders = saved_days(&live, &saved).await;
    std::fs::remove_dir_all(&folders[1]).unwrap();
    let newer = write_block(&live, |meta| meta.compaction.sources = vec![meta.ulid].into()).await;
    assert!(!run::<Backup>(&live, &saved).await.0);
    std::fs::remove_dir_all(newer).unwrap();
    assert_eq!(run::<Backup>(&live, &saved).await.1.matches("restore --state=").count(), 2);
    let deleting = flags(&live, &saved).into_iter().chain(["--delete", "--keep=0s"].map(str::to_owned));
    assert!(!farview_config::parse::<Backup>(deleting).unwrap().run(&mut Vec::new()).await.unwrap());
    assert!(restore_first_state(&live, &saved).await);
    let (is_done, said) = run::<Backup>(&live, &saved).await;
    assert!(!is_done && said.matches("restore --state=").count() == 1, "{said}");
}

#[tokio::test]
async fn the_loss_in_a_state_of_an_earlier_version_is_read() {
    let saved = tempfile::tempdir().unwrap();
    let backup = journal(&saved, &[], &[], "").await;
    let state = r#"{"version":1,"time":9,"blocks":[],"deletions":[],"lost_state":5}"#;
    backup.put("farview/backups/9.json", state.into()).await.unwrap();
    assert_eq!(States::list(&backup).await.unwrap().newest().await.unwrap().lost_blocks, [(5, BTreeSet::new())].into());
}

#[tokio::test]
async fn the_blocks_of_different_states_are_no_duplicates() {
    let [live, saved] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let first = write_block(&live, |_| ()).await;
    assert!(run::<Backup>(&live, &saved).await.0);
    write_block(&live, |_| ()).await;
    assert!(!run::<Verify>(&live, &saved).await.0);
    std::fs::remove_dir_all(first).unwrap();
    assert!(run::<Backup>(&live, &saved).await.0);
    let (is_intact, said) = run::<Verify>(&saved, &live).await;
    assert!(is_intact && said.contains("2 blocks checked"), "{said}");
}

#[tokio::test]
async fn another_compactor_may_have_deleted_the_oldest_block_after_its_delay() {
    let [live, saved] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    std::fs::remove_dir_all(&saved_days(&live, &saved).await[0]).unwrap();
    let flags = flags(&live, &saved).into_iter().chain(["--delete-delay=0s".to_owned()]);
    assert!(farview_config::parse::<Backup>(flags).unwrap().run(&mut Vec::new()).await.unwrap());
}
