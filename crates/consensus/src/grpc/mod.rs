//! gRPC client and server for the `Raft` service of `hay_rpc`.

mod convert;
mod endpoint;
mod scrub;
mod transport;

pub use endpoint::RaftEndpoint;
pub use scrub::scrub_members;
pub use transport::GrpcTransport;
