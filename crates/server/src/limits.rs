//! The limits of this crate. Limits that several crates share are in `hay_common::limits`.

use std::time::Duration;

/// The default reserve is this fraction (1/n) of the disk, if that exceeds `FREE_SPACE_RESERVE_BYTES`. Half of it
/// is for the live data of a volume under compaction, so a full disk has about 2,000 volumes.
pub const FREE_SPACE_RESERVE_PART: u64 = 1_400;

/// How long a stopping role waits for calls in flight before it closes the remaining streams.
pub const ROLE_STOP_GRACE: Duration = Duration::from_secs(5);
/// Maximum concurrent connections to the health and metrics port of a role other than the gateway.
pub const OPERATIONS_CONNECTIONS_MAX: usize = 16;

/// Maximum connections per gRPC port. Further ones wait in the kernel's accept queue.
pub const RPC_CONNECTIONS_MAX: usize = 4_096;
/// A new connection is closed if it sends nothing within this time.
pub const RPC_FIRST_BYTES_TIMEOUT: Duration = Duration::from_secs(10);
