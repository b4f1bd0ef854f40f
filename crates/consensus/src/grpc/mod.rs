//! gRPC client and server for the `Raft` service of `hay_proto`.

mod convert;
mod endpoint;
mod members;
mod transport;

pub use endpoint::RaftEndpoint;
pub use members::{changed_out, members_out, wanted_change};
pub use transport::GrpcTransport;
