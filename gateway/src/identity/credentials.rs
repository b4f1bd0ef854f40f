//! The state with which a gateway issues and verifies credentials.

use std::sync::Arc;

use hay_common::clock::SharedClock;
use hay_common::random::SharedRandom;
use hay_proto::rpc::credential::ClusterKey;
use hay_proto::rpc::secrets::SecretCipher;

use super::oidc::{Issuers, OidcConfig, Sso};
use super::presigned::{AuditedDownloads, UrlSigner};
use super::s3_secrets::SecretCache;
use super::s3_sessions::SessionKeys;
use super::tenant_cache::TenantCache;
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
    pub(crate) s3_secrets: SecretCache,
    pub(crate) s3_sessions: SessionKeys,
    pub(crate) tenant_cache: TenantCache,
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
            s3_secrets: SecretCache::default(),
            s3_sessions: SessionKeys::new(key),
            tenant_cache: TenantCache::default(),
        }
    }

    /// For how long after its creator's last sign-in a link works, if that is limited.
    pub(crate) fn link_idle_ms_max(&self) -> Option<u64> {
        self.sso.as_ref()?.link_max_idle().map(|idle| idle.as_millis() as u64)
    }
}
