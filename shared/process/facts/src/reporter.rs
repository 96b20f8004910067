//! Collects the facts of a service from its parts.

use crate::{Limits, Report, Request, Service};
use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// Maximum time for a report, whatever the request asks for.
const MAX_TIMEOUT: Duration = Duration::from_secs(120);

type Source = Arc<dyn Fn(Arc<Inquiry>) -> BoxFuture<'static, ()> + Send + Sync>;

/// A report that is being made.
#[derive(Debug)]
pub struct Inquiry {
    /// The request for it.
    pub request: Request,
    report: Mutex<Report>,
}

impl Inquiry {
    /// Changes the facts about this service.
    pub fn own<T>(&self, change: impl FnOnce(&mut Service) -> T) -> T {
        change(&mut self.report.lock().services[0])
    }

    /// Adds the facts about services behind this one.
    pub fn extend(&self, services: impl IntoIterator<Item = Service>) {
        self.report.lock().extend(services);
    }
}

/// Makes the reports of a service. Cheap to clone.
#[derive(Clone)]
pub struct Reporter {
    /// The limits that requests have reached.
    pub limits: Limits,
    identity: Arc<Service>,
    /// The reason why reports have no facts.
    withheld: Arc<OnceLock<&'static str>>,
    sources: Arc<Mutex<Vec<(&'static str, Source)>>>,
}

impl std::fmt::Debug for Reporter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Reporter").field("id", &self.identity.id).finish_non_exhaustive()
    }
}

impl Reporter {
    /// Creates a reporter for the facts that never change.
    pub fn new(identity: Service) -> Self {
        Self {
            limits: Limits::default(),
            identity: Arc::new(identity),
            withheld: Arc::default(),
            sources: Arc::default(),
        }
    }

    /// Returns the facts that never change.
    pub fn identity(&self) -> &Service {
        &self.identity
    }

    /// Adds a source that has to wait for its facts. `subject` names them in the report if they are not known in time.
    pub fn add<F>(&self, subject: &'static str, source: impl Fn(Arc<Inquiry>) -> F + Send + Sync + 'static)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.sources.lock().push((subject, Arc::new(move |inquiry| source(inquiry).boxed())));
    }

    /// Adds a source that knows its facts at once.
    pub fn add_known(&self, source: impl Fn(&mut Service) + Send + Sync + 'static) {
        self.add("", move |inquiry| {
            inquiry.own(&source);
            std::future::ready(())
        });
    }

    /// Leaves everything but the name and version of the service out of all reports.
    pub fn withhold(&self, reason: &'static str) {
        let _ = self.withheld.set(reason);
    }

    /// Asks all sources at the same time.
    pub async fn report(&self, request: Request) -> Report {
        if let Some(reason) = self.withheld.get() {
            let Service { id, process, version, .. } = Service::clone(&self.identity);
            let unknown = vec![format!("{} {}: {reason}", self.identity.component, self.identity.host)];
            let services = vec![Service { id, process, version, unknown, ..Service::default() }];
            return Report { received: crate::now(), sent: crate::now(), services };
        }
        self.full_report(request).await
    }

    /// Like [`Self::report`], for a caller who may see the facts that are withheld from others.
    pub async fn full_report(&self, request: Request) -> Report {
        let received = crate::now();
        let limit = Duration::from_millis(request.timeout).min(MAX_TIMEOUT);
        let own = Service { limits: self.limits.recent(received), ..Service::clone(&self.identity) };
        let inquiry =
            Arc::new(Inquiry { request, report: Mutex::new(Report { services: vec![own], ..Report::default() }) });
        let sources = self.sources.lock().clone();
        let ask = async |(subject, source): (&'static str, Source)| {
            if tokio::time::timeout(limit, source(Arc::clone(&inquiry))).await.is_err() {
                inquiry.own(|own| own.unknown.push(format!("{subject}: no result within {limit:?}")));
            }
        };
        join_all(sources.into_iter().map(ask)).await;
        Report { received, sent: crate::now(), services: inquiry.report.lock().services.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_source_that_hangs_is_named_and_the_other_facts_are_reported() {
        let reporter = Reporter::new(Service::default());
        reporter.add("the bucket", |_| std::future::pending());
        reporter.add_known(|own| own.notes.push("known".to_owned()));
        let own = reporter.report(Request { timeout: 1, ..Request::default() }).await.services.remove(0);
        assert_eq!(
            (own.notes, own.unknown),
            (vec!["known".to_owned()], vec!["the bucket: no result within 1ms".to_owned()])
        );
    }
}
