//! gRPC client and server for the `Raft` service of `hay_proto`.

mod convert;
mod endpoint;
mod members;
mod scrub;
mod transport;

pub use endpoint::RaftEndpoint;
pub use members::{decode_members_change, encode_members, encode_members_changed};
pub use scrub::scrub_members;
pub use transport::GrpcTransport;
