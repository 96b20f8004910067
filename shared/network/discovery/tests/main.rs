//! The tests of the public interface. They are one program, because each program is compiled and linked separately.
#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "a failed step fails the test")]

mod dns;
mod files;
mod resolution;
