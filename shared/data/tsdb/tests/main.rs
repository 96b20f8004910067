//! The tests of the public interface. They are one program, because each program is compiled and linked separately.
#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "a failed step fails the test")]

#[allow(dead_code, reason = "shared with the tests of other crates")]
mod listed;

mod golden;
mod histogram;
mod index;
mod recorded;
mod start_timestamps;
mod xor;
