//! The stored directory that a run makes for its files, and removes with them.

use hay_command::{Output, Stop};
use hay_common::error::ErrorCode::{IsDirectory, NotDirectory, NotFound, PreconditionFailed};
use hay_http_client::Client;
use hay_http_client::remote::RemotePath;
use tokio::runtime::Runtime;

/// A directory for one run.
pub struct Directory<'a> {
    runtime: &'a Runtime,
    client: &'a Client,
    path: RemotePath,
}

impl<'a> Directory<'a> {
    /// The one that was named, or a new one in the root. It is made by [`Directory::make`].
    pub fn new(runtime: &'a Runtime, client: &'a Client, named: Option<&str>) -> Result<Self, Stop> {
        let path = match named {
            Some(named) => RemotePath::parse(named)?.as_directory(),
            None => RemotePath::parse(&format!("hay-bench-{:08x}/", client.random().u32()))?,
        };
        if path.is_root() {
            return Err(Stop::usage("--prefix can't be the root: it is removed at the end"));
        }
        Ok(Self { runtime, client, path })
    }

    /// Where it is.
    pub fn path(&self) -> &RemotePath {
        &self.path
    }

    /// Makes it, which must be new: looking first and making it later could take another's for its own.
    pub fn make(&self) -> Result<(), Stop> {
        let made = self.runtime.block_on(self.client.make_new_directory(&self.path));
        made.map_err(|error| match error.code() {
            Some(IsDirectory | NotDirectory | PreconditionFailed) => {
                Stop::usage(format!("{} is there already: name another --prefix", self.path.shown()))
            }
            _ => Stop::from(error).about(&self.path.shown()),
        })
    }

    /// Removes it with all that is below, or says how that is done.
    pub fn remove(&self, out: Output) {
        match self.runtime.block_on(self.client.remove(&self.path, true)) {
            Ok(_) => {}
            // Nothing was stored.
            Err(error) if error.code() == Some(NotFound) => {}
            Err(error) => {
                let path = self.path.shown();
                out.note(format_args!("hay: {path} could not be removed: {error}; run `hay rm -r {path}`"));
            }
        }
    }
}
