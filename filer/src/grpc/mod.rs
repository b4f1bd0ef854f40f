//! The gRPC `Filer` service, implemented on [`Filer`](crate::server::Filer). Generated types do not leave
//! this module.

mod audit;
mod backups;
mod chunking;
mod encryption;
mod feed;
mod inbound;
mod outbound;
mod people;
mod permissions;
mod service;
mod shares;
mod spaces;
mod tenants;
mod uploads;
mod usage;
