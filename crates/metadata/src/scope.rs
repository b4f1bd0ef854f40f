//! The scope of a narrow token: the part of its key's access that the token keeps. The gateway reads it from the
//! signed token, and sends it with every call. No row stores it.

use hay_common::error::{ErrorCode, Failure};
use hay_common::hashing::Sha256;
use hay_common::ids::{PrincipalId, TenantId};
use serde::{Deserialize, Serialize};

use crate::presigned::PresignedEvent;
use crate::undo::Address;

/// What a narrow token may do in its path. The numbers are part of its signature.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ScopeAccess {
    Read = 0,
    /// Reads, creates and replaces.
    Write = 1,
    /// Only adds new files and directories.
    Create = 2,
}

impl ScopeAccess {
    pub const ALL: [Self; 3] = [Self::Read, Self::Write, Self::Create];

    pub fn name(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::Create => "create",
        }
    }

    pub fn may_read(self) -> bool {
        self != Self::Create
    }

    pub fn may_write(self) -> bool {
        self != Self::Read
    }
}

/// A file or directory in one tree, and what a token may do there. It holds the path's digest in place of its text,
/// so that a caller has a fixed size and can be copied.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Scope {
    /// Covers the tree too.
    path_digest: [u8; 16],
    path_bytes: u32,
    pub access: ScopeAccess,
    /// The limit for each written file.
    pub file_bytes_max: u64,
}

/// The creation or a use of a narrow token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenEvent {
    /// Its `method` is `Upload` for a use that writes, and for the creation of a token that may.
    pub grant: PresignedEvent,
    pub access: ScopeAccess,
    pub file_bytes_max: u64,
}

/// The first half of the SHA-256 of `parts`.
fn digest(parts: &[&[u8]]) -> [u8; 16] {
    let mut hasher = Sha256::new();
    for part in parts {
        hasher.update(part);
    }
    hasher.finalize().first_chunk().copied().unwrap_or_default()
}

impl Scope {
    /// `path` is empty or ends in a slash for a directory, whose descendants are then included.
    pub fn new(tree: TenantId, path: &str, access: ScopeAccess, file_bytes_max: u64) -> Self {
        let path_digest = digest(&[tree.as_bytes(), path.as_bytes()]);
        Self { path_digest, path_bytes: path.len() as u32, access, file_bytes_max }
    }

    /// Whether the scope includes a path. It never includes snapshots, versions or the trash.
    pub fn covers(&self, tree: TenantId, path: &str) -> bool {
        let Some((start, rest)) = path.split_at_checked(self.path_bytes as usize) else { return false };
        let is_directory = start.is_empty() || start.ends_with('/');
        (is_directory || rest.is_empty())
            && !Address::has_prefix(path)
            && digest(&[tree.as_bytes(), start.as_bytes()]) == self.path_digest
    }

    /// # Errors
    /// `forbidden` unless the token may read the path.
    pub fn check_read(&self, tree: TenantId, path: &str) -> Result<(), Failure> {
        if self.access.may_read() { self.check_path(tree, path) } else { Err(self.refusal()) }
    }

    /// # Errors
    /// `forbidden` unless the token may write to the path.
    pub fn check_write(&self, tree: TenantId, path: &str) -> Result<(), Failure> {
        if self.access.may_write() { self.check_path(tree, path) } else { Err(self.refusal()) }
    }

    /// # Errors
    /// `forbidden` unless the scope includes the path.
    pub fn check_path(&self, tree: TenantId, path: &str) -> Result<(), Failure> {
        if self.covers(tree, path) { Ok(()) } else { Err(Self::outside()) }
    }

    /// # Errors
    /// `too_large` if a file with `bytes` would exceed the limit.
    pub fn check_size(&self, bytes: u64) -> Result<(), Failure> {
        let max = self.file_bytes_max;
        if bytes <= max {
            return Ok(());
        }
        let text = format!("the file exceeds the narrow token's limit of {max} bytes; send a smaller one");
        Err(Failure::new(ErrorCode::TooLarge, text))
    }

    /// The error for a path that the scope does not include.
    pub fn outside() -> Failure {
        let text =
            "the path is outside the narrow token's path; use that path as it was issued, or one below it";
        Failure::new(ErrorCode::Forbidden, text)
    }

    /// The error for a request that the token does not allow on any path.
    pub fn refusal(&self) -> Failure {
        let access = self.access.name();
        let text = format!(
            "a narrow token with `{access}` access does not allow this request; see docs/guides/uploads.md"
        );
        Failure::new(ErrorCode::Forbidden, text)
    }

    /// The id under which the token's uploads are stored. Only the tokens of one principal for the same path and
    /// access have the same id, so only they share their uploads, and the limit on their number.
    pub fn uploader(&self, principal: PrincipalId) -> PrincipalId {
        let id = digest(&[principal.as_bytes(), &self.path_digest, &[self.access as u8]]);
        PrincipalId::from_random(u128::from_be_bytes(id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scope_covers_only_its_path_in_its_tree() {
        let (tree, other_tree) = (TenantId::from_random(1), TenantId::from_random(2));
        let paths = ["", "a", "a/", "a/b", "a/b/", "a/b/c", "a/bc", "ab/", "aä", "tenant:/@old/a/b"];
        for (path, expected) in
            [("", &paths[..9]), ("a/", &paths[2..7]), ("a/b", &paths[3..4]), ("a/b/", &paths[4..6])]
        {
            let scope = Scope::new(tree, path, ScopeAccess::Write, 0);
            let covered: Vec<_> = paths.into_iter().filter(|path| scope.covers(tree, path)).collect();
            assert_eq!(covered, expected, "{path:?}");
            assert!(!scope.covers(other_tree, path), "{path:?}");
        }
    }
}
