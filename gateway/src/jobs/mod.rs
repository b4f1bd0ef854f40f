//! Background work. Some of it can also be requested or queried.

pub(crate) mod backup_schedule;
pub(crate) mod key_health;
pub(crate) mod orphans;
pub(crate) mod rewrap;
