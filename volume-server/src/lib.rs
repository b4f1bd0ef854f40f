//! Volume servers: needles on disk, group commit, recovery, heartbeat.
//!
//! `store` keeps the volumes of one directory and knows nothing of the network; `server` is the core that the service
//! trait is implemented for; `heartbeat` reports to the masters and `orders` does what they say; `chores` is what it does in the
//! background; wire types stop in `grpc`.

mod chores;
mod grpc;
mod heartbeat;
mod limits;
mod orders;
mod replicate;
mod server;
pub mod store;

pub use chores::{Chore, ChoreError, ChoreState, ChoreStatus, Chores};
pub use server::{Deps, StartError, VolumeServer, VolumeServerConfig};
