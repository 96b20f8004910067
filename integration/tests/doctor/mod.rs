//! Breaks an installation in one way at a time, and checks that `farview doctor` finds that and nothing else.

mod buckets;
mod command;
mod discovery;
mod files;
mod labels;
mod load;
mod machines;
mod prometheus;
mod stage;

const HOUR: i64 = 3_600_000;
const DAY: i64 = 24 * HOUR;
