//! Single sign-on, and the renewal of a profile's token.

use std::sync::Arc;

use futures::future::BoxFuture;
use hay_api as api;
use hay_api::{SsoLogout, SsoStart, SsoStatus, SsoToken};
use hay_common::clock::SharedClock;
use hay_common::error::ErrorCode;
use hay_common::shell;
use tokio::sync::Mutex;

use crate::config::{ConfigError, Profiles, SignIn, Token};
use crate::routes::route;
use crate::{ApiError, Client};

/// The shortest pause between renewals.
const RETRY_INTERVAL_MS: u64 = 5_000;

impl Client {
    /// Reports whether the server offers single sign-on. The client's token is ignored.
    pub async fn sso_status(&self) -> Result<SsoStatus, ApiError> {
        self.call(route(&api::GET_SSO)).await
    }

    /// Begins a sign-in, whose code the console at `redirect_uri` hands on to a loopback port.
    pub async fn start_sso(&self, redirect_uri: &str, port: u16) -> Result<SsoStart, ApiError> {
        self.call(route(&api::START_SSO).query("redirect_uri", redirect_uri).query("port", port)).await
    }

    /// Completes a sign-in with its `code`, or renews one without.
    pub async fn redeem_sso_ticket(&self, ticket: &str, code: Option<&str>) -> Result<SsoToken, ApiError> {
        self.acting_as(Token::new(ticket)).call(route(&api::REDEEM_SSO_TICKET).optional("code", code)).await
    }

    /// Revokes the refresh token of the profile `name`. Returns `None` if the profile has none for this server.
    pub async fn sign_out(&self, profiles: &Profiles, name: &str) -> Result<Option<SsoLogout>, ApiError> {
        let locked = profiles.clone();
        // A renewal in another process would replace the ticket. Without the lock, revoking is still worth a try.
        let _lock = tokio::task::spawn_blocking(move || locked.lock()).await;
        let sign_in = profiles.sign_in(name, self.target()).ok().flatten();
        let Some(ticket) = sign_in.and_then(|sign_in| sign_in.renewal.ticket) else { return Ok(None) };
        self.acting_as(Token::new(&ticket)).call(route(&api::REVOKE_SSO_TICKET)).await.map(Some)
    }

    /// Uses and renews the token of the profile `name`, if that token comes from single sign-on.
    ///
    /// # Errors
    /// Fails if the profile cannot be read.
    pub fn renewing(self, profiles: &Profiles, name: &str, clock: SharedClock) -> Result<Self, ConfigError> {
        let Some(sign_in) = profiles.sign_in(name, self.target())? else { return Ok(self) };
        let state =
            Arc::new(Mutex::new(State { saved: sign_in.token.clone(), sign_in, failure: None, retry_ms: 0 }));
        let (client, profiles, name) = (self.clone(), profiles.clone(), name.to_owned());
        Ok(self.with_renewer(Renewer { client, profiles, name, clock, state }))
    }
}

/// Renews a profile's token when a request needs it.
pub(crate) struct Renewer {
    client: Client,
    profiles: Profiles,
    name: String,
    clock: SharedClock,
    state: Arc<Mutex<State>>,
}

struct State {
    sign_in: SignIn,
    /// The token in the profile when it was last read. It is outdated if a renewal could not be saved.
    saved: Token,
    /// Why the last renewal failed.
    failure: Option<ApiError>,
    retry_ms: u64,
}

impl Renewer {
    /// Returns a valid token. A failed renewal is an error only once the old token has expired.
    pub(crate) fn token(self: Arc<Self>) -> BoxFuture<'static, Result<Token, ApiError>> {
        Box::pin(async move {
            let mut state = Arc::clone(&self.state).lock_owned().await;
            let now_ms = self.clock.wall_ms();
            if now_ms >= state.sign_in.renewal.due_ms.max(state.retry_ms) {
                // A cancelled request must not lose the new ticket, because the old one may be used up.
                let renewing = tokio::spawn(async move {
                    state.failure = self.renew(&mut state).await.err();
                    state.retry_ms = self.clock.wall_ms() + RETRY_INTERVAL_MS;
                    state
                });
                state = renewing.await.map_err(|_| ApiError::Cancelled)?;
            }
            match &state.failure {
                Some(failure) if now_ms >= state.sign_in.renewal.expires_ms => Err(failure.clone()),
                _ => Ok(state.sign_in.token.clone()),
            }
        })
    }

    async fn renew(&self, state: &mut State) -> Result<(), ApiError> {
        let current = &mut state.sign_in;
        let unusable = |error: ConfigError| self.ended(&error.to_string());
        let profiles = self.profiles.clone();
        // An issuer may end the session if two processes use one ticket.
        let locking = tokio::task::spawn_blocking(move || profiles.lock());
        let _lock = locking.await.map_err(|_| ApiError::Cancelled)?.map_err(unusable)?;
        let saved = self.profiles.sign_in(&self.name, self.client.target()).map_err(unusable)?;
        let saved = saved.filter(|saved| saved.renewal.subject == current.renewal.subject);
        let saved = saved.ok_or_else(|| self.ended("the profile now belongs to another user or server"))?;
        if saved.token.reveal() != state.saved.reveal() || saved.token.reveal() == current.token.reveal() {
            state.saved = saved.token.clone();
            *current = saved.clone();
        }
        if self.clock.wall_ms() < current.renewal.due_ms {
            return Ok(());
        }
        let ticket =
            current.renewal.ticket.as_ref().ok_or_else(|| self.ended("the issuer does not renew tokens"))?;
        let issued =
            self.client.redeem_sso_ticket(ticket, None).await.map_err(|error| match error.code() {
                Some(ErrorCode::Unauthenticated) => self.ended(&error.to_string()),
                _ => error,
            })?;
        *current = SignIn::new(issued, self.clock.wall_ms());
        self.profiles.replace_sign_in(&self.name, &saved, current).map_err(unusable)
    }

    fn ended(&self, cause: &str) -> ApiError {
        let message = format!(
            "the sign-in has expired: {cause}; run `hay login --sso --profile {}`",
            shell::word(&self.name)
        );
        ApiError::Server { status: 401, code: Some(ErrorCode::Unauthenticated), message }
    }
}
