//! The traffic of the mesh as a function of time.

use crate::{DAY, HOUR};
use std::f64::consts::TAU;

/// The workload whose requests fail for some hours in every four weeks.
pub const FAILING_WORKLOAD: usize = 1;

/// Time between two incidents, start of the first one, and their duration, in ms.
const INCIDENT_EVERY: i64 = 28 * DAY;
const INCIDENT_FROM: i64 = 12 * DAY + 9 * HOUR;
const INCIDENT_FOR: i64 = 8 * HOUR;
/// Failed requests at the worst time of an incident, relative to the mean number of requests.
const INCIDENT_PEAK: f64 = 0.25;

/// Period in ms and amplitude of each wave of the traffic. The second period is no multiple of a week, so that all weeks differ.
const WAVES: [(i64, f64); 2] = [(DAY, 0.45), (17 * DAY, 0.1)];
/// A lower bound of [`level`].
pub(crate) const MIN_LEVEL: f64 = 0.4;

fn angle(t: i64, period: i64) -> f64 {
    TAU * (t.rem_euclid(period) as f64 / period as f64 - 0.6)
}

/// Returns the traffic at a time in ms, relative to the mean.
pub(crate) fn level(t: i64) -> f64 {
    1.0 + WAVES.iter().map(|(period, amplitude)| amplitude * angle(t, *period).cos()).sum::<f64>()
}

/// Returns the integral of [`level`] between two times in ms, in seconds.
pub(crate) fn volume(from: i64, until: i64) -> f64 {
    let wave = |(period, amplitude): &(i64, f64)| {
        amplitude * *period as f64 / TAU * (angle(until, *period).sin() - angle(from, *period).sin())
    };
    ((until - from) as f64 + WAVES.iter().map(wave).sum::<f64>()) / 1_000.0
}

/// Returns the volume that fails in incidents between two times in ms, in the unit of [`volume`].
pub(crate) fn incidents(from: i64, until: i64) -> f64 {
    // The integral of a squared sine.
    let total = |t: i64| {
        let before = t.div_euclid(INCIDENT_EVERY) - from.div_euclid(INCIDENT_EVERY);
        let inside = (t.rem_euclid(INCIDENT_EVERY) - INCIDENT_FROM).clamp(0, INCIDENT_FOR) as f64 / INCIDENT_FOR as f64;
        before as f64 + inside - (TAU * inside).sin() / TAU
    };
    (total(until) - total(from)) * INCIDENT_PEAK * INCIDENT_FOR as f64 / 2_000.0
}

/// Returns the mean number of requests per second from one caller to one pod of a workload: 0.3 to 30.
pub(crate) fn rate(workload: usize) -> f64 {
    [3.0, 9.5, 30.0, 0.95, 0.3][workload % 5]
}

/// Returns the usual number of failed requests for each good one.
pub(crate) fn failures(workload: usize) -> f64 {
    [1e-3, 1e-4, 1e-2][workload % 3]
}
