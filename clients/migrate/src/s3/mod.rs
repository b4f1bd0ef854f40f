//! A small S3 client. Only [`Writer`] sends anything but GET and HEAD, and a [`Reader`] cannot become one.

mod listing;
mod page;
mod proxy;
mod reader;
mod request;
mod sorter;
mod transport;
mod writer;

pub(crate) use listing::{BucketList, Listing, ListingKind};
pub(crate) use reader::Reader;
pub(crate) use request::Resource;
pub use transport::{Endpoint, Environment};
pub(crate) use writer::{NewVersion, Writer};
