//! Tests all services together in the reference installation.

use farview_integration::installation::{Installation, check};
use farview_testkit::ports;

#[tokio::test(flavor = "multi_thread")]
async fn answers_and_alerts_are_right_while_processes_fail() {
    let binary = farview_integration::binary().unwrap();
    let dir = tempfile::tempdir().unwrap();
    let mut installation = Installation::start(&binary, dir.path(), 26, ports::free().unwrap()).await.unwrap();
    installation.alertmanager.as_ref().unwrap();
    check::run(&mut installation).await.unwrap();
}
