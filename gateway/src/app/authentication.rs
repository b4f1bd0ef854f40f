//! Identifies and authorises callers, with the help of the filer.

use hay_cluster_client::filer::requests::{Identify, SignInUser};
use hay_cluster_client::filer::{NO_CALLER, RuleMatch, SignIn, SignedIn, TokenSignIn, Whoami};
use hay_common::error::{ErrorCode, Failure};
use http::HeaderMap;

use super::App;
use crate::identity::auth::{Authenticated, bearer_token, token};
use crate::identity::oidc::{OidcRule, Verified, identity_for_role};
use crate::limits::PUBLIC_LINK_TTL_MAX;

/// Explains that authorisation failed because the filer is unreachable.
fn explain_filer_outage(failure: Failure) -> Failure {
    match failure.code {
        ErrorCode::Unavailable | ErrorCode::NotLeader | ErrorCode::DeadlineExceeded => {
            let text = format!(
                "cannot authorise the request because the filer does not answer: {}",
                failure.message
            );
            Failure::new(failure.code, text)
        }
        _ => failure,
    }
}

/// How long the result of a sign-in will be used.
#[derive(Clone, Copy)]
pub(crate) enum Lifetime {
    /// In Unix milliseconds.
    Until(u64),
    /// By a link that outlives the token.
    OfLink,
}

const DAY_MS: u64 = 86_400_000;

fn sign_in_of(token: &Verified, rule: Option<RuleMatch>) -> SignIn {
    let identity = match &rule {
        Some(rule) => identity_for_role(&token.identity, &rule.role),
        None => token.identity.clone(),
    };
    SignIn { identity, rule }
}

impl App {
    /// Parses the bearer token and verifies what the gateway can. The filer does the rest on each call.
    pub(crate) async fn authenticate(&self, headers: &HeaderMap) -> Result<Authenticated, Failure> {
        if self.credentials.issuers.has_rules()
            && let Some(token) = self.credentials.issuers.read(bearer_token(headers)?).await?
        {
            // Boxed, so that it does not enlarge the future of every request.
            return Box::pin(self.apply_rules(token)).await;
        }
        let clock = self.deps.clock.as_ref();
        Authenticated::from_headers(headers, &self.credentials.tokens, &self.credentials.issuers, clock).await
    }

    /// Rules come before mapped identities, or a tenant's manager could claim the subjects of another's rule.
    async fn apply_rules(&self, token: Verified) -> Result<Authenticated, Failure> {
        let issuers = &self.credentials.issuers;
        let token_hash = match issuers.rules_of(&token.identity.issuer).next() {
            None => token.identity.token_hash(),
            Some(_) => {
                self.sign_in(&token, issuers.select_rule(&token, None), Lifetime::Until(token.expires_ms))
                    .await?
                    .token
                    .0
            }
        };
        Ok(Authenticated::from_identity(token_hash, token.expires_ms))
    }

    /// Returns the user that `rule` gives to a token, or else the one to which its identity is mapped.
    pub(crate) async fn sign_in(
        &self,
        token: &Verified,
        rule: Option<&OidcRule>,
        lifetime: Lifetime,
    ) -> Result<SignedIn, Failure> {
        // The request has not been admitted yet.
        let _permit = self.admission.request_permit().await?;
        self.sign_in_admitted(token, rule, lifetime).await
    }

    /// Like [`App::sign_in`], for a request that holds a permit.
    pub(crate) async fn sign_in_admitted(
        &self,
        token: &Verified,
        rule: Option<&OidcRule>,
        lifetime: Lifetime,
    ) -> Result<SignedIn, Failure> {
        let sign_in = sign_in_of(token, rule.map(|rule| rule.apply(token)).transpose()?);
        let until_ms = match lifetime {
            Lifetime::Until(ms) => ms,
            // Rounded, so that the filer extends it only once a day.
            Lifetime::OfLink => {
                self.deps.clock.wall_ms().next_multiple_of(DAY_MS) + PUBLIC_LINK_TTL_MAX.as_millis() as u64
            }
        };
        let request = TokenSignIn {
            sign_in,
            issued_ms: token.issued_ms,
            until_ms,
            outlives_token: matches!(lifetime, Lifetime::OfLink),
        };
        match self.deps.filer.call(NO_CALLER, SignInUser { sign_in: request, may_create: true }).await {
            Err(failure) if failure.code == ErrorCode::Unauthenticated => {
                Err(self.credentials.issuers.explain_refusal(token))
            }
            reply => reply,
        }
    }

    /// Takes the rule's groups from a user whom `token` no longer reaches, and so from that user's links.
    pub(crate) async fn remove_groups(&self, token: &Verified, user: RuleMatch) -> Result<(), Failure> {
        let _permit = self.admission.request_permit().await?;
        let sign_in = sign_in_of(token, Some(user));
        let request = TokenSignIn {
            sign_in,
            issued_ms: token.issued_ms,
            until_ms: token.expires_ms,
            outlives_token: false,
        };
        self.deps.filer.call(NO_CALLER, SignInUser { sign_in: request, may_create: false }).await.map(drop)
    }

    /// Verifies the caller's token with the filer. For requests that would otherwise make no filer call.
    pub(crate) async fn whoami(&self, caller: &Authenticated) -> Result<Whoami, Failure> {
        self.deps.filer.whoami(token(caller)).await
    }

    /// Requires a cluster administrator, and returns the caller's identity.
    pub(crate) async fn administrator(&self, caller: &Authenticated) -> Result<Whoami, Failure> {
        let identity =
            self.deps.filer.administrator(token(caller), "").await.map_err(explain_filer_outage)?;
        if identity.principal.administrator {
            return Ok(identity);
        }
        Err(Failure::new(ErrorCode::Forbidden, "this request requires a cluster administrator"))
    }

    /// Requires a tenant manager or a cluster administrator, and returns the caller's identity.
    pub(crate) async fn manager(&self, caller: &Authenticated) -> Result<Whoami, Failure> {
        self.deps.filer.manager(token(caller)).await.map_err(explain_filer_outage)
    }

    /// Requires a provisioner or a cluster administrator. The filer checks which tenants a provisioner reaches.
    pub(crate) async fn provisioner(&self, caller: &Authenticated) -> Result<Whoami, Failure> {
        let request =
            Identify { action: Some(String::new()), allow_managers: false, allow_provisioners: true };
        self.deps.filer.call(token(caller), request).await.map_err(explain_filer_outage)
    }

    /// Like [`App::provisioner`], but also accepts a tenant manager.
    pub(crate) async fn key_manager(&self, caller: &Authenticated) -> Result<Whoami, Failure> {
        let request =
            Identify { action: Some(String::new()), allow_managers: true, allow_provisioners: true };
        self.deps.filer.call(token(caller), request).await.map_err(explain_filer_outage)
    }
}
