//! The tests of the public interface. They are one program, because each program is compiled and linked separately.
#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "a failed step fails the test")]

#[allow(dead_code, reason = "shared with the tests of other crates")]
#[path = "../../../data/tsdb/tests/listed/mod.rs"]
mod listed;
#[path = "../../../data/tsdb/tests/renumbered/mod.rs"]
mod renumbered;

mod downsampled;
mod encodings;
mod golden;
