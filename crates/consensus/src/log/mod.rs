//! The on-disk Raft log: preallocated, reusable segments, one writer thread and an in-memory index.
//!
//! Files in `log/`:
//! - `log-GENERATION`: a segment (see [`segment`]). Appends go to the highest generation that holds records.
//!   A later one is preallocated as the next segment.
//! - `spare-GENERATION`: an empty segment, to be reused under a new generation.
//! - `state`: the vote, the purge position and any truncation in progress (see [`hard_state`]).
//!
//! Each record is written once and stores how many bytes of its segment were already durable. Damage below
//! such an offset affects acknowledged data, so the log reports corruption and refuses to open. Damage above
//! all such offsets is treated as an unacknowledged torn tail and is zeroed.

mod hard_state;
mod index;
pub(crate) mod payload;
mod prepare;
mod record;
mod recover;
mod segment;
mod store;
mod writer;

#[cfg(test)]
mod tests;

pub(crate) use recover::open;
pub(crate) use store::LogStore;
pub(crate) use writer::{LogConfig, LogHandle, Request};
