//! The state with which a gateway issues and verifies credentials.

use std::sync::Arc;

use hay_common::clock::SharedClock;
use hay_common::ids::{KeyId, TenantId};
use hay_common::random::SharedRandom;
use hay_rpc::credential::ClusterKey;
use hay_rpc::secrets::SecretCipher;
use hay_s3::signature::SigningKey;

use super::access_keys::StoredSecret;
use super::caller_cache::CallerCache;
use super::oidc::{Issuers, OidcConfig, Sso};
use super::presigned::{AuditedDownloads, UrlSigner};
use super::s3_sessions::SessionKeys;
use super::tokens::Tokens;

pub(crate) struct Credentials {
    /// Issues and verifies temporary tokens.
    pub(crate) tokens: Tokens,
    pub(crate) url_signer: UrlSigner,
    pub(crate) audited_downloads: AuditedDownloads,
    /// Verifies tokens from external issuers.
    pub(crate) issuers: Issuers,
    pub(crate) sso: Option<Arc<Sso>>,
    /// Encrypts API key secrets for storage in the filer.
    pub(crate) key_secret_cipher: SecretCipher,
    /// The secrets of the access keys that have signed requests.
    pub(crate) s3_secrets: CallerCache<KeyId, Arc<Secret>>,
    pub(crate) s3_sessions: SessionKeys,
    /// The tenant of each API key, by the hash of its token. A key never changes tenant.
    pub(crate) tenant_cache: CallerCache<[u8; 32], TenantId>,
}

/// An access key's secret, with the signing key of its latest request.
pub(crate) struct Secret {
    pub(crate) stored: StoredSecret,
    pub(crate) signing_key: SigningKey,
}

impl Credentials {
    pub(crate) fn new(
        oidc: &OidcConfig,
        key: &ClusterKey,
        clock: &SharedClock,
        random: &SharedRandom,
    ) -> Self {
        Self {
            tokens: Tokens::new(key),
            url_signer: UrlSigner::new(key),
            audited_downloads: AuditedDownloads::default(),
            issuers: Issuers::new(oidc, clock).with_own_tokens(key),
            sso: Sso::new(oidc, key, clock, random).map(Arc::new),
            key_secret_cipher: key.access_key_cipher(),
            s3_secrets: CallerCache::new(),
            s3_sessions: SessionKeys::new(key),
            tenant_cache: CallerCache::new(),
        }
    }

    /// For how long after its creator's last sign-in a link works, if that is limited.
    pub(crate) fn link_idle_ms_max(&self) -> Option<u64> {
        self.sso.as_ref()?.link_max_idle().map(|idle| idle.as_millis() as u64)
    }
}
