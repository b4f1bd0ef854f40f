//! Messages of the internal services, their two bindings (in-process calls and gRPC), and the middleware that
//! every call passes through.

pub mod api;
pub mod convert;
mod limits;
pub mod rpc;

pub use limits::RPC_FILER_CALLS_MAX;

/// Generated messages and service traits. Use them only in a crate's `grpc` module.
#[allow(
    unreachable_pub,
    clippy::all,
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::large_futures,
    reason = "generated code"
)]
pub mod v1 {
    tonic::include_proto!("haystore.v1");
}
