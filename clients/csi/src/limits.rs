//! The driver's limits.

use std::time::Duration;

/// Each mount occupies one of the mounter's 512 blocking threads, until its deferred commits are done too.
pub const MOUNTS_MAX: usize = 256;
/// A message between the node plugin and the mounter.
pub const MESSAGE_BYTES_MAX: u64 = 64 << 10;
/// Shorter than the two minutes that the kubelet waits, so that it receives the cause.
pub const HANDOVER_TIMEOUT: Duration = Duration::from_secs(90);
/// How long the mounter waits before it accepts or signals again.
pub const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// How long `NodeGetVolumeStats` waits for a mount.
pub const STATS_TIMEOUT: Duration = Duration::from_secs(5);
/// A dead mount fails at once, so one that takes this long counts as alive.
pub const LIVENESS_TIMEOUT: Duration = Duration::from_millis(250);
