//! Health-checked gRPC channels to a changing set of endpoints.
//!
//! A [`Dialer`] opens an HTTP/2 connection along a [`Route`], optionally with TLS, whose files are reloaded when they
//! change. A [`Peer`] keeps one address connected. Its [`Machine`] decides when to connect, probe, eject and retry. A
//! connection is used only after a [`Probe`] has determined the identity of the endpoint. A [`PeerSet`] follows the
//! addresses published by discovery and has a peer for each. Its current peers are a [`FanOut`].
//!
//! The caller knows which peers have the same data. It sends a request to only one of them, selected by
//! [`less_busy_first`], and to a second one if the first is slow ([`Hedge`]).
//!
//! A [`Channel`] from [`Peer::live`] only reaches the endpoint with the identity that was probed. A channel from
//! [`Peer::channel`] reaches any endpoint at the address. When a server closes a connection because of its age, the
//! connection is replaced transparently. The new one is probed first, because the address can belong to a different
//! endpoint by then; in that case, calls on a channel from [`Peer::live`] fail. Connection failures are returned as a
//! [`tonic::Status`] whose [`TransportStatus`] tells whether the call can be repeated.
//!
//! The data that peers serve (labels, time ranges) and the reaction to missing peers are the responsibility of the caller.

mod channel;
mod config;
mod congestion;
mod connection;
mod dial;
mod load;
mod peer;
mod peer_set;
mod probe;
mod route;
mod service_peers;
mod silence;
mod state;
mod status;
mod tls;

pub use channel::Channel;
pub use config::{ChannelConfig, PeerConfig};
pub use dial::{ClientSettings, DialError, Dialer, SettingsByAddress};
pub use farview_host::hedge::{Hedge, HedgeConfig};
pub use load::{Busy, Load, less_busy_first};
pub use peer::{Live, Peer, PeerStatus, Transition};
pub use peer_set::{FanOut, PeerSet};
pub use probe::{Probe, check_health};
pub use route::Route;
pub use service_peers::ServicePeers;
pub use state::{Action, Event, Failure, Machine, PeerState};
pub use status::{TransportError, TransportStatus};
pub use tls::{ClientTls, ClientTlsConfig, TlsError};
