//! Queues commands, and runs them as transactions.

pub(crate) mod prefetch;
pub(crate) mod proposal;
pub(crate) mod queues;
pub(crate) mod transaction;
