//! The tests of the public interface. They are one program, because each program is compiled and linked separately.
#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "a failed step fails the test")]

mod stage;

mod distributed;
mod endpoints;
mod expected;
mod faults;
mod frontend;
mod hostile;
mod limits;
mod mixed;
mod status;
mod thanos_arguments;
