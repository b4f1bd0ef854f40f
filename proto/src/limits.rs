//! The limits of this crate. Limits that several crates share are in `hay_common::limits`.

use std::time::Duration;

use hay_common::limits::{KIB, MIB};

/// Inner calls of one service in work at once; further ones are refused as overloaded.
pub const RPC_CALLS_MAX: usize = 8_192;
/// How long a role's credential is good.
pub const CREDENTIAL_TTL: Duration = Duration::from_secs(300);

/// Bytes that an inner message may have beyond its payload: ids, paths, texts.
pub const RPC_ENVELOPE_BYTES: usize = 256 * KIB;
/// A client waits this much longer than the server's own deadline before it gives a silent server up.
pub const RPC_CLIENT_GRACE: Duration = Duration::from_secs(2);
/// A connection between processes must be there within this time.
pub const RPC_CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// A silent connection is asked this often whether it lives, and must answer as soon.
pub const RPC_KEEPALIVE: Duration = Duration::from_secs(10);
/// Bytes under way on one HTTP/2 stream before the receiver must have taken some.
pub const RPC_STREAM_WINDOW_BYTES: u32 = 2 << 20;
/// Bytes of an inner message that are handed to a connection whether it takes them now or not.
pub const RPC_UNPACED_BYTES_MAX: usize = 64 * KIB;
/// Bytes of one HTTP/2 frame of an inner call. With HTTP/2's own 16 KiB a chunk is 512 frames, each found, counted and handed on;
/// a connection may make its receiver hold so many bytes before anything is known of the call.
pub const RPC_FRAME_BYTES: u32 = 256 << 10;
/// Bytes under way on one HTTP/2 connection.
pub const RPC_CONNECTION_WINDOW_BYTES: u32 = 16 << 20;
/// Bytes of such calls that wait for their connection. What comes while there are more has a stream of its own, too.
pub const RPC_CARRIED_WAITING_BYTES_MAX: usize = 4 * MIB;
/// Of the calls that a server finds on such a stream at once, so many are tried where they are read. Further ones are tasks of their own,
/// which other threads may take.
pub const RPC_CARRIED_TRIED_MAX: usize = 16;
/// After so many calls of one stream the other tasks of the process have their turn.
pub const RPC_CARRIED_TURN_MAX: usize = 256;
/// Verified tokens that a verifier remembers.
pub const VERIFIED_TOKENS_MAX: usize = 1_024;

/// By so much the clocks of two servers may differ: a credential is taken for this much longer than it says.
pub const CLOCK_SKEW_MAX: Duration = Duration::from_secs(2 * 3600);
