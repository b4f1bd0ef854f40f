//! The limits of this crate. Limits that several crates share are in `hay_common::limits`.

use std::time::Duration;

use hay_common::limits::{KIB, MIB, RPC_BULK_PART_BYTES, RPC_MESSAGE_BYTES_MAX};

/// Maximum internal calls in flight per service. Further calls are rejected as overloaded.
pub const RPC_CALLS_MAX: usize = 8_192;
/// The same for a filer, which has this limit once for long polls and once for all other calls. The limit ignores
/// tenants, so it must exceed what the filer's own queues admit.
pub const RPC_FILER_CALLS_MAX: usize = 4 * RPC_CALLS_MAX;
/// Lifetime of a role's credential.
pub const CREDENTIAL_TTL: Duration = Duration::from_secs(300);

/// Allowance for ids, paths and text in an internal message, in addition to its payload.
pub const RPC_ENVELOPE_BYTES: usize = 256 * KIB;
/// Maximum size of an encoded message: the payload plus its envelope.
pub const MESSAGE_BYTES_MAX: usize = RPC_MESSAGE_BYTES_MAX + RPC_ENVELOPE_BYTES;
/// How long a client waits for a silent server beyond the server's own deadline.
pub const RPC_CLIENT_GRACE: Duration = Duration::from_secs(2);
/// Timeout for connecting to another process, including the handshakes that the process must answer.
pub const RPC_CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval between keepalive pings on an idle connection, and the timeout for their replies. Pings detect a
/// process that hangs; [`TCP_SILENCE_TIMEOUT`] detects a host that is gone.
pub const RPC_KEEPALIVE: Duration = Duration::from_secs(10);
/// Flow-control window of one HTTP/2 stream.
pub const RPC_STREAM_WINDOW_BYTES: u32 = 2 << 20;
/// The same for a reply to a read or a small call. An upload appends on several streams at once, but a download has
/// one, and so do all multiplexed calls. Linux's default send buffer is no larger.
pub const RPC_REPLY_STREAM_WINDOW_BYTES: u32 = 4 << 20;
/// Internal messages up to this size are queued on a connection without waiting for flow-control capacity.
pub const RPC_UNPACED_BYTES_MAX: usize = 64 * KIB;
/// Maximum HTTP/2 frame size for internal calls. With the default of 16 KiB, a chunk takes 512 frames, each
/// with its own overhead. A peer can make the receiver buffer this many bytes before anything is known about
/// the call.
pub const RPC_FRAME_BYTES: u32 = 256 << 10;
/// The frame size that a caller accepts in a reply. A part of a read then arrives in one buffer.
pub const RPC_REPLY_FRAME_BYTES: u32 = RPC_BULK_PART_BYTES as u32;
/// Flow-control window of one HTTP/2 connection.
pub const RPC_CONNECTION_WINDOW_BYTES: u32 = 16 << 20;
/// The same for replies to reads and small calls. It bounds the unread data, and takes eight stalled streams to fill.
pub const RPC_REPLY_CONNECTION_WINDOW_BYTES: u32 = 8 * RPC_REPLY_STREAM_WINDOW_BYTES;
/// Maximum bytes of multiplexed calls queued for a connection. Further calls use their own stream.
pub const RPC_MULTIPLEX_QUEUE_BYTES_MAX: usize = 4 * MIB;
/// Maximum multiplexed calls per batch that a server polls inline. Further calls get their own tasks, which
/// other threads can run.
pub const RPC_MULTIPLEX_INLINE_CALLS_MAX: usize = 16;
/// The server yields to other tasks after this many calls from one multiplexed stream.
pub const RPC_MULTIPLEX_CALLS_PER_YIELD: usize = 256;
/// Capacity of a verifier's cache of verified tokens.
pub const VERIFIED_TOKENS_MAX: usize = 1_024;

/// Maximum clock skew between servers. A credential is accepted for this long after its expiry.
pub const CLOCK_SKEW_MAX: Duration = Duration::from_secs(2 * 3600);

// ---- TLS ----

/// Lifetime of a certificate from the derived CA, not counting [`CLOCK_SKEW_MAX`] at each end.
pub const TLS_CERTIFICATE_TTL: Duration = Duration::from_secs(3600);
/// An accepted connection is closed unless it completes a TLS handshake, or starts plaintext, within this time.
pub const TLS_HANDSHAKE_TIMEOUT: Duration = RPC_CONNECT_TIMEOUT;
/// Read buffer of a TLS connection that carries small messages.
pub const TLS_READ_BUFFER_BYTES: usize = 32 * KIB;
/// The most that a TLS connection reads or writes in one system call. It covers a frame of [`RPC_FRAME_BYTES`].
pub const TLS_BULK_BUFFER_BYTES: usize = 272 * KIB;
/// Interval between reads of an operator's certificate files.
pub const TLS_RELOAD_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum time between log lines about failed handshakes, in each direction.
pub const TLS_FAILURE_LOG_INTERVAL: Duration = Duration::from_secs(10);

// ---- unreachable hosts ----

/// A connection to another host is closed when that host has acknowledged nothing for this long. It allows
/// about four retransmissions on a local network.
pub const TCP_SILENCE_TIMEOUT: Duration = Duration::from_secs(3);
/// Interval between TCP keepalive probes on an idle connection to another host.
pub const TCP_KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout for resolving a peer's name and opening a TCP connection. It allows for one lost SYN, which the
/// kernel resends after a second.
pub const DIAL_TIMEOUT: Duration = Duration::from_millis(1_500);
/// Interval between DNS lookups while a connection is being opened. The resolver itself waits 5 s for a lost
/// query.
pub const DIAL_RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// An unreachable peer is probed this many times after a caller last wanted a connection to it.
pub const DIAL_IDLE_PROBES_MAX: u32 = 40;
/// Maximum peers whose addresses a process remembers. A full cache keeps only the listed masters and filers.
pub const DIAL_TARGETS_MAX: usize = 8_192;
/// Maximum retired seeds in a cluster key's file, and so maximum rotations.
pub const RETIRED_SEEDS_MAX: usize = 400;
/// Maximum DNS lookups in flight for one name.
pub const DNS_LOOKUPS_PER_NAME_MAX: usize = 16;
/// Maximum DNS lookups in flight in a process. Each occupies a thread.
pub const DNS_LOOKUPS_MAX: usize = 256;
