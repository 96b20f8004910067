//! The end-to-end tests. They are one program, because each program is compiled and linked separately.
#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "a failed step fails the test")]

#[allow(dead_code, reason = "shared with the tests of other crates")]
#[path = "../../shared/data/tsdb/tests/listed/mod.rs"]
mod listed;

mod agents;
mod all;
mod cache;
mod clients;
mod compact;
mod cut_off;
mod differential;
mod doctor;
mod documents;
mod encodings;
mod faults;
mod gateway;
mod global_view;
mod guides;
mod healing;
mod history;
mod image;
mod installation;
mod kubernetes;
mod layers;
mod leaves;
mod manifests;
mod members;
mod mesh;
mod moving;
mod names;
mod package;
mod receive;
mod recorded;
mod replicas;
mod rollups;
mod rule;
mod scrape_jobs;
mod secrets;
mod self_monitoring;
mod senders;
mod shards;
mod store_contract;
mod takeover;
mod tenants;
mod tracing;
mod tutorial;
mod ui;
mod uploads;
