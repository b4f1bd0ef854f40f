//! One of the two directories of a mirror, with its client.

use hay_common::error::{ErrorCode, Remedy};
use hay_http_client::remote::RemotePath;
use hay_http_client::{ApiError, Client, WriteOptions};
use hay_transfer_types::{Error, ErrorKind};

use crate::plan::filter::parents;
use crate::store::history::source_id;
use crate::tree::sync::scan::not_a_directory;

/// The name in the target directory's user metadata under which a following mirror keeps its position.
pub const POSITION_KEY: &str = "hay-mirror-position";

#[derive(Clone)]
pub struct Site {
    pub client: Client,
    pub root: RemotePath,
    /// Names the directory in errors.
    pub label: String,
    /// The run with which a mirror writes a fenced target.
    pub(super) run: Option<u64>,
}

impl Site {
    pub fn new(client: Client, root: &RemotePath, label: String) -> Self {
        Self { client, root: root.as_directory(), label, run: None }
    }

    /// Whether the directory is in a snapshot or in the trash.
    pub fn is_saved(&self) -> bool {
        self.root.original() != self.root.as_str()
    }

    /// Names the directory in the fence of its mirror's target, without revealing its path to the readers there.
    /// A snapshot has the id of its original.
    pub async fn id(&self) -> Result<String, Error> {
        let caller = self.client.whoami().await.map_err(|error| self.error(error))?;
        Ok(source_id(&caller.tenant.to_string(), &format!("/{}", self.root.original())))
    }

    pub fn path(&self, relative: &str) -> Result<RemotePath, Error> {
        let path = self.root.join(relative)?;
        if self.root.original().is_empty() && (relative.starts_with("tenant:") || relative.starts_with('/')) {
            return Err(Error::local(
                "in the root directory, this name would refer to another path; rename it or exclude it",
            ));
        }
        Ok(path)
    }

    pub fn error(&self, error: ApiError) -> Error {
        Error::from(error).about(&self.label)
    }

    /// Returns `None` if the store says that the path does not exist.
    pub fn found<T>(&self, result: Result<T, ApiError>) -> Result<Option<T>, Error> {
        match result {
            Ok(found) => Ok(Some(found)),
            Err(error) => match error.code() {
                Some(ErrorCode::NotFound | ErrorCode::NotDirectory) => Ok(None),
                _ => Err(self.error(error)),
            },
        }
    }

    /// Replaces the root by its real path if it leads through a link, because the change feed has real paths.
    pub async fn resolve(&mut self) -> Result<(), Error> {
        let root = self.root.as_str().to_owned();
        let ancestors: Vec<&str> = parents(&root).filter(|_| !self.is_saved()).collect();
        for ancestor in ancestors.into_iter().rev() {
            let directory = RemotePath::parse(ancestor)?.as_directory();
            let Some((_, real)) = self.found(self.client.resolve_node(&directory).await)? else { continue };
            if let Some(real) = real {
                self.root = real.join(root.strip_prefix(directory.as_str()).unwrap_or_default())?;
            }
            break;
        }
        Ok(())
    }

    /// Every path looks deleted to a caller that has lost its access. So this check follows each listing.
    pub async fn check_root(&self) -> Result<(), Error> {
        match self.client.first_entry(&self.root, "").await {
            Err(error) if error.code() == Some(ErrorCode::NotDirectory) => {
                Err(not_a_directory().about(&self.label))
            }
            listed => self.found(listed)?.map(drop).ok_or_else(|| self.missing()),
        }
    }

    pub fn missing(&self) -> Error {
        let message = format!(
            "{}: no such directory, or no access to it; nothing more is deleted. Check the path and the key's grants",
            self.label
        );
        Error::new(ErrorKind::Server(ErrorCode::NotFound), message)
    }

    pub async fn make_root(&self) -> Result<(), Error> {
        if self.found(self.client.node(&self.root).await)?.is_some() {
            return Ok(());
        }
        self.client.make_directory(&self.root).await.map_err(|error| self.error(error))
    }

    /// Lets the next mirror without a state file begin as if the directory had never been a target.
    pub async fn forget_position(&self) -> Result<(), Error> {
        let node = self.client.node(&self.root).await.map_err(|error| self.error(error))?;
        // The root of a tree refuses any change of metadata.
        if !node.attributes.metadata.contains_key(POSITION_KEY) {
            return Ok(());
        }
        let removed = self.client.remove_metadata(&self.root, &[POSITION_KEY]).await;
        removed.map(drop).map_err(|error| self.error(error))
    }

    /// Whether one directory contains the other. Addresses and tenant ids do not identify a tree, since a store
    /// has many addresses and a restored copy has the same ids. But only one tree accepts a cursor.
    pub async fn overlaps(&self, other: &Self) -> Result<bool, Error> {
        let [one, another] = [&self.root, &other.root].map(path_in_tree);
        if self.is_saved() || !(one.starts_with(another) || another.starts_with(one)) {
            return Ok(false);
        }
        let accepted = self.client.with_retries(|| async {
            let cursor = self.client.changes(&self.root, None, 0).await?.next;
            other.client.changes(&other.root, Some(&cursor), 0).await
        });
        match accepted.await {
            Err(error) if error.is_transient() => Err(error.into()),
            accepted => Ok(accepted.is_ok()),
        }
    }
}

/// The options for every change below the directory `target`. A link or a mount can appear there after
/// any listing, so only the store can rule one out.
pub fn write_options(target: &Site) -> WriteOptions {
    let mut options = WriteOptions::default();
    options.mirror = target.run;
    options.no_follow = true;
    // No other directory can contain a mount, and a deeper one may be in a shared namespace on purpose.
    options.no_follow_mounts = matches!(path_in_tree(&target.root), "" | "shared/");
    options
}

/// Whether the store has a fault that can pass.
pub fn is_outage(error: &Error) -> bool {
    match error.kind {
        ErrorKind::Http(status) => status >= 500,
        ErrorKind::Server(code) => code.remedy() == Remedy::RetryLater,
        _ => false,
    }
}

fn path_in_tree(root: &RemotePath) -> &str {
    let path = root.as_str();
    path.split_once('/').filter(|_| root.tenant().is_some()).map_or(path, |(_, rest)| rest)
}
