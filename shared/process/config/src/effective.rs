//! The values in effect and their origins, for display.

use std::fmt;

use serde::Serialize;

/// The configuration layer that a value comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Origin {
    /// The default in the flag's declaration.
    Default,
    /// The configuration file.
    File,
    /// An environment variable.
    Env,
    /// The command line.
    Flag,
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Default => "default",
            Self::File => "file",
            Self::Env => "env",
            Self::Flag => "flag",
        })
    }
}

/// The value of one flag.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct EffectiveValue {
    /// Flag name without dashes.
    pub flag: String,
    /// Value, with lists joined by commas. Secrets and passwords in URLs are redacted.
    pub value: String,
    /// The layer that the value comes from.
    pub origin: Origin,
    /// Whether the flag is omitted from the help.
    #[serde(skip)]
    pub hidden: bool,
}

/// The values of all flags, sorted by name, as shown by `/api/v1/status/flags` and the status page.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(transparent)]
pub struct Effective(pub Vec<EffectiveValue>);

impl Effective {
    /// Returns the value of the flag `name`, given without dashes.
    pub fn get(&self, name: &str) -> Option<&EffectiveValue> {
        self.0.iter().find(|v| v.flag == name)
    }

    /// Returns the flags that were set explicitly.
    pub fn set(&self) -> impl Iterator<Item = &EffectiveValue> {
        self.0.iter().filter(|v| v.origin != Origin::Default)
    }
}
