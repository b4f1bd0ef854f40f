//! The remote directory that a run creates for its files and removes afterwards.

use hay_command::{Output, Stop};
use hay_common::error::ErrorCode::{IsDirectory, NotDirectory, NotFound, PreconditionFailed};
use hay_http_client::Client;
use hay_http_client::remote::RemotePath;
use tokio::runtime::Runtime;

pub struct Directory<'a> {
    runtime: &'a Runtime,
    client: &'a Client,
    path: RemotePath,
}

impl<'a> Directory<'a> {
    /// Uses `named`, or a random name under the root. [`Directory::make`] creates the directory.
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

    pub fn path(&self) -> &RemotePath {
        &self.path
    }

    /// Creates the directory, failing if it exists. A separate existence check could race and take over
    /// another client's directory.
    pub fn make(&self) -> Result<(), Stop> {
        let made = self.runtime.block_on(self.client.make_new_directory(&self.path));
        made.map_err(|error| match error.code() {
            Some(IsDirectory | NotDirectory | PreconditionFailed) => {
                Stop::usage(format!("{} is there already: name another --prefix", self.path.shown()))
            }
            _ => Stop::from(error).about(&self.path.shown()),
        })
    }

    /// Removes the directory recursively. On failure, prints the command for removing it manually.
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
