//! Warns the query service of Thanos while receivers of both kinds divide the samples of a series.
//!
//! A receiver of Thanos forwards each series to its owners in the hashring, and one of Farview stores what it gets. If senders reach both, each
//! kind has a share of the samples. Farview's query service combines the shares. That of Thanos takes them for replicas.
//!
//! For example, the stale marker of a series reaches Farview between two samples in Thanos. The query service of Thanos skips it.
//!
//! The invariant: such a client gets a warning for all times that this process has accepted from senders beside a receiver of Thanos.

use crate::intake::Intake;
use farview_model::TimeRange;
use farview_model::time::rfc3339_seconds;
use farview_shards::Members;
use farview_storeapi::{EndpointInfo, Notice, Role, SelectRequest};
use parking_lot::Mutex;
use std::sync::Arc;

pub(crate) struct ThanosPeers {
    members: Arc<Members>,
    /// The times of the samples that senders have written here while a receiver of Thanos had their tenant.
    divided: Mutex<TimeRange>,
}

impl ThanosPeers {
    pub(crate) fn new(members: Arc<Members>) -> Self {
        Self { members, divided: Mutex::new(TimeRange::EMPTY) }
    }

    /// Records a request that no receiver of Thanos has forwarded. The label `tenant_label` has the tenants.
    pub(crate) fn note(&self, intake: &Intake, tenant_label: &str) {
        let is_of_thanos = |info: &Arc<EndpointInfo>| info.version.is_empty() && info.role() == Role::Receive;
        for peer in self.members.announcements().into_iter().filter(is_of_thanos) {
            let has_tenant = |tenant: &str| peer.label_sets.iter().any(|set| set.get(tenant_label) == Some(tenant));
            let mut divided = self.divided.lock();
            let times = intake.times().filter(|(tenant, _)| has_tenant(tenant)).map(|(_, times)| times);
            *divided = times.fold(*divided, TimeRange::union);
        }
    }

    /// Returns the warning for a request. Stores combine the shares before the time `held_from`, in ms.
    pub(crate) fn notice(&self, request: &SelectRequest, held_from: impl Fn() -> i64) -> Option<Notice> {
        let divided = *self.divided.lock();
        let is_needed = !request.takes_infos && !request.skip_chunks && divided.overlaps(request.range);
        (is_needed && divided.maxt >= held_from()).then(|| {
            Notice::warning(format!(
                "receivers of Thanos and of Farview have divided the samples from {} to {}, and the query service of Thanos skips some of \
                 these; replace it with that of Farview",
                rfc3339_seconds(divided.mint),
                rfc3339_seconds(divided.maxt)
            ))
        })
    }
}
