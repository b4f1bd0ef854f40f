//! Multiplexes small unary calls on one stream, as specified in `haystore/v1/carried.proto`.
//!
//! On its own stream, a small call spends several times its actual work on headers, tasks and serial
//! wake-ups. Concurrent multiplexed calls share that overhead, including the system calls.

mod carrier;
mod client;
mod frames;
mod server;

use hay_common::limits::KIB;

pub(super) use carrier::{Carrier, Driver};
pub use client::alone;
pub(super) use client::{Calls, Way};
pub(super) use server::{Begin, serve};

const CONTENT_TYPE_GRPC: &str = "application/grpc";
/// Initial capacity of a send buffer. It grows to the size of a batch and is reused.
const BUFFER_BYTES: usize = 16 * KIB;
