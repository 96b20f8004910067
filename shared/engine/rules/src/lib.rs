//! Recording and alerting rules with the behaviour of Prometheus' rule manager.
//!
//! [`read_file`] reads and validates a rule file. A [`RuleState`] gets the result of a rule's query, and returns the samples to store and the
//! alerts to send. [`unit_test`] runs tests in the format of `promtool test rules`.
//!
//! The crate reads no clock and uses no network. All times and durations are in ms.

mod affected;
mod alert;
mod document;
mod file;
pub mod json;
mod restore;
mod rule;
mod sample;
mod state;
mod template;
pub mod unit_test;
mod unquoted;

pub use affected::{AffectedResults, Pattern};
pub use alert::{
    ALERT_FIRED, ALERT_KEPT, ALERT_OWNER, ALERT_STATE, ALERT_VALUE, ALERTS, ALERTS_FOR_STATE, Alert, Notification,
};
pub use document::FileError;
pub use file::{find_files, parse_file, read_file, read_file_leniently};
pub use restore::{Restore, Saved, Unknown};
pub use rule::{Alerting, Group, Rule, Strategy};
pub use sample::{QueryFn, Sample, samples_of};
pub use state::{Context, EvalError, Output, RuleState, carry_over};
pub use template::{Template, TemplateError, query_escape};
pub use unquoted::unquoted_labels;
