//! Request fingerprints for idempotency keys. The filer stores them, so their inputs must not change between
//! releases.

use hay_cluster_client::filer::labels::NewLabels;
use hay_cluster_client::filer::{Attributes, Condition};
use hay_common::ids::TenantId;
use sha2::{Digest, Sha256};

/// A SHA-256 of a request's parameters, which detects a key being reused for a different request.
#[derive(Clone)]
pub(crate) struct Fingerprint(Sha256);

impl Fingerprint {
    /// Starts a fingerprint with the operation's name.
    pub(crate) fn new(operation: &str) -> Self {
        Self(Sha256::new()).with(operation.as_bytes())
    }

    /// Adds a part. Its length prefix distinguishes `ab`, `c` from `a`, `bc`.
    pub(crate) fn with(mut self, part: &[u8]) -> Self {
        self.0.update((part.len() as u64).to_le_bytes());
        self.0.update(part);
        self
    }

    /// Adds the target tree, if it is not the caller's own.
    pub(crate) fn in_tree(self, tree: Option<TenantId>) -> Self {
        match tree {
            None => self,
            Some(tree) => self.with(b"tree").with(tree.as_bytes()),
        }
    }

    /// Adds the content type and user metadata.
    pub(crate) fn with_attributes(mut self, attributes: &Attributes) -> Self {
        self = match &attributes.content_type {
            Some(content_type) => self.with(b"typed").with(content_type.as_bytes()),
            None => self.with(b"untyped"),
        };
        for (name, value) in &attributes.user_metadata {
            self = self.with(name.as_bytes()).with(value.as_bytes());
        }
        self
    }

    /// Adds stated labels. A write without any keeps the fingerprint that it had in earlier releases.
    pub(crate) fn with_labels(mut self, labels: Option<&NewLabels>) -> Self {
        let Some(NewLabels::Stated(labels)) = labels else { return self };
        for (header, value) in &labels.headers {
            self = self.with(b"header").with(&[*header as u8]).with(value.as_bytes());
        }
        for (name, value) in labels.tags.iter().flatten() {
            self = self.with(b"tag").with(name.as_bytes()).with(value.as_bytes());
        }
        self.with(b"labels").with(&[u8::from(labels.runs_scripts)])
    }

    /// Adds the preconditions.
    pub(crate) fn with_condition(mut self, condition: &Condition) -> Self {
        self = self.with(&[u8::from(condition.if_match_any), u8::from(condition.if_none_match_any)]);
        for (name, hashes) in [(b"m", &condition.if_match), (b"n", &condition.if_none_match)] {
            for hash in hashes {
                self = self.with(name).with(&hash.0);
            }
        }
        self
    }

    pub(crate) fn finish(self) -> [u8; 32] {
        self.0.finalize().into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn part_boundaries_affect_the_fingerprint() {
        let one = Fingerprint::new("PUT").with(b"ab").with(b"c").finish();
        let two = Fingerprint::new("PUT").with(b"a").with(b"bc").finish();
        assert_ne!(one, two);
    }
}
