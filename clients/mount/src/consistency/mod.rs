//! Decides when the kernel's cached names, sizes and pages may be used. This module does no I/O.
//!
//! `docs/reference/clients.md` states the rules. The tests run a model of the kernel against every order of events.

mod names;
mod pages;
#[cfg(test)]
mod tests;

pub(crate) use names::{Caller, DoubtfulLookup, Names};
pub(crate) use pages::{Access, Pages, Update};
