//! Warns the query service of Thanos while receivers of both kinds divide the samples of a series.
//!
//! A receiver of Thanos forwards each series to its owners in the hashring, and one of Farview stores what it gets. If senders reach both, each
//! kind has a share of the samples. Farview's query service combines the shares. That of Thanos takes them for replicas.
//!
//! For example, the stale marker of a series reaches Farview between two samples in Thanos. The query service of Thanos skips it.
//!
//! The invariant: such a client gets a warning for all times that a member has accepted from senders beside a receiver of Thanos. The members
//! keep these times in an object of the bucket.

use crate::intake::Intake;
use farview_model::TimeRange;
use farview_model::time::rfc3339_seconds;
use farview_objstore::{Bucket, BucketError};
use farview_shards::Members;
use farview_storeapi::{EndpointInfo, Notice, Role, SelectRequest};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The name of the object in the folder of the journal.
const OBJECT: &str = "divided-times.json";
/// The times are extended to whole minutes, so that the object seldom changes. In ms.
const MINUTE: i64 = 60_000;
/// Time after which the stored times are no longer read, in ms. Stores have their samples long before.
const KEPT_FOR: i64 = 24 * 60 * MINUTE;
/// The warning until the object has been read.
const UNREAD: &str = "a receiver has not read from the bucket yet whether receivers of Thanos have a share of its samples; repeat the query";

pub(crate) struct ThanosPeers {
    members: Arc<Members>,
    /// The times of the samples that senders have written here while a receiver of Thanos had their tenant.
    divided: Mutex<TimeRange>,
    /// Their value when the object was last known to have all of them.
    stored: Mutex<TimeRange>,
    /// Whether the object has been read.
    is_read: AtomicBool,
}

impl ThanosPeers {
    pub(crate) fn new(members: Arc<Members>) -> Self {
        let empty = || Mutex::new(TimeRange::EMPTY);
        Self { members, divided: empty(), stored: empty(), is_read: AtomicBool::new(false) }
    }

    /// Records a request that no receiver of Thanos has forwarded. The label `tenant_label` has the tenants.
    pub(crate) fn note(&self, intake: &Intake, tenant_label: &str) {
        let is_of_thanos = |info: &Arc<EndpointInfo>| info.version.is_empty() && info.role() == Role::Receive;
        for peer in self.members.announcements().into_iter().filter(is_of_thanos) {
            let has_tenant = |tenant: &str| peer.label_sets.iter().any(|set| set.get(tenant_label) == Some(tenant));
            let mut divided = self.divided.lock();
            let times = intake.times().filter(|(tenant, _)| has_tenant(tenant)).map(|(_, times)| times);
            let minutes = |times: TimeRange| {
                let start_of = |time: i64| time.div_euclid(MINUTE).saturating_mul(MINUTE);
                TimeRange::new(start_of(times.mint), start_of(times.maxt).saturating_add(MINUTE))
            };
            *divided = times.filter(|times| !times.is_empty()).map(minutes).fold(*divided, TimeRange::union);
        }
    }

    pub(crate) fn is_stored(&self) -> bool {
        *self.divided.lock() == *self.stored.lock()
    }

    /// Joins the times with those in the folder of the journal, unless these are too old at the time `now`, in ms.
    pub(crate) async fn sync(&self, folder: &Bucket, now: i64) -> Result<(), BucketError> {
        let mut all = TimeRange::EMPTY;
        let merge = |stored: Option<(i64, i64)>| {
            let stored = stored.map_or(TimeRange::EMPTY, |(first, last)| TimeRange::new(first, last));
            let mut divided = self.divided.lock();
            all = if stored.maxt >= now - KEPT_FOR { divided.union(stored) } else { *divided };
            *divided = all;
            self.is_read.store(true, Ordering::Release);
            (!all.is_empty() && all != stored).then_some(Some((all.mint, all.maxt)))
        };
        if farview_journal::merge_object(folder, OBJECT, merge).await? {
            *self.stored.lock() = all;
        }
        Ok(())
    }

    /// Returns the warning for a request. Stores combine the shares before the time `held_from`, in ms.
    pub(crate) fn notice(&self, request: &SelectRequest, held_from: impl Fn() -> i64) -> Option<Notice> {
        if request.takes_infos || request.skip_chunks {
            return None;
        }
        if !self.is_read.load(Ordering::Acquire) {
            return Some(Notice::warning(UNREAD));
        }
        let divided = *self.divided.lock();
        (divided.overlaps(request.range) && divided.maxt >= held_from()).then(|| {
            Notice::warning(format!(
                "receivers of Thanos and of Farview have divided the samples from {} to {}, and the query service of Thanos skips some of \
                 these; replace it with that of Farview",
                rfc3339_seconds(divided.mint),
                rfc3339_seconds(divided.maxt)
            ))
        })
    }
}
