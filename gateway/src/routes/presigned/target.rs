//! Selects what a download link serves: its own path, or an entry that its directory's archive would contain.
//!
//! `&entry=`, which selects one file below a folder's link, gives no more than the folder's archive. The gateway checks
//! that the creator may list the link's directory recursively, and looks the entry up without following links or
//! mounts.

use hay_common::error::{ErrorCode, Failure};
use hay_common::model::EntryInfo;

use crate::app::App;
use crate::identity::auth::Authenticated;
use crate::message::request::path::TreePath;
use crate::operations::entries::{ListParams, list_directory};
use crate::operations::read::{ChunkPage, Lookup, look_up, refuse_ciphertext};

/// A path that is spelt as the link's own or as one below it.
pub(super) struct Target<'a> {
    root: TreePath,
    /// Relative to the link's path, and empty for that path itself.
    pub(super) entry: &'a str,
    pub(super) path: TreePath,
}

impl<'a> Target<'a> {
    pub(super) fn new(link_path: &str, entry: &'a str) -> Result<Self, Failure> {
        let root = TreePath::parse_unencoded(link_path)?;
        let joined = format!("{link_path}{entry}");
        let path = TreePath::parse_unencoded(&joined)?;
        // At the top of a tree, the prefix `tenant:` would select another tree, a snapshot or the trash.
        let is_in_same_tree = path.as_str() == joined && path.is_address() == root.is_address();
        if is_in_same_tree && (entry.is_empty() || root.is_directory()) {
            Ok(Self { root, entry, path })
        } else {
            Err(not_found())
        }
    }

    pub(super) fn name(&self) -> &str {
        name_of(self.path.as_str())
    }

    pub(super) fn link_name(&self) -> &str {
        name_of(self.root.as_str())
    }

    /// Looks up the entry, which no link or mount may lead to. Returns `None` for the root of a tree.
    pub(super) async fn find(&self, app: &App, caller: Authenticated) -> Result<Option<EntryInfo>, Failure> {
        if self.root.is_directory() {
            // A policy that denies the archive's listing also keeps a visitor from guessing names.
            let directory = &self.listed_directory();
            let params = ListParams { directory, prefix: "", recursive: true, limit: 1, after: None };
            list_directory(app, &caller, params).await?;
        }
        if self.path.is_root() {
            return Ok(None);
        }
        let lookup = Lookup::new(self.path.as_str().to_owned(), caller);
        let found = look_up(app, lookup, ChunkPage::at(0).limit(0)).await?;
        let entry = found.ok_or_else(not_found)?.entry;
        refuse_ciphertext(&entry)?;
        Ok(Some(entry))
    }

    /// The directory that the archive must list to reach the entry. At the top of a tree, that is its bucket.
    fn listed_directory(&self) -> String {
        let (original, _) = self.root.clone().split_source();
        match self.entry.split_once('/') {
            Some((bucket, _)) if original.is_root() => format!("{}{bucket}/", self.root.as_str()),
            _ => self.root.as_str().to_owned(),
        }
    }
}

/// Returns the last segment of a path, or a placeholder for the root.
pub(super) fn name_of(path: &str) -> &str {
    path.trim_end_matches('/').rsplit('/').next().filter(|name| !name.is_empty()).unwrap_or("files")
}

fn not_found() -> Failure {
    Failure::new(ErrorCode::NotFound, "the link has no such entry")
}
