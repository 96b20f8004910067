//! Scrape targets, as Prometheus' HTTP API returns them.

use crate::Labels;
use crate::time::api_time;
use jiff::Timestamp;
use serde::Deserialize;

/// The targets of a request.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum TargetState {
    /// Active and dropped targets.
    #[default]
    Any,
    /// Targets that are scraped.
    Active,
    /// Targets that relabelling has dropped.
    Dropped,
}

impl TargetState {
    /// Returns the value of the parameter `state`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Any => "any",
            Self::Active => "active",
            Self::Dropped => "dropped",
        }
    }
}

/// Active and dropped targets.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Targets {
    /// Targets that are scraped.
    pub active_targets: Vec<ActiveTarget>,
    /// Targets that relabelling has dropped.
    pub dropped_targets: Vec<DroppedTarget>,
}

/// A target that is scraped.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ActiveTarget {
    /// Labels before relabelling.
    pub discovered_labels: Labels,
    /// Labels after relabelling.
    pub labels: Labels,
    /// Name of the scrape configuration.
    pub scrape_pool: String,
    /// The URL that is scraped.
    pub scrape_url: String,
    /// The same URL as seen from other machines.
    pub global_url: String,
    /// Error of the last scrape; empty if it succeeded.
    pub last_error: String,
    /// Time of the last scrape.
    #[serde(deserialize_with = "api_time")]
    pub last_scrape: Option<Timestamp>,
    /// Duration of the last scrape in seconds.
    pub last_scrape_duration: f64,
    /// The result of the last scrape.
    pub health: TargetHealth,
}

/// A target that relabelling has dropped.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct DroppedTarget {
    /// Labels before relabelling.
    pub discovered_labels: Labels,
}

/// The result of the last scrape.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(from = "String")]
pub enum TargetHealth {
    /// The target has not been scraped yet.
    #[default]
    Unknown,
    /// The scrape succeeded.
    Up,
    /// The scrape failed.
    Down,
}

impl From<String> for TargetHealth {
    fn from(name: String) -> Self {
        [Self::Up, Self::Down].into_iter().find(|health| health.name() == name).unwrap_or_default()
    }
}

impl TargetHealth {
    /// Returns the name in Prometheus' API.
    pub fn name(self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::Up => "up",
            Self::Down => "down",
        }
    }
}
