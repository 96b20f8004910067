//! Loads configuration from defaults, a file, the environment and flags into typed structs.
//!
//! A service declares its flags once, as a struct that derives [`clap::Args`], with the same flag names as Thanos. The
//! parser, the grouped `--help`, the environment variable and configuration file key of every flag ([`Schema`]), and
//! the origin of each effective value ([`Effective`]) are derived from this declaration.
//!
//! [`load`] merges the layers. Later ones override earlier ones:
//!
//! 1. the defaults in the declaration,
//! 2. a YAML file (`--farview.config-file`); the dotted name of the flag is the path of the key,
//! 3. the environment (`FARVIEW_QUERY_HTTP_ADDRESS` for `--http-address` of `query`),
//! 4. the command line, with the syntax of kingpin: `--flag=value`, `--flag value`, `--flag` and `--no-flag` for
//!    switches, repeated flags, values that begin with `-`, and `@file` for a file with one argument per line.
//!
//! In every layer, a blank value means that the flag is not given. The same applies to keys in files that flags refer
//! to (see [`yaml`]). Nothing else is ignored: an unknown flag or key is an error that suggests the most similar valid
//! one, and a flag that Thanos has removed is an error that names its replacement.
//!
//! The crate also contains the types of flag values ([`PromDuration`], [`ByteSize`], [`TimeOrDuration`], [`Secret`],
//! [`PathOrContent`]), the YAML reader for all configuration ([`yaml`]) and TLS files that are reloaded when they
//! change ([`tls`]).
//!
//! The crate does not depend on any service, opens no socket and prints nothing.

mod bytes;
mod duration;
mod effective;
mod error;
mod flags;
mod kingpin;
mod layers;
mod pair;
mod schema;
mod secret;
mod suggest;
mod text;
mod time_bound;
pub mod tls;
pub mod yaml;

pub use bytes::ByteSize;
pub use duration::PromDuration;
pub use effective::{Effective, EffectiveValue, Origin};
pub use error::Error;
pub use flags::{Flags, GeneralFlags, Loaded, command, command_words, load, parse};
pub use pair::{PairSpec, PathOrContent, expand_env};
pub use schema::{FlagKind, FlagSpec, Schema};
pub use secret::{REDACTED, Secret, redact_url};
pub use suggest::nearest;
pub use text::{decode_text, read_secret, read_text, trimmed};
pub use time_bound::TimeOrDuration;
