//! Memory budgets for request and response bodies. Memory is bounded and accounted for, and stalled clients
//! cannot block active ones.
//!
//! Up to 32 MiB of the unused upload budget holds spare buffers, which saves page faults. Connection buffers and
//! compressors are outside the budget, so an HTTP/1.1 connection reads only about 32 KiB at a time, and at most eight
//! chunks are compressed at once. Compression cannot be cancelled, so its input counts until it finishes.

pub(crate) mod archives;
pub(crate) mod buffer;
pub(crate) mod chunk;
pub(crate) mod downloads;
pub(crate) mod gauge;
pub(crate) mod ledger;
pub(crate) mod rate;
pub(crate) mod responses;
pub(crate) mod spill;
pub(crate) mod uploads;
