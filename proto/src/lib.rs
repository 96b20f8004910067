//! Protobuf messages and services, generated from the `.proto` files in this crate. The generated code is committed and must
//! not be edited.
//!
//! The `.proto` files have the same import paths as in Thanos (`store/storepb/rpc.proto`, …), but no Go options. Only
//! `storeapi`, the gRPC code of the services and the sidecar's remote-read client may use these types. All other code uses
//! the types of `model` and `series`.
#![allow(missing_docs, unreachable_pub, rustdoc::all, clippy::all)]

/// Package `thanos`: StoreAPI, Rules, Targets, Metadata, Exemplars, Status, Query.
pub mod thanos {
    include!("generated/thanos.rs");

    /// Package `thanos.info`.
    pub mod info {
        include!("generated/thanos.info.rs");
    }
}

/// Package `hintspb`: the content of the `Any` fields of StoreAPI.
pub mod hintspb {
    include!("generated/hintspb.rs");
}

/// Package `prometheus_copy`: series with samples, as in Prometheus.
pub mod prometheus_copy {
    include!("generated/prometheus_copy.rs");
}

/// Package `prometheus`: remote read.
pub mod prometheus {
    include!("generated/prometheus.rs");
}

/// Package `farview`: calls between the members of a journal, to leaves, and for fingerprints.
pub mod farview {
    include!("generated/farview.rs");
}

/// The descriptors of all files, for gRPC server reflection and metrics.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!("generated/descriptor.bin");
