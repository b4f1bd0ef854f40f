//! Background work. Some of it can also be requested or queried.

pub(crate) mod backup_schedule;
pub(crate) mod encryption;
pub(crate) mod key_health;
pub(crate) mod orphans;
pub(crate) mod plaintext_removal;
pub(crate) mod rewrap;
