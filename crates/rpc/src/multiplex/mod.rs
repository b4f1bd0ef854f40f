//! Multiplexes small unary calls on one stream, as specified in `haystore/v1/multiplex.proto`. The
//! multiplexing method is named `Carry`.
//!
//! On its own stream, a small call spends several times its actual work on headers, tasks and serial
//! wake-ups. Concurrent multiplexed calls share that overhead, including the system calls.
//!
//! Beyond 4 MiB of queued calls, further ones use their own streams. One drawback is that a server that resumes after a
//! pause starts the queued calls before it reads that they were cancelled.
//!
//! Large replies are interleaved in 64 KiB pieces, because repeating the call on its own stream would execute it twice.
//! `Carry` is a method of every service, and names each call's method as text. A separate service would have to be
//! registered on every port, another protocol would need its own port, and numeric method ids would need a central
//! list.

mod client;
mod driver;
mod frames;
mod server;

use hay_common::limits::KIB;

use crate::v1::{MultiplexedCall, MultiplexedReply, ReplyTrailer};

pub use client::use_own_stream;
pub(super) use client::{Dispatch, Multiplexer};
pub(super) use driver::{ConnectionDriver, StreamDriver};
pub(super) use frames::{HEAD_BYTES, put};
pub(super) use server::{Dispatcher, serve, trailers};

pub(super) const CONTENT_TYPE_GRPC: &str = "application/grpc";
/// Initial capacity of a send buffer. It grows to the size of a batch and is reused.
const BUFFER_BYTES: usize = 16 * KIB;
