//! Memory budgets for request and response bodies. Memory is bounded and accounted for, and stalled clients
//! cannot block active ones.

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
