//! Runs complete systems of real processes for the demo and the tests: Prometheus servers with sidecars, a query service per cluster, a
//! global query service above them, and a DNS server through which they find each other. It also runs the kustomize overlays without
//! Kubernetes.

pub mod alerts;
pub mod blocks;
pub mod differential;
pub mod doctor;
pub mod durations;
pub mod history;
pub mod kubernetes;
pub mod oracle;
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
