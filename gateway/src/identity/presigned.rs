//! Signs and verifies presigned URLs, each of which acts as its key for one operation on one path.
//!
//! ```text
//! The query parameter `signature` is, in unpadded base64url:
//! version (1) │ salt (16) │ purpose (1) │ tree (16) │ expiry in ms (8) │ masked (32) │ tag (32)
//! Before the salt, version 4 has a deadline in ms (8), and version 5 has that and a directory's id (16).
//! Version 6 is a [narrow token](super::narrow), with its access (1), size limit (8) and prefix's hash (8) there.
//!
//! masked = SHA-256 of the key's own token ⊕ HMAC-SHA-256(cluster masking secret, salt)
//! tag    = HMAC-SHA-256(cluster signing secret, all preceding fields ‖ cluster id ‖ decoded path)
//! ```
//!
//! The tree is zero for the key's own. The first 8 bytes of the salt are the URL's id in the audit log. The
//! two secrets differ from those of [`crate::identity::tokens`], so a signature is never a valid bearer token.
//!
//! ```text
//! The proof that a visitor has given a link's password is, in unpadded base64url:
//! expiry in ms (8) │ HMAC-SHA-256(cluster signing secret, "unlocked" ‖ salt ‖ the URL's expiry ‖ expiry)
//! ```

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hay_cluster_client::filer::{Idempotency, PresignedEvent, PresignedMethod};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{ClusterId, EntryId, TenantId};
use hay_common::random::Random;
use hay_rpc::credential::ClusterKey;
use parking_lot::Mutex;
use ring::hmac;
use tokio::sync::OnceCell;

use crate::identity::token_terms::TokenTerms;
use crate::identity::tokens::{AcceptedKeys, TokenKeys, mask};
use crate::limits::{PRESIGNED_AUDIT_CACHE_MAX, PRESIGNED_AUDIT_INTERVAL};

const TAG_BYTES: usize = 32;
/// Stands for [`Purpose::Upload`] in the signature of a folder's link, so that a gateway that would take the path for
/// a file's refuses the link.
const FOLDER_UPLOAD: u8 = 3;

/// The version of a signature. A gateway refuses those that it does not know, and so never skips a newer check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum UrlKind {
    Presigned,
    PublicLink,
    /// A public link with a password.
    ProtectedLink,
    /// A presigned URL of a directory.
    Archive {
        /// The expiry that was requested. If the link policy has shortened the URL's lifetime, an archive that starts
        /// in time runs until then.
        deadline_ms: u64,
        /// The only directory that the URL serves. `None` for the root, which no other can replace.
        directory: Option<EntryId>,
    },
    /// A narrow token, which is never valid in a URL.
    Token(TokenTerms),
}

impl UrlKind {
    fn encode(self) -> Vec<u8> {
        match self {
            Self::Presigned => vec![1],
            Self::PublicLink => vec![2],
            Self::ProtectedLink => vec![3],
            Self::Archive { deadline_ms, directory: None } => {
                [[4].as_slice(), &deadline_ms.to_be_bytes()].concat()
            }
            Self::Archive { deadline_ms, directory: Some(id) } => {
                [[5].as_slice(), &deadline_ms.to_be_bytes(), id.as_bytes()].concat()
            }
            Self::Token(terms) => [vec![6], terms.encode()].concat(),
        }
    }

    /// Also returns the remaining fields.
    fn decode(fields: &[u8]) -> Option<(Self, &[u8])> {
        match fields.split_first()? {
            (1, rest) => Some((Self::Presigned, rest)),
            (2, rest) => Some((Self::PublicLink, rest)),
            (3, rest) => Some((Self::ProtectedLink, rest)),
            (4, rest) => {
                let (deadline, rest) = rest.split_first_chunk()?;
                Some((Self::Archive { deadline_ms: u64::from_be_bytes(*deadline), directory: None }, rest))
            }
            (5, rest) => {
                let (deadline, rest) = rest.split_first_chunk()?;
                let (id, rest) = rest.split_first_chunk::<16>()?;
                let directory = Some(EntryId::from_slice(id)?);
                Some((Self::Archive { deadline_ms: u64::from_be_bytes(*deadline), directory }, rest))
            }
            (6, rest) => TokenTerms::decode(rest).map(|(terms, rest)| (Self::Token(terms), rest)),
            _ => None,
        }
    }
}

/// What a URL is for. The numbers are part of its signature.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    Download = 0,
    /// A download that a browser may display.
    View = 1,
    Upload = 2,
}

/// The access that a presigned URL gives.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Grant {
    /// Random. It also salts the mask.
    pub(crate) salt: Salt,
    pub(crate) token_hash: [u8; 32],
    /// The tree that has the path, if not the key's own.
    pub(crate) tree: Option<TenantId>,
    /// A path without links. It ends in a slash for a directory.
    pub(crate) path: String,
    pub(crate) purpose: Purpose,
    pub(crate) expires_ms: u64,
    pub(crate) kind: UrlKind,
}

/// The random part of a signature.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Salt(u128);

impl Salt {
    pub(crate) fn generate(random: &dyn Random) -> Self {
        Self(random.u128())
    }
}

impl Grant {
    /// Whether the URL is valid only while the filer has its row.
    pub(crate) fn is_public_link(&self) -> bool {
        matches!(self.kind, UrlKind::PublicLink | UrlKind::ProtectedLink)
    }

    /// Whether the URL accepts any number of files into a directory.
    pub(crate) fn is_folder_upload(&self) -> bool {
        self.purpose == Purpose::Upload && (self.path.is_empty() || self.path.ends_with('/'))
    }

    pub(crate) fn is_token(&self) -> bool {
        matches!(self.kind, UrlKind::Token(_))
    }

    pub(crate) fn has_password(&self) -> bool {
        self.kind == UrlKind::ProtectedLink
    }

    /// The salt of the password's hash. The filer stores only half of it, as the id.
    pub(crate) fn password_salt(&self) -> String {
        format!("public link {:032x}", self.salt.0)
    }

    /// When a running archive is cut off, in Unix milliseconds.
    pub(crate) fn deadline_ms(&self) -> u64 {
        match self.kind {
            UrlKind::Archive { deadline_ms, .. } => deadline_ms,
            _ => self.expires_ms,
        }
    }

    /// The directory to which a presigned URL is bound.
    pub(crate) fn directory(&self) -> Option<EntryId> {
        match self.kind {
            UrlKind::Archive { directory, .. } => directory,
            _ => None,
        }
    }

    /// The bytes that a proof signs. The first is no [`UrlKind`], so a proof is never a signature.
    fn proof_message(&self, expiry: [u8; 8]) -> Vec<u8> {
        [b"unlocked".as_slice(), &self.salt.0.to_be_bytes(), &self.expires_ms.to_be_bytes(), &expiry].concat()
    }

    /// The URL's id in the audit log.
    pub(crate) fn id(&self) -> u64 {
        (self.salt.0 >> 64) as u64
    }

    /// Describes the URL's creation or use for the audit log.
    pub(crate) fn event(&self, is_use: bool) -> PresignedEvent {
        let method = match self.purpose {
            Purpose::Download | Purpose::View => PresignedMethod::Download,
            Purpose::Upload => PresignedMethod::Upload,
        };
        PresignedEvent { id: self.id(), path: self.path.clone(), method, expires_ms: self.expires_ms, is_use }
    }
}

/// Signs and verifies presigned URLs.
pub(crate) struct UrlSigner {
    cluster: ClusterId,
    keys: AcceptedKeys,
    /// The same on all gateways, even during a rotation. A salt is not secret.
    salt_key: hmac::Key,
}

impl UrlSigner {
    pub(crate) fn new(key: &ClusterKey) -> Self {
        const KIND: &str = "presigned URLs";
        let salt_key = TokenKeys::new(key.seeds().original(), KIND).masking;
        Self { cluster: key.cluster(), keys: AcceptedKeys::new(key, KIND), salt_key }
    }

    /// Returns the same salt for every repetition of a request. No mask has an input of this length.
    pub(crate) fn repeatable_salt(&self, request: &Idempotency) -> Salt {
        let tag =
            hmac::sign(&self.salt_key, &[request.fingerprint.as_slice(), request.key.as_bytes()].concat());
        Salt(tag.as_ref().first_chunk().copied().map_or(0, u128::from_be_bytes))
    }

    /// Returns the value of the `signature` parameter.
    pub(crate) fn sign(&self, grant: &Grant) -> String {
        let salt = grant.salt.0.to_be_bytes();
        let mut fields = grant.kind.encode();
        fields.extend(salt);
        fields.push(if grant.is_folder_upload() { FOLDER_UPLOAD } else { grant.purpose as u8 });
        fields.extend(grant.tree.map_or([0; 16], |tree| *tree.as_bytes()));
        fields.extend(grant.expires_ms.to_be_bytes());
        fields.extend(mask(&self.keys.current.masking, grant.token_hash, &salt));
        let tag = hmac::sign(&self.keys.current.signing, &self.message(&fields, &grant.path));
        fields.extend(tag.as_ref());
        URL_SAFE_NO_PAD.encode(fields)
    }

    /// Verifies a signature for the decoded `path`.
    ///
    /// # Errors
    /// Returns `unauthenticated` if it is forged, for another path or cluster, or expired.
    pub(crate) fn verify(&self, path: &str, signature: &str, now_ms: u64) -> Result<Grant, Failure> {
        match self.read(path, signature).filter(|grant| !grant.is_token()) {
            Some(grant) if now_ms < grant.expires_ms => Ok(grant),
            Some(_) => {
                Err(Failure::new(ErrorCode::Unauthenticated, "this link has expired; ask for a new one"))
            }
            None => Err(Failure::new(
                ErrorCode::Unauthenticated,
                "this link is not valid; check that it was copied completely and unchanged",
            )),
        }
    }

    /// Returns a proof that its holder has given the link's password.
    pub(crate) fn sign_proof(&self, grant: &Grant, expires_ms: u64) -> String {
        let expiry = expires_ms.to_be_bytes();
        let tag = hmac::sign(&self.keys.current.signing, &grant.proof_message(expiry));
        URL_SAFE_NO_PAD.encode([expiry.as_slice(), tag.as_ref()].concat())
    }

    pub(crate) fn is_valid_proof(&self, grant: &Grant, proof: &[u8], now_ms: u64) -> bool {
        let bytes = URL_SAFE_NO_PAD.decode(proof).unwrap_or_default();
        let Some((expiry, tag)) = bytes.split_first_chunk() else { return false };
        now_ms < u64::from_be_bytes(*expiry) && self.keys.verify(&grant.proof_message(*expiry), tag).is_some()
    }

    fn message(&self, fields: &[u8], path: &str) -> Vec<u8> {
        [fields, self.cluster.as_bytes(), path.as_bytes()].concat()
    }

    pub(super) fn read(&self, path: &str, signature: &str) -> Option<Grant> {
        let bytes = URL_SAFE_NO_PAD.decode(signature).ok()?;
        let (fields, tag) = bytes.split_last_chunk::<TAG_BYTES>()?;
        let keys = self.keys.verify(&self.message(fields, path), tag)?;
        let (kind, rest) = UrlKind::decode(fields)?;
        let (salt, rest) = rest.split_first_chunk::<16>()?;
        let (purpose, rest) = rest.split_first()?;
        let (tree, rest) = rest.split_first_chunk::<16>()?;
        let (expires, masked) = rest.split_first_chunk::<8>()?;
        let purpose = if *purpose == FOLDER_UPLOAD { Purpose::Upload as u8 } else { *purpose };
        let purposes = [Purpose::Download, Purpose::View, Purpose::Upload];
        Some(Grant {
            salt: Salt(u128::from_be_bytes(*salt)),
            // This also fixes the fields' length, so no byte can move between them and the path.
            token_hash: mask(&keys.masking, masked.try_into().ok()?, salt),
            tree: if *tree == [0; 16] { None } else { Some(TenantId::from_slice(tree)?) },
            path: path.to_owned(),
            purpose: purposes.into_iter().find(|known| *known as u8 == purpose)?,
            expires_ms: u64::from_be_bytes(*expires),
            kind,
        })
    }
}

/// A cell that is set once a download is in the audit log.
type Recorded = Arc<OnceCell<()>>;

/// The URLs whose download was recently audited, with the monotonic time. A video player sends hundreds of
/// requests for one viewing.
#[derive(Default)]
pub(crate) struct AuditedDownloads(Mutex<HashMap<u64, (Duration, Recorded)>>);

impl AuditedDownloads {
    /// Returns the cell for a URL's current interval. Concurrent requests share it, and so share one record.
    pub(crate) fn cell(&self, id: u64, now: Duration) -> Recorded {
        let mut cache = self.0.lock();
        if let Some((since, cell)) = cache.get(&id)
            && now < *since + PRESIGNED_AUDIT_INTERVAL
        {
            return Arc::clone(cell);
        }
        if cache.len() >= PRESIGNED_AUDIT_CACHE_MAX {
            // Forgetting causes additional records, never missing ones.
            cache.clear();
        }
        let cell = Recorded::default();
        cache.insert(id, (now, Arc::clone(&cell)));
        cell
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn signer(seed: u8) -> UrlSigner {
        UrlSigner::new(&ClusterKey::from_seed(ClusterId::from_random(3), &[seed; 32]).unwrap())
    }

    fn grant(purpose: Purpose, tree: Option<TenantId>) -> Grant {
        Grant {
            salt: Salt(7 << 64),
            token_hash: [0xab; 32],
            tree,
            path: "a/b".into(),
            purpose,
            expires_ms: 1_000,
            kind: if tree.is_some() { UrlKind::ProtectedLink } else { UrlKind::Presigned },
        }
    }

    #[test]
    fn signature_is_valid_for_its_path_and_cluster_until_expiry() {
        for purpose in [Purpose::Download, Purpose::View, Purpose::Upload] {
            for tree in [None, Some(TenantId::from_random(5))] {
                let grant = grant(purpose, tree);
                let signature = signer(1).sign(&grant);
                assert!(signer(1).verify("a/b", &signature, 999).unwrap() == grant);
                for (seed, path, now_ms) in [(1, "a/b", 1_000), (2, "a/b", 0), (1, "a/b/", 0), (1, "a/", 0)] {
                    assert!(signer(seed).verify(path, &signature, now_ms).is_err(), "{seed} {path} {now_ms}");
                }
            }
        }
    }

    #[test]
    fn changed_or_truncated_signature_is_refused() {
        let signer = signer(1);
        let bytes = URL_SAFE_NO_PAD.decode(signer.sign(&grant(Purpose::Download, None))).unwrap();
        assert!(!bytes.windows(8).any(|part| part == [0xab; 8]), "the key's hash is masked");
        let is_refused = |bytes: &[u8]| signer.verify("a/b", &URL_SAFE_NO_PAD.encode(bytes), 0).is_err();
        for at in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[at] ^= 2;
            assert!(is_refused(&changed) && is_refused(&bytes[..at]), "byte {at}");
        }
    }

    #[test]
    fn proof_is_valid_for_its_link_and_cluster_until_expiry() {
        let link = grant(Purpose::Download, None);
        let proof = signer(1).sign_proof(&link, 500).into_bytes();
        assert!(signer(1).is_valid_proof(&link, &proof, 499));
        assert!(!signer(1).is_valid_proof(&link, &proof, 500));
        assert!(!signer(2).is_valid_proof(&link, &proof, 0));
        assert!((0..proof.len()).all(|end| !signer(1).is_valid_proof(&link, &proof[..end], 0)));
        assert!(!signer(1).is_valid_proof(&Grant { salt: Salt(8), ..link }, &proof, 0));
    }

    #[test]
    fn shortened_archive_must_start_before_its_expiry_but_runs_on() {
        let signature = signer(1).sign(&Grant {
            kind: UrlKind::Archive { deadline_ms: 5_000, directory: Some(EntryId::from_random(9)) },
            ..grant(Purpose::Download, None)
        });
        assert_eq!(signer(1).verify("a/b", &signature, 999).unwrap().deadline_ms(), 5_000);
        assert!(signer(1).verify("a/b", &signature, 1_000).is_err());
    }

    #[test]
    fn download_is_audited_again_after_the_interval() {
        let downloads = AuditedDownloads::default();
        downloads.cell(1, Duration::ZERO).set(()).unwrap();
        assert!(downloads.cell(1, PRESIGNED_AUDIT_INTERVAL / 2).initialized());
        assert!(!downloads.cell(2, Duration::ZERO).initialized());
        assert!(!downloads.cell(1, PRESIGNED_AUDIT_INTERVAL).initialized());
        for id in 0..=PRESIGNED_AUDIT_CACHE_MAX as u64 {
            downloads.cell(id, Duration::ZERO);
        }
        assert!(downloads.0.lock().len() <= PRESIGNED_AUDIT_CACHE_MAX);
    }
}
