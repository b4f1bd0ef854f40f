//! Snapshot transfer between members. Files are streamed in parts. Both sides verify the complete snapshot,
//! and the receiver deletes an interrupted one.

mod files;
mod receive;
mod send;
mod verify;

#[cfg(test)]
mod tests;

pub(crate) use receive::{ReceivedSnapshot, receive};
pub(crate) use send::{await_done, read_parts};
pub(crate) use verify::{verify_incoming, verify_outgoing};
