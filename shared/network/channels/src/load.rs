//! Measures the load of endpoints and selects one of several replicas.

use std::convert::Infallible;
use std::future::{Ready, ready};

use futures::FutureExt;
use parking_lot::Mutex;
use rand::SeedableRng as _;
use rand::rngs::SmallRng;
use rand::seq::SliceRandom;
use std::time::Duration;
use tower::load::completion::TrackCompletion;
use tower::load::peak_ewma::{Cost, Handle};
use tower::load::{Load as _, PeakEwma};
use tower::util::ServiceFn;
use tower::{Service, service_fn};

/// Assumed latency of an endpoint that has not been called yet.
const INITIAL_LATENCY: Duration = Duration::from_millis(100);
/// Decay time of the measured latency, the same as in linkerd.
const DECAY: Duration = Duration::from_secs(10);

type Begin = ServiceFn<fn(()) -> Ready<Result<(), Infallible>>>;

/// The load of one endpoint: the latency of its calls, weighted towards the peak, multiplied by the number of calls in
/// progress ([`tower::load::PeakEwma`]).
pub struct Load(Mutex<PeakEwma<Begin, UntilDropped>>);

/// Marks a call as in progress until it is dropped. Keep it until the end of the stream: a Series call returns its
/// headers immediately, but the response takes much longer.
#[derive(Debug)]
pub struct Busy(#[expect(dead_code, reason = "only dropping it has an effect")] Option<Handle>);

#[derive(Debug, Clone, Copy)]
struct UntilDropped;

impl TrackCompletion<Handle, ()> for UntilDropped {
    type Output = Handle;

    fn track_completion(&self, handle: Handle, (): ()) -> Handle {
        handle
    }
}

impl Default for Load {
    fn default() -> Self {
        let begin: Begin = service_fn(|()| ready(Ok(())));
        Self(Mutex::new(PeakEwma::new(begin, INITIAL_LATENCY, DECAY.as_nanos() as f64, UntilDropped)))
    }
}

impl std::fmt::Debug for Load {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Load").field(&self.cost()).finish()
    }
}

impl Load {
    /// Records the start of a call.
    pub fn enter(&self) -> Busy {
        let begun = self.0.lock().call(()).now_or_never();
        Busy(begun.and_then(Result::ok))
    }

    fn cost(&self) -> Cost {
        self.0.lock().load()
    }
}

/// Sorts replicas by preference: the less loaded of two random replicas comes first ("the power of two choices"). This
/// avoids slow replicas, but concurrent callers do not all select the same one.
pub fn less_busy_first<T>(replicas: &mut [T], load: impl Fn(&T) -> &Load) {
    replicas.shuffle(&mut SmallRng::seed_from_u64(farview_host::seed()));
    if let [one, two, ..] = replicas
        && load(two).cost() < load(one).cost()
    {
        std::mem::swap(one, two);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Calls one of three replicas repeatedly. The last replica is slower by the factor `slow`. Returns the number of calls per replica.
    async fn asked(slow: u32) -> [usize; 3] {
        let mut replicas: Vec<(usize, Load)> = (0..3).map(|n| (n, Load::default())).collect();
        let mut asked = [0; 3];
        for _ in 0..600 {
            less_busy_first(&mut replicas, |(_, load)| load);
            let (n, load) = &replicas[0];
            asked[*n] += 1;
            let busy = load.enter();
            tokio::time::sleep(Duration::from_millis(20) * if *n == 2 { slow } else { 1 }).await;
            drop(busy);
        }
        asked
    }

    #[tokio::test(start_paused = true)]
    async fn load_is_balanced_and_slow_replicas_get_fewer_calls() {
        let equal = asked(1).await;
        assert!(equal.iter().all(|n| (100..300).contains(n)), "{equal:?}");
        let [one, two, slow] = asked(50).await;
        assert!(slow * 5 < one.min(two), "{one} {two} {slow}");
    }

    #[tokio::test(start_paused = true)]
    async fn busy_replicas_are_avoided() {
        let mut replicas = [(0, Load::default()), (1, Load::default())];
        let _busy: Vec<Busy> = (0..3).map(|_| replicas[0].1.enter()).collect();
        for _ in 0..20 {
            less_busy_first(&mut replicas, |(_, load)| load);
            assert_eq!(replicas[0].0, 1);
        }
    }
}
