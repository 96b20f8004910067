//! Tests a sidecar that is killed during uploads.

use farview_integration::process::Farview;
use farview_testkit::ports::free;
use farview_testkit::prometheus::Prometheus;
use farview_testkit::s3::{Fault, S3Server};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Number of times that the sidecar is killed: ten times at each step.
const KILLS: usize = 30;
/// Number of blocks of two hours, more than can be uploaded in the meantime.
const BLOCKS: usize = 24;

fn openmetrics() -> String {
    let mut text = "# TYPE mesh_requests counter\n".to_owned();
    for pod in 0..5 {
        for t in 0..BLOCKS * 24 {
            text += &format!("mesh_requests_total{{pod=\"{pod}\"}} {} {}\n", t * (pod + 1), 1_700_006_400 + t * 300);
        }
    }
    text
}

/// Returns the files of each block in a folder, by the name of the block. Blocks are folders with an index or a meta.json.
fn blocks(root: &Path) -> BTreeMap<String, BTreeMap<PathBuf, Vec<u8>>> {
    let mut blocks = BTreeMap::new();
    for entry in std::fs::read_dir(root).unwrap() {
        let folder = entry.unwrap().path();
        let mut files = BTreeMap::new();
        for file in ["meta.json", "index", "chunks/000001"] {
            if let Ok(bytes) = std::fs::read(folder.join(file)) {
                files.insert(PathBuf::from(file), bytes);
            }
        }
        if !files.is_empty() {
            blocks.insert(folder.file_name().unwrap().to_str().unwrap().to_owned(), files);
        }
    }
    blocks
}

/// Checks that all visible blocks in the bucket are complete. Returns their number.
fn check_uploaded_blocks(bucket: &Path, local: &Path) -> usize {
    let there = blocks(bucket);
    let here = blocks(local);
    // Uploads write meta.json last, so a block becomes visible only when it is complete.
    let visible = there.iter().filter(|(_, files)| files.contains_key(Path::new("meta.json")));
    visible
        .map(|(name, files)| {
            for file in ["index", "chunks/000001"] {
                assert!(
                    files.get(Path::new(file)) == here[name].get(Path::new(file)),
                    "{file} of {name} is incomplete"
                );
            }
            let meta: serde_json::Value = serde_json::from_slice(&files[Path::new("meta.json")]).unwrap();
            assert_eq!((&meta["ulid"], &meta["thanos"]["labels"]["cluster"]), (&name.as_str().into(), &"east".into()));
        })
        .count()
}

async fn until(what: &str, mut holds: impl FnMut() -> bool, log: impl Fn() -> String) {
    farview_testkit::poll(what, async || if holds() { Ok(()) } else { Err(log()) }).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn sidecar_killed_during_an_upload_loses_no_block_and_leaves_no_partial_one() {
    let dir = tempfile::tempdir().unwrap();
    let bucket = dir.path().join("s3/blocks");
    std::fs::create_dir_all(&bucket).unwrap();
    let server = S3Server::start(&dir.path().join("s3")).await.unwrap();
    let prometheus = Prometheus::builder()
        .openmetrics(&openmetrics())
        .external_label("cluster", "east")
        .arg("--storage.tsdb.min-block-duration=2h")
        .arg("--storage.tsdb.max-block-duration=2h")
        .start()
        .await
        .unwrap();
    let data = prometheus.dir().join("data");
    let all = blocks(&data).len();
    assert!(all >= BLOCKS, "{all}");
    let arguments = [
        format!("--prometheus.url={}", prometheus.url()),
        format!("--tsdb.path={}", data.display()),
        format!("--objstore.config={}", server.yaml("blocks")),
    ];
    let binary = farview_integration::binary().unwrap();
    let start = |name: String| {
        let addresses = (free().unwrap(), free().unwrap());
        Farview::start(&binary, dir.path(), &name, "sidecar", addresses, &arguments).unwrap()
    };
    // Uploading a block takes three writes. At one of them the server either hangs, or writes the object without responding.
    for life in 0..KILLS {
        let step = life % 3;
        let reached = Arc::new(AtomicUsize::new(0));
        let fault = if life % 2 == 0 { Fault::Hang } else { Fault::Mute };
        let writes = Arc::clone(&reached);
        server.inject(move |method, _| {
            (method == "PUT" && writes.fetch_add(1, Ordering::SeqCst) >= step).then_some(fault.clone())
        });
        let mut sidecar = start(format!("life-{life}"));
        until("the step is reached", || reached.load(Ordering::SeqCst) > step, || sidecar.log()).await;
        sidecar.kill().await.unwrap();
        check_uploaded_blocks(&bucket, &data);
    }
    assert!(check_uploaded_blocks(&bucket, &data) < all, "all blocks were uploaded before the last kill");
    server.heal();
    let sidecar = start("last".to_owned());
    until("all blocks are uploaded", || check_uploaded_blocks(&bucket, &data) == all, || sidecar.log()).await;
    assert_eq!(blocks(&bucket).len(), all, "there must be no other blocks");
    let staged = || std::fs::read_dir(data.join("thanos/upload")).map_or(0, Iterator::count);
    until("the staging folders of killed uploads are removed", || staged() == 0, || sidecar.log()).await;
}
