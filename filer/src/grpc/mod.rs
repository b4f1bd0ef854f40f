//! The gRPC `Filer` service, implemented on [`Filer`](crate::server::Filer). Generated types do not leave
//! this module. `hay_rpc::convert` decodes the requests and encodes the replies.

mod commands;
mod replies;
mod requests;
mod service;
