//! Provides the stored key of the root credentials, before the gateway serves its first request.

use hay_cluster_client::filer::{Access, Caller, Change, KeyQuery, NewKey, TokenHash};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{KeyId, PrincipalId, TenantId};
use hay_common::limits::KEYS_PER_TENANT_MAX;
use hay_s3::access_key::AccessKey;

use crate::config::GatewayDeps;
use crate::identity::access_keys::{encrypt_imported, fetch};
use crate::identity::root_key::{RootKey, digest};

/// The key's name in the administrator's tenant.
const KEY_NAME: &str = "minio-root";

impl RootKey {
    /// Creates the stored key if it is missing. If the credentials have changed, rotates it, which ends the sessions
    /// and URLs that the old ones obtained.
    ///
    /// # Errors
    /// Fails if the filer is unavailable, or refuses the token.
    pub async fn register(
        credentials: AccessKey,
        deps: &GatewayDeps,
        administrator: TokenHash,
    ) -> Result<Self, Failure> {
        let token = stored_token(&credentials, deps, Caller::from(&administrator)).await.map_err(explain)?;
        let key = Self { credentials, token };
        if let Some(warning) = key.warning() {
            tracing::warn!("{warning}");
        }
        Ok(key)
    }

    /// Whether `credentials` are the ones that were registered last.
    ///
    /// # Errors
    /// Fails like [`Self::register`].
    pub async fn is_registered(
        credentials: &AccessKey,
        deps: &GatewayDeps,
        administrator: TokenHash,
    ) -> Result<bool, Failure> {
        let (_, stored) = find(credentials, deps, Caller::from(&administrator)).await.map_err(explain)?;
        Ok(matches!(stored, Stored::Same(_)))
    }
}

/// How the stored key relates to some credentials.
enum Stored {
    Missing,
    Different,
    Same(TokenHash),
}

/// The stored secret ends with this, which shows whether the credentials have changed.
fn suffix(credentials: &AccessKey) -> String {
    hex::encode(digest(credentials))
}

/// Looks up the stored key in the caller's tenant.
async fn find(
    credentials: &AccessKey,
    deps: &GatewayDeps,
    caller: Caller,
) -> Result<(TenantId, Stored), Failure> {
    let tenant = deps.filer.whoami(caller).await?.principal.tenant;
    let query = KeyQuery { tenant, after: String::new(), limit: KEYS_PER_TENANT_MAX };
    let (keys, _) = deps.filer.call(caller, query).await?;
    let Some(existing) = keys.iter().find(|key| key.name == KEY_NAME) else {
        return Ok((tenant, Stored::Missing));
    };
    if let Some(id) = existing.id
        && let Some(stored) = fetch(&deps.filer, &deps.key, id).await?
        && stored.secret.ends_with(suffix(credentials).as_bytes())
    {
        return Ok((tenant, Stored::Same(TokenHash(stored.token_hash))));
    }
    Ok((tenant, Stored::Different))
}

async fn stored_token(
    credentials: &AccessKey,
    deps: &GatewayDeps,
    caller: Caller,
) -> Result<TokenHash, Failure> {
    let (tenant, stored) = find(credentials, deps, caller).await?;
    if let Stored::Same(token) = stored {
        return Ok(token);
    }
    let replacement = AccessKey {
        id: KeyId::from_random(deps.random.u128()).to_string(),
        secret: format!("{:032x}{}", deps.random.u128(), suffix(credentials)),
    };
    let secret = encrypt_imported(&replacement, &deps.key, deps.random.as_ref())?;
    let token = secret.token;
    let name = KEY_NAME.to_owned();
    let change = match stored {
        Stored::Different | Stored::Same(_) => Change::RotateKey { tenant, name, secret, overlap_ms: 0 },
        Stored::Missing => Change::MakeKey(NewKey {
            tenant,
            name,
            user: None,
            principal: PrincipalId::from_random(deps.random.u128()),
            access: Access::Write,
            secret,
            ends_ms: None,
        }),
    };
    deps.filer.administer(caller, change, None).await?;
    tracing::info!(key = KEY_NAME, "root credentials registered");
    Ok(token)
}

fn explain(failure: Failure) -> Failure {
    let cause = match failure.code {
        ErrorCode::Unauthenticated => {
            "the token in credentials.toml is no longer valid; write an administrator's token into that file"
        }
        _ => &failure.message,
    };
    Failure::new(failure.code, format!("cannot register the root credentials as key {KEY_NAME}: {cause}"))
}
