//! Injects one fault after another into running clusters that are queried continuously. No response may be silently incomplete.

use farview_integration::oracle::{self, Oracle, Verdict};
use farview_integration::process::QUERY_PAUSE;
use farview_integration::world::{Plan, World};
use farview_testkit::dns::Fault;
use farview_testkit::poll;
use farview_testkit::prometheus::ScrapeTarget;

/// A fault of the system.
#[derive(Debug, Clone, Copy)]
enum Incident {
    /// A fault for the names of each cluster. Two are tested at once, because lookups are seconds apart.
    Dns([Fault; 2]),
    OneOfAPairKilled,
    PrometheusKilled,
    PrometheusFrozen,
    SidecarKilled,
    SidecarFrozen,
    QueryKilled,
    QueryFrozen,
    QueryUpdated,
}

/// Faults of DNS alternate with others, because consecutive ones would lengthen the delay between lookups.
const INCIDENTS: [Incident; 12] = [
    Incident::Dns([Fault::Servfail, Fault::Nxdomain]),
    Incident::OneOfAPairKilled,
    Incident::PrometheusKilled,
    Incident::Dns([Fault::Nodata, Fault::Drop]),
    Incident::PrometheusFrozen,
    Incident::SidecarKilled,
    Incident::Dns([Fault::TruncateWithoutTcp, Fault::Garbage]),
    Incident::SidecarFrozen,
    Incident::QueryKilled,
    Incident::Dns([Fault::Nxdomain, Fault::Spoofed]),
    Incident::QueryFrozen,
    Incident::QueryUpdated,
];

/// Minimum number of answers that are checked during each incident.
const ANSWERS: usize = 30;

const NAMES: [&str; 4] = ["sidecars.east.test.", "sidecars.west.test.", "query.east.test.", "query.west.test."];

impl Incident {
    async fn begin(self, world: &mut World) {
        let [east, west] = &mut world.clusters[..] else { panic!("two clusters") };
        match self {
            Self::Dns(faults) => {
                NAMES.iter().zip(faults.repeat(2)).for_each(|(name, fault)| world.dns.fault(name, fault))
            }
            Self::OneOfAPairKilled => east.prometheus[0].kill().await.unwrap(),
            Self::PrometheusKilled => west.prometheus[0].kill().await.unwrap(),
            Self::PrometheusFrozen => west.prometheus[0].freeze().await.unwrap(),
            Self::SidecarKilled => west.sidecars[0].kill().await.unwrap(),
            Self::SidecarFrozen => west.sidecars[0].signal("STOP").await.unwrap(),
            Self::QueryKilled => west.query.kill().await.unwrap(),
            Self::QueryFrozen => west.query.signal("STOP").await.unwrap(),
            Self::QueryUpdated => west.query.signal("TERM").await.unwrap(),
        }
    }

    /// Returns whether the services have met the fault. One of DNS needs a lookup of each name.
    fn has_taken_effect(self, world: &World) -> bool {
        let asked = world.dns.asked();
        !matches!(self, Self::Dns(_)) || NAMES.iter().all(|name| asked.iter().any(|asked| asked.name == *name))
    }

    async fn end(self, world: &mut World) {
        let [east, west] = &mut world.clusters[..] else { panic!("two clusters") };
        match self {
            Self::Dns(_) => NAMES.iter().for_each(|name| world.dns.heal(name)),
            Self::OneOfAPairKilled => east.prometheus[0].restart().await.unwrap(),
            Self::PrometheusKilled => west.prometheus[0].restart().await.unwrap(),
            Self::PrometheusFrozen => west.prometheus[0].thaw().await.unwrap(),
            Self::SidecarKilled => west.sidecars[0].restart().unwrap(),
            Self::SidecarFrozen => west.sidecars[0].signal("CONT").await.unwrap(),
            Self::QueryKilled => west.query.restart().unwrap(),
            Self::QueryFrozen => west.query.signal("CONT").await.unwrap(),
            Self::QueryUpdated => {
                west.query.ended().await.unwrap();
                west.query.restart().unwrap();
            }
        }
    }
}

/// Sends a query and panics if the response is silently incomplete or wrong.
async fn ask(world: &World, oracle: &mut Oracle, during: &str) -> Verdict {
    let answer = world.global.query(oracle::QUERY, &[]).await.unwrap();
    let verdict = oracle.judge(&answer);
    assert!(matches!(verdict, Verdict::Complete | Verdict::Reported), "{during}: {verdict:?}: {answer:?}");
    verdict
}

#[tokio::test(flavor = "multi_thread")]
async fn no_fault_leads_to_a_silently_incomplete_response() {
    let dir = tempfile::tempdir().unwrap();
    let target = ScrapeTarget::start(5).await.unwrap();
    let plan = Plan {
        targets: vec![target.addr()],
        query_args: vec!["--query.first-frame-timeout=1s".to_owned(), "--store.sd-dns-interval=1s".to_owned()],
        ..Plan::east_and_west()
    };
    let mut world = World::start(&farview_integration::binary().unwrap(), dir.path(), plan).await.unwrap();
    let whole = |answer: &farview_integration::process::Answer| {
        answer.is_complete() && answer.json["data"]["result"].as_array().is_some_and(|all| all.len() == 10)
    };
    world.global.until(oracle::QUERY, &[], "both clusters", whole).await.unwrap();

    let mut oracle = Oracle::new(&["east", "west"], 5);
    for incident in INCIDENTS {
        let name = format!("{incident:?}");
        incident.begin(&mut world).await;
        world.dns.forget_asked();
        let mut answers = 0;
        let began = std::time::Instant::now();
        while answers < ANSWERS || !incident.has_taken_effect(&world) {
            ask(&world, &mut oracle, &name).await;
            answers += 1;
            tokio::time::sleep(QUERY_PAUSE).await;
        }
        incident.end(&mut world).await;
        let is_complete = async || match ask(&world, &mut oracle, &name).await {
            Verdict::Complete => Ok(()),
            _ => Err(world.global.log()),
        };
        poll(&format!("a response is complete after {name}"), is_complete).await.unwrap();
        println!("{name}: {answers} answers, complete again {:.1?} after its start", began.elapsed());
    }
    println!("{oracle}");
}
