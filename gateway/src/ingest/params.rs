//! The parameters of a file write, and the filer commands built from them.

use hay_client::filer::{Attributes, Condition, Idempotency, NewIds, PutFile};
use hay_common::ids::{ContentHash, TenantId};
use hay_common::model::Md5;

use crate::fingerprint::Fingerprint;

/// Everything about a file write except its bytes.
#[derive(Clone)]
pub(crate) struct PutParams {
    pub(crate) path: String,
    /// If `path` contains a link, the resolved path in the destination's tree.
    pub(crate) link_target: Option<String>,
    /// See [`crate::auth::Authenticated::tree`].
    pub(crate) tree: Option<TenantId>,
    pub(crate) condition: Condition,
    pub(crate) attributes: Attributes,
    pub(crate) idempotency_key: Option<String>,
    /// SHA-256 of the whole body, if the client sent one.
    pub(crate) digest: Option<[u8; 32]>,
    /// Set once the body has been received, if the gateway computes it.
    pub(crate) md5: Option<Md5>,
    pub(crate) ids: NewIds,
}

impl PutParams {
    /// Builds the command that commits the file.
    pub(crate) fn commit_command(&self, content_hash: ContentHash) -> PutFile {
        let idempotency = self
            .idempotency_key
            .as_ref()
            .map(|key| Idempotency { key: key.clone(), fingerprint: self.fingerprint(content_hash) });
        PutFile {
            condition: self.condition.clone(),
            idempotency,
            ..PutFile::new(self.destination(), self.attributes.clone(), self.ids)
        }
    }

    /// Builds the filer's `Begin` request, which checks the write before its content is known. With an
    /// idempotency key, preconditions are checked only at commit, so that a retry does not fail on the effect
    /// of its first attempt.
    pub(crate) fn begin_command(&self) -> PutFile {
        let condition = match self.idempotency_key {
            Some(_) => Condition::default(),
            None => self.condition.clone(),
        };
        PutFile {
            condition,
            idempotency: self.idempotency_key.as_deref().map(Idempotency::without_fingerprint),
            ..PutFile::new(self.destination(), self.attributes.clone(), self.ids)
        }
    }

    /// The path that is written, after following any link.
    pub(super) fn destination(&self) -> String {
        self.link_target.as_ref().unwrap_or(&self.path).clone()
    }

    fn fingerprint(&self, content_hash: ContentHash) -> [u8; 32] {
        Fingerprint::new("PUT")
            .in_tree(self.tree)
            .with(self.path.as_bytes())
            .with_condition(&self.condition)
            .with_attributes(&self.attributes)
            .with(&content_hash.0)
            .finish()
    }
}
