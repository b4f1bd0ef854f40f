//! Admission control: counts each request against its tenant, and applies the gateway's limits and the
//! tenant's own rate limits. `docs/design/gateway.md` gives the reasons.
//!
//! A request holds a *request permit* while the gateway sets its pace. It holds a *transfer permit* instead
//! while the client does: if it has a body, a streamed response or a long poll.
//!
//! Attribution affects only scheduling. The filer still authorises every request. Every credential passes here,
//! whatever its port, so this is also where a gateway refuses privileged ones.
//!
//! The reserves are finite, because memory and connections are. If one tenant after another takes all the `transfers`
//! that it can, the second and third get about their equal shares, the fourth gets 300, and the eighth none. Transfers
//! never occupy the last sixteenth of the connections, and a refused HTTP/1.1 request closes its connection, so
//! administrators can still connect.

mod accounts;
mod callers;
mod limit;
mod meter;
pub(crate) mod notes;
pub(crate) mod pace;
mod rate;
mod request;
#[cfg(test)]
pub(crate) mod testing;

use std::sync::Arc;

use hay_cluster_client::FilerClient;
use hay_common::clock::SharedClock;
use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::CHANGES_LONG_POLLS_MAX;
use hay_fair::{Owner, Permit};
use hay_rpc::Phase;

use crate::activity::Tallies;
use crate::activity::reports::Reports;
use crate::identity::auth::Authenticated;
use crate::limits::{ADMINISTRATOR_LOOKUP_TIMEOUT, RESERVE_FACTOR, UNCOUNTED_RESPONSE_BYTES_MAX};
use callers::{Callers, KnownCaller};

pub(crate) use accounts::{Api, Direction};
pub(crate) use callers::{StoredWeights, Subject};
pub(crate) use limit::{Limit, Overload};
pub(crate) use meter::{Meter, Suspended};
pub(crate) use request::{Admission, RequestKind, current_owner, current_sender};

/// How many of each a gateway serves at once.
#[derive(Clone, Copy)]
pub(crate) struct Capacities {
    pub(crate) requests: usize,
    pub(crate) transfers: usize,
    pub(crate) connections: usize,
}

/// How much of a response the gateway holds.
#[derive(Clone, Copy)]
pub(crate) enum ResponseSize {
    /// The data is produced while the client reads it.
    Streamed,
    Buffered {
        bytes: u64,
    },
}

/// The limits that all requests of a gateway share.
pub(crate) struct AdmissionControl {
    pub(crate) requests: Limit,
    pub(crate) transfers: Limit,
    /// Long polls of the change feed. Each also holds a transfer permit.
    pub(crate) watchers: Limit,
    /// Takes the place of `requests` for administration, so that no tenant can lock the operator out.
    pub(crate) administration: Limit,
    callers: Arc<Callers>,
    refuses_privileged: bool,
    /// Each upload in progress holds a clone.
    uploads: Arc<()>,
}

impl AdmissionControl {
    pub(crate) fn new(
        capacities: Capacities,
        refuses_privileged: bool,
        filer: &FilerClient,
        clock: &SharedClock,
    ) -> Self {
        let counted = |name, capacity| Limit::new(name, capacity, RESERVE_FACTOR * capacity, clock);
        // A transfer can occupy a connection. With the reserve, they leave a sixteenth of the connections free.
        let transfers = capacities.transfers.min(capacities.connections.div_ceil(2));
        Self {
            requests: counted("requests", capacities.requests),
            transfers: Limit::new("transfers", transfers, transfers * 7 / 8, clock),
            watchers: counted("watchers", CHANGES_LONG_POLLS_MAX),
            administration: counted("administration", capacities.requests),
            callers: Arc::new(Callers::new(filer.clone(), clock.clone())),
            refuses_privileged,
            uploads: Arc::default(),
        }
    }

    pub(crate) fn stored_weights(&self) -> StoredWeights {
        StoredWeights(Arc::clone(&self.callers))
    }

    /// Attributes a request to the tenant of `subject`, and waits briefly for its permit. A request may be
    /// admitted again once more is known about its sender.
    ///
    /// A caller whose token is refused is admitted without a tenant. Its handler reports and audits the refusal.
    ///
    /// # Errors
    /// Returns `overloaded` if a limit is reached, the error of an unreachable filer, or that of
    /// [`Self::check_unprivileged`].
    pub(crate) async fn admit(
        &self,
        admission: &Admission,
        api: Api,
        subject: Option<Subject<'_>>,
        kind: RequestKind,
        has_body: bool,
    ) -> Result<(), Failure> {
        let caller = match subject.map(|subject| (subject, self.callers.cached(subject))) {
            None => None,
            Some((_, Some(caller))) => Some(caller),
            // Boxed, so that this rare call does not enlarge the future of every request.
            Some((subject, None)) => Box::pin(self.look_up(admission, subject, kind)).await?,
        };
        note_sender(admission, caller.as_ref().zip(subject));
        // A token never gains a privileged role, so an outdated answer that it has none is still right.
        if self.refuses_privileged
            && let Some(Subject::Caller(sender)) = subject
            && caller.as_ref().is_none_or(KnownCaller::is_privileged)
        {
            Box::pin(self.check_unprivileged(sender)).await?;
        }
        let is_administrator = caller.as_ref().is_some_and(|caller| caller.is_administrator);
        let kind = match kind {
            RequestKind::Administration if !is_administrator => RequestKind::Other,
            kind => kind,
        };
        let account = caller.map(|caller| caller.account);
        let owner = match account.as_ref().zip(subject) {
            Some((account, subject)) => Owner { tenant: Some(account.tenant), key: subject.key() },
            None => admission.owner(),
        };
        if let Some(account) = account.as_ref().filter(|_| kind != RequestKind::Administration) {
            let delay = account
                .admit(kind.direction(), subject.is_some_and(Subject::is_visitor), api)
                .inspect_err(|_| admission.mark_rate_limited())?;
            if !delay.is_zero() {
                let _waiting = Phase::Admission.enter();
                Box::pin(tokio::time::sleep(delay)).await;
            }
        }
        admission.attribute(owner, account, kind);
        if kind == RequestKind::Upload {
            admission.mark_upload(Arc::clone(&self.uploads));
        }
        if kind == RequestKind::Upload || (has_body && kind != RequestKind::Administration) {
            return self.begin_transfer(admission, 1);
        }
        admission.hold_request_permit(self.request_limit(kind).take(owner, 1).await?);
        Ok(())
    }

    /// On a gateway that refuses privileged credentials, has the filer check the caller. Any other gateway accepts all.
    ///
    /// # Errors
    /// Returns `forbidden` for an administrator or a provisioner, and `unauthenticated` for an unknown token.
    pub(crate) async fn check_unprivileged(&self, caller: &Authenticated) -> Result<(), Failure> {
        if !self.refuses_privileged {
            return Ok(());
        }
        let _permit = self.request_permit().await?;
        self.callers.refuse_privileged(caller).await
    }

    /// Asks the filer. If that fails, an outdated answer is better than none: a request without a tenant would
    /// escape its limits, and an administrator would compete with everyone.
    async fn look_up(
        &self,
        admission: &Admission,
        subject: Subject<'_>,
        kind: RequestKind,
    ) -> Result<Option<KnownCaller>, Failure> {
        let outdated = self.callers.outdated(subject);
        note_sender(admission, outdated.as_ref().map(|caller| (caller, subject)));
        let owner = match &outdated {
            Some(caller) => Owner { tenant: Some(caller.account.tenant), key: subject.key() },
            None => admission.owner(),
        };
        let lookup = async {
            let _permit = self.request_limit(kind).take(owner, 1).await?;
            self.callers.look_up(subject).await
        };
        if kind == RequestKind::Administration {
            // The status must report an unreachable filer within its own deadline.
            let found = tokio::time::timeout(ADMINISTRATOR_LOOKUP_TIMEOUT, lookup).await;
            return Ok(found.ok().and_then(Result::ok).unwrap_or(outdated));
        }
        match (lookup.await, outdated) {
            (Err(failure), Some(outdated)) if failure.code == ErrorCode::Overloaded => Ok(Some(outdated)),
            // After other failures, the handler would wait as long again for the same error.
            (found, _) => found,
        }
    }

    fn request_limit(&self, kind: RequestKind) -> &Limit {
        if kind == RequestKind::Administration { &self.administration } else { &self.requests }
    }

    /// Exchanges the request's permit for `units` transfer permits, unless it has them. It does not wait, because
    /// a waiting request would occupy a connection too.
    ///
    /// # Errors
    /// Returns `overloaded` if the tenant has its share of transfers.
    pub(crate) fn begin_transfer(&self, admission: &Admission, units: usize) -> Result<(), Failure> {
        if admission.transfer_units() < units {
            admission.hold_transfer_permit(self.transfers.try_take(admission.owner(), units)?);
        }
        Ok(())
    }

    /// Makes a read a transfer if its client can delay the response.
    ///
    /// # Errors
    /// See [`AdmissionControl::begin_transfer`].
    pub(crate) fn admit_response(&self, admission: &Admission, size: ResponseSize) -> Result<(), Failure> {
        match admission.kind() == RequestKind::Read && can_linger(admission, size) {
            true => self.begin_transfer(admission, 1),
            false => Ok(()),
        }
    }

    /// Returns the meter for a response, which keeps the request's permit. A response that takes little memory and
    /// is not paced needs neither.
    pub(crate) fn finish(admission: Arc<Admission>, size: ResponseSize) -> Option<Meter> {
        if can_linger(&admission, size) {
            return Some(Meter::for_response(admission));
        }
        admission.release_permit();
        None
    }

    /// Takes a request permit for a step of the current request that the gateway paces, such as a commit.
    ///
    /// # Errors
    /// Returns `overloaded` if none becomes free soon.
    pub(crate) async fn request_permit(&self) -> Result<Permit, Failure> {
        self.requests.take(current_owner(), 1).await
    }

    /// Counts the current request as an upload, because it stores data that it has not committed yet.
    pub(crate) fn mark_upload(&self) {
        Admission::current().mark_upload(Arc::clone(&self.uploads));
    }

    pub(crate) fn has_uploads(&self) -> bool {
        Arc::strong_count(&self.uploads) > 1
    }

    pub(crate) fn tallies(&self) -> &Tallies {
        &self.callers.tallies
    }

    pub(crate) fn reports(&self) -> &Reports {
        &self.callers.reports
    }

    pub(crate) fn limits(&self) -> [&Limit; 4] {
        [&self.requests, &self.transfers, &self.watchers, &self.administration]
    }

    /// Keeps the limits and suspensions of active tenants current. Never returns.
    pub(crate) async fn refresh_periodically(&self) {
        self.callers.refresh_periodically().await;
    }
}

/// Names the sender in the request's record.
fn note_sender(admission: &Admission, sender: Option<(&KnownCaller, Subject<'_>)>) {
    let mut notes = admission.notes.lock();
    notes.identify(sender.map(|(caller, subject)| caller.tally(subject)));
    notes.key_name = sender.and_then(|(caller, _)| caller.key_name());
    notes.has_only_url = sender.is_some_and(|(_, subject)| match subject {
        Subject::Caller(caller) => caller.is_presigned() && caller.narrowing().is_none(),
        Subject::Bucket(_) => true,
    });
}

/// Whether the gateway may have to keep a considerable part of a response until the client reads it.
fn can_linger(admission: &Admission, size: ResponseSize) -> bool {
    let is_paced = admission.kind() == RequestKind::Read && admission.has_rate_limits();
    match size {
        ResponseSize::Streamed => true,
        ResponseSize::Buffered { bytes } => {
            is_paced || (admission.is_http2 && bytes > UNCOUNTED_RESPONSE_BYTES_MAX)
        }
    }
}
