//! Commands that an operator runs on the database, without a filer.

pub(crate) mod bulk;
pub(crate) mod shared_content;
