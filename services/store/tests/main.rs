//! The tests of the public interface. They are one program, because each program is compiled and linked separately.
#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "a failed step fails the test")]

#[path = "../../../shared/data/tsdb/tests/renumbered/mod.rs"]
mod renumbered;
mod stage;

mod caches;
mod disorder;
mod encodings;
mod faults;
mod fingerprints;
mod golden;
mod pages;
mod thanos_arguments;
