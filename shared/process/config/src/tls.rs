//! TLS configurations that are reloaded when their files change.
//!
//! [`TlsServerFiles`] and [`TlsClientFiles`] define the files and the requirements for the peer. `load` builds a rustls
//! configuration once. `watch` returns a [`Reloading`] configuration, which checks its files every [`POLL`] and reloads
//! certificates, keys and CAs. Call [`Reloading::current`] for each handshake, so that rotated certificates are used
//! without a restart. [`Clients`] does this for clients that accept a configuration only when they are created.
//!
//! Files are polled because file notifications are unreliable here: Kubernetes swaps symlinks, and bind mounts send no
//! events. A delay of ten seconds does not matter for a certificate. If a certificate and key do not match, for example
//! because only one of the two files has been written, the last valid pair stays in use and [`TlsState`] reports the
//! failure.
//!
//! This module does not determine the expected name of the peer: the caller that connects passes it to rustls.

mod files;
mod reload;
mod trusted;
mod verify;

pub use files::{ClientAuth, Pem, TlsClientFiles, TlsClientSection, TlsServerFiles, TlsVersion};
pub use reload::{Clients, POLL, Reloading, TlsState};

#[cfg(test)]
mod tests;
