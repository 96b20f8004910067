//! First queries over ten clusters in a bucket that is 30 ms away. Durations would measure the S3 server, which is not optimised.

use crate::answers::{Points, ROUNDING};
use crate::data::{self, PAST};
use crate::subject::{Request, Subject};
use crate::table::Table;
use crate::{Run, questions, servers, usage};
use farview_testkit::s3::{Fault, S3Server};
use farview_workload::MINUTE;
use std::path::Path;
use std::time::Duration;

const CLUSTERS: usize = 10;
const DELAY: Duration = Duration::from_millis(30);

pub(super) async fn measure(run: &Run, dir: &Path) -> anyhow::Result<Table> {
    let (mesh, length) = run.size.distance;
    let range = data::before(PAST + length, length);
    for cluster in 0..CLUSTERS {
        mesh.write_blocks(&dir.join("bucket"), &[("cluster", &cluster.to_string())], 0, range, length)?;
    }
    let s3 = S3Server::start(dir).await?;
    s3.inject(|_, _| Some(Fault::Delay(DELAY)));
    let requests = [
        ("p99, instant", Request::instant(&questions::p99("5m"), range.maxt)),
        ("traffic", Request::range(&questions::traffic("5m"), range.mint, range.maxt, 4 * MINUTE)),
    ];
    let mut table = Table::new(run.builds.iter().map(crate::builds::Build::column));
    for (label, request) in requests {
        let mut figures = Vec::new();
        let mut reference = None::<Points>;
        for build in &run.builds {
            let data = format!("--data-dir={}", servers::folder(dir, "headers")?.display());
            let store =
                servers::service(build, dir, "store", &[format!("--objstore.config={}", s3.yaml("bucket")), data])
                    .await?;
            let query = servers::query(build, dir, &[&store], &[]).await?;
            let subject = Subject::new(build.column(), [&query, &store]);
            // A store reads its index headers in the background. This query waits for them, and reads nothing else.
            subject.ask(&Request::instant("no_such_metric", range.maxt)).await?;
            usage::idle(&subject.pids).await?;
            let bytes = async || store.metric("thanos_objstore_bucket_operation_fetched_bytes_total", "").await;
            let bytes_before = bytes().await?;
            let requests_before = s3.requests();
            let cpu_before = usage::cpu(&subject.pids)?;
            let points = subject.ask(&request).await?;
            figures.push([
                usage::cpu(&subject.pids)? - cpu_before,
                (s3.requests() - requests_before) as f64,
                (bytes().await? - bytes_before) / 1e6,
            ]);
            reference.as_ref().map(|reference| reference.compare(&points, ROUNDING)).transpose()?;
            reference.get_or_insert(points);
        }
        for (at, unit) in ["CPU time", "requests", "MB"].into_iter().enumerate() {
            table.row(&format!("{label}: {unit}"), figures.iter().map(|all| all[at]));
        }
    }
    table.note = format!("Each cluster has {}", data::describe(mesh, range));
    Ok(table)
}
