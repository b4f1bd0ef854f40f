//! Groups over gRPC: the `Raft` service of `hay_proto` on both ends.

mod convert;
mod endpoint;
mod members;
mod transport;

pub use endpoint::RaftEndpoint;
pub use members::{changed_out, members_out, wanted_change};
pub use transport::GrpcTransport;
