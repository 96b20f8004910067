//! Runs systems of real processes for the demo, the benchmarks and the tests.
//!
//! [`installation`] is the reference installation with all services, which [`kubernetes`] starts from the manifests. [`world`] starts smaller
//! systems with flags that a test chooses.

pub mod alerts;
pub mod blocks;
pub mod differential;
pub mod doctor;
pub mod durations;
pub mod history;
pub mod installation;
pub mod kubernetes;
pub mod oracle;
pub mod panels;
pub mod process;
pub mod proof;
pub mod receivers;
pub mod remote_write;
pub mod rulers;
pub mod scrapes;
pub mod services;
pub mod world;

pub use process::{Farview, binary};
pub use world::{Cluster, World};
