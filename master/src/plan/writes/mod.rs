//! Decides which volumes are created, leased and sealed.

pub(crate) mod garbage;
pub(crate) mod growth;
pub(crate) mod last_resort;
pub(crate) mod lease;
pub(crate) mod manual;
pub(crate) mod reduced;
