//! The on-disk Raft log: preallocated, reusable segments, one writer thread and an in-memory index.
//!
//! Files in `log/`:
//! - `log-GENERATION`: a segment (see [`segment`]). Appends go to the highest generation that holds records.
//!   A later one is preallocated as the next segment.
//! - `spare-GENERATION`: an empty segment, to be reused under a new generation.
//! - `state`: the vote, the purge position and any truncation in progress (see [`hard_state`]).
//! - `clean-stop.new`: where the log ended at a clean stop (see [`end_mark`]).
//! - `cut-N-entry-INDEX` and `torn-tail`: bytes that recovery has cut (see [`cut`]).
//!
//! Each record is written once and stores how many bytes of its segment were already durable. [`assess`] uses
//! that, the end mark and the applied position to tell corruption from a torn tail.

mod assess;
mod cut;
mod end_mark;
mod hard_state;
mod index;
mod inspect;
pub(crate) mod payload;
mod prepare;
mod record;
mod recover;
mod scan;
mod segment;
mod shrink;
mod store;
mod verify;
mod writer;

#[cfg(test)]
mod tests;

#[cfg(test)]
pub(crate) use end_mark::END_MARK_FILE;
pub(crate) use end_mark::EndMark;
pub(crate) use hard_state::STATE_FILE;
pub(crate) use inspect::{LogReport, inspect};
pub(crate) use recover::{open, open_accepting_loss};
pub use shrink::shrink_log;
pub(crate) use store::LogStore;
pub(crate) use writer::{LogConfig, LogHandle, Request};
