//! The remote directory that a run creates for its files and removes afterwards.

use hay_command::{CommandError, Output};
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
    /// Uses `prefix`, or a random name under the root. [`Directory::create`] creates the directory.
    pub fn new(runtime: &'a Runtime, client: &'a Client, prefix: Option<&str>) -> Result<Self, CommandError> {
        let path = match prefix {
            Some(prefix) => RemotePath::parse_argument(prefix)?.as_directory(),
            None => RemotePath::parse(&format!("hay-bench-{:08x}/", client.random().u32()))?,
        };
        if path.is_root() {
            return Err(CommandError::usage(
                "--prefix must not be the root, because it is removed at the end",
            ));
        }
        Ok(Self { runtime, client, path })
    }

    pub fn path(&self) -> &RemotePath {
        &self.path
    }

    /// Creates the directory, failing if it exists. A separate existence check could race and take over
    /// another client's directory.
    pub fn create(&self) -> Result<(), CommandError> {
        let created = self.runtime.block_on(self.client.make_new_directory(&self.path));
        created.map_err(|error| match error.code() {
            Some(IsDirectory | NotDirectory | PreconditionFailed) => CommandError::usage(format!(
                "{} already exists; choose another --prefix",
                self.path.display()
            )),
            _ => CommandError::from(error).about(&self.path.display()),
        })
    }

    /// Removes the directory recursively. On failure, prints the command for removing it manually.
    pub fn remove(&self, out: Output) {
        match self.runtime.block_on(self.client.remove(&self.path, true)) {
            Ok(_) => {}
            // Nothing was stored.
            Err(error) if error.code() == Some(NotFound) => {}
            Err(error) => {
                let path = self.path.display();
                out.note(format_args!("hay: {path} could not be removed: {error}; run `hay rm -r {path}`"));
            }
        }
    }
}
