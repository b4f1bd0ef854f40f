//! Maps rows to tables, and builds statements. Does no I/O.

pub(crate) mod statements;
pub(crate) mod tables;
pub(crate) mod value;
