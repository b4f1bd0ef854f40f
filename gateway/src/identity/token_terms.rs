//! The fields that a [narrow token](super::narrow) adds to a presigned grant.

use hay_cluster_client::filer::scope::ScopeAccess;
use hay_common::hashing::Sha256;

/// What a token's signature has beyond that of a URL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TokenTerms {
    pub(crate) access: ScopeAccess,
    pub(crate) file_bytes_max: u64,
    pub(crate) tree_prefix: PrefixHash,
}

impl TokenTerms {
    pub(super) fn encode(self) -> Vec<u8> {
        [[self.access as u8].as_slice(), &self.file_bytes_max.to_be_bytes(), &self.tree_prefix.0].concat()
    }

    /// Also returns the remaining fields.
    pub(super) fn decode(fields: &[u8]) -> Option<(Self, &[u8])> {
        let (access, rest) = fields.split_first()?;
        let access = ScopeAccess::ALL.into_iter().find(|known| *known as u8 == *access)?;
        let (bytes_max, rest) = rest.split_first_chunk()?;
        let (tree_prefix, rest) = rest.split_first_chunk()?;
        let file_bytes_max = u64::from_be_bytes(*bytes_max);
        Some((Self { access, file_bytes_max, tree_prefix: PrefixHash(*tree_prefix) }, rest))
    }
}

/// Stands for the prefix with which requests name the token's tree, such as `shared/lab/`. It only recognises the
/// spelling: a request never reaches another tree than the signed one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PrefixHash([u8; 8]);

impl PrefixHash {
    pub(crate) fn of(tree_prefix: &str) -> Self {
        Self(Sha256::digest(tree_prefix).first_chunk().copied().unwrap_or_default())
    }
}
