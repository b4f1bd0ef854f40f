//! The definition of every operation of the HTTP API. Each is named after its OpenAPI `operationId`.

mod cluster;
mod directories;
mod files;
mod pages;
mod presigned;
mod sharing;
mod tenants;
mod transfers;
mod undo;
mod uploads;
mod usage;
mod users;
mod volumes;

pub use cluster::*;
pub use directories::*;
pub use files::*;
pub use pages::*;
pub use presigned::*;
pub use sharing::*;
pub use tenants::*;
pub use transfers::*;
pub use undo::*;
pub use uploads::*;
pub use usage::*;
pub use users::*;
pub use volumes::*;
