//! Tests of `dnsd` as a separate process.

use std::io::{BufRead as _, BufReader};
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use farview_discovery::{Answer, HickoryConfig, HickoryLookup, Lookup as _, Unavailable};

struct Dnsd(Child);

impl Drop for Dnsd {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn start(records: &Path) -> (Dnsd, SocketAddr) {
    let mut child = Command::new(std::env::var("CARGO_BIN_EXE_dnsd").unwrap())
        .args(["--listen", "127.0.0.1:0", "--records"])
        .arg(records)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut line = String::new();
    BufReader::new(child.stdout.take().unwrap()).read_line(&mut line).unwrap();
    (Dnsd(child), line.trim().parse().unwrap())
}

#[tokio::test]
async fn changes_of_the_file_are_applied_unless_invalid() {
    let folder = tempfile::tempdir().unwrap();
    let records = folder.path().join("records.json");
    std::fs::write(&records, r#"{"ttl": 7, "records": {"stores.test": {"a": ["127.0.0.1"]}}}"#).unwrap();
    let (mut dnsd, addr) = start(&records);
    let lookup = HickoryLookup::new(HickoryConfig { name_servers: vec![addr], ..HickoryConfig::default() }).unwrap();
    let until = async |wanted: &str, condition: fn(&Answer<Vec<std::net::IpAddr>>) -> bool| {
        let met = async {
            while !condition(&lookup.addresses("stores.test.").await) {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        assert!(tokio::time::timeout(Duration::from_secs(20), met).await.is_ok(), "{wanted}");
    };
    until(
        "one record",
        |a| matches!(a, Answer::Found { records, ttl, .. } if records.len() == 1 && ttl.as_secs() == 7),
    )
    .await;
    std::fs::write(&records, r#"{"records": {"stores.test": {"a": ["127.0.0.1", "127.0.0.2"]}}}"#).unwrap();
    until("two records", |a| matches!(a, Answer::Found { records, .. } if records.len() == 2)).await;
    std::fs::write(&records, r#"{"records": {"stores.test": {"a": ["127.0.0"#).unwrap();
    let mut errors = BufReader::new(dnsd.0.stderr.take().unwrap()).lines();
    assert!(errors.any(|line| line.unwrap().contains("keeping the previous records")));
    until("still two records", |a| matches!(a, Answer::Found { records, .. } if records.len() == 2)).await;
    std::fs::write(&records, r#"{"records": {"stores.test": {"a": ["127.0.0.1"], "fault": "servfail"}}}"#).unwrap();
    until("SERVFAIL", |a| *a == Answer::Unavailable(Unavailable::ServFail)).await;
    std::fs::write(&records, r#"{"records": {}}"#).unwrap();
    until("gone", |a| *a == Answer::Absent).await;
}
