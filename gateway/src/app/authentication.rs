//! Identifies and authorises callers, with the help of the filer.

use hay_client::filer::s3::ANONYMOUS;
use hay_client::filer::{Caller, MetadataQuery, MetadataReply, SignIn, SignedIn, Whoami};
use hay_common::error::{ErrorCode, Failure};
use http::HeaderMap;

use super::App;
use crate::identity::auth::{Authenticated, bearer_token, token};
use crate::identity::oidc::Verified;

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
        let token_hash = match self.credentials.issuers.match_rule(&token, None)? {
            None => token.identity.token_hash(),
            rule => self.sign_in(SignIn { identity: token.identity, rule }).await?.token.0,
        };
        Ok(Authenticated::from_identity(token_hash, token.expires_ms))
    }

    /// Returns the user of a verified identity.
    pub(crate) async fn sign_in(&self, request: SignIn) -> Result<SignedIn, Failure> {
        // The request has not been admitted yet.
        let _permit = self.admission.request_permit().await?;
        match self.deps.filer.query(Caller::from(&ANONYMOUS), &MetadataQuery::SignIn(request)).await? {
            MetadataReply::SignIn(user) => Ok(user),
            _ => Err(Failure::new(ErrorCode::Internal, "the filer's reply has an unexpected type")),
        }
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
}
