//! How the filer reaches the volume servers.

pub(crate) mod clients;
pub(crate) mod probe;
