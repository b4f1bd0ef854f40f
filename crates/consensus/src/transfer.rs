//! Snapshot transfer between members. Files are streamed in parts. The receiver verifies the complete
//! snapshot before using it, and deletes an interrupted one.

mod files;
mod receive;
mod send;

#[cfg(test)]
mod tests;

pub(crate) use receive::{ReceivedSnapshot, receive};
pub(crate) use send::{await_done, read_parts};
