//! The write path: bodies are received, chunked, hashed, stored, and published in one commit.

pub(crate) mod again;
pub(crate) mod behind;
pub(crate) mod body;
pub(crate) mod chunk;
pub(crate) mod cutter;
pub(crate) mod digest;
pub(crate) mod finish;
pub(crate) mod large;
pub(crate) mod store;

use hay_client::filer::{Attributes, Condition, Idempotency, NewIds, PutFile};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{ContentHash, TenantId};
use hay_proto::rpc::RequestContext;
use tokio::task::JoinHandle;
use tracing::Instrument;

use crate::app::App;
use crate::request::attributes::WrittenAttributes;
use crate::request::conditions::{Conditions, Tags};
use crate::request::idempotency::Fingerprint;

/// Runs `work` in its own task and waits for it. hyper drops a handler when its client disconnects, but work
/// that has started must finish.
///
/// # Errors
/// Returns `internal` if the task panics or is cancelled.
pub(crate) async fn apart<T: Send + 'static>(
    app: &App,
    work: impl Future<Output = T> + Send + 'static,
) -> Result<T, Failure> {
    spawn_apart(app, work).await.map_err(|_| broke_off())
}

/// Like `apart`, without waiting for the result.
pub(crate) fn spawn_apart<T: Send + 'static>(
    app: &App,
    work: impl Future<Output = T> + Send + 'static,
) -> JoinHandle<T> {
    let work = work.instrument(tracing::Span::current());
    match RequestContext::current() {
        Some(context) => app.tasks.spawn(context.scope(work)),
        None => app.tasks.spawn(work),
    }
}

/// The error for a task that panicked or was cancelled.
pub(crate) fn broke_off() -> Failure {
    Failure::new(ErrorCode::Internal, "the upload broke off inside the gateway")
}

/// The parameters of a PUT, parsed from its headers.
#[derive(Clone)]
pub(crate) struct PutAsk {
    pub(crate) path: String,
    /// If `path` contains a link, the resolved path in the destination's tree.
    pub(crate) behind: Option<String>,
    /// See [`crate::auth::Authenticated::tree`].
    pub(crate) tree: Option<TenantId>,
    pub(crate) condition: Condition,
    pub(crate) attributes: WrittenAttributes,
    pub(crate) idempotency_key: Option<String>,
    /// SHA-256 of the whole body, if the client sent one.
    pub(crate) digest: Option<[u8; 32]>,
    pub(crate) ids: NewIds,
}

impl PutAsk {
    /// Builds the command that commits the file.
    pub(crate) fn command(&self, content_hash: ContentHash) -> PutFile {
        let idempotency = self
            .idempotency_key
            .as_ref()
            .map(|key| Idempotency { key: key.clone(), fingerprint: self.fingerprint(content_hash) });
        PutFile {
            path: self.place(),
            condition: self.condition.clone(),
            attributes: self.attributes(),
            ids: self.ids,
            idempotency,
        }
    }

    /// Builds the request for `Begin`, before the content is known. With an `Idempotency-Key`, preconditions
    /// are checked only at commit, so that a retry does not fail on the effect of its first attempt.
    pub(crate) fn opening(&self) -> PutFile {
        let condition = match self.idempotency_key {
            Some(_) => Condition::default(),
            None => self.condition.clone(),
        };
        PutFile {
            path: self.place(),
            condition,
            attributes: self.attributes(),
            ids: self.ids,
            idempotency: self.idempotency_key.as_deref().map(Idempotency::open),
        }
    }

    fn place(&self) -> String {
        self.behind.as_ref().unwrap_or(&self.path).clone()
    }

    fn attributes(&self) -> Attributes {
        Attributes {
            content_type: self.attributes.content_type.clone(),
            user_metadata: self.attributes.user_metadata.clone(),
        }
    }

    fn fingerprint(&self, content_hash: ContentHash) -> [u8; 32] {
        let mut print = condition_print(
            Fingerprint::of("PUT").in_tree(self.tree).with(self.path.as_bytes()),
            &self.condition,
        );
        print = attributes_print(print, &self.attributes());
        print.with(&content_hash.0).finish()
    }
}

/// Adds the content type and user metadata to a fingerprint.
pub(crate) fn attributes_print(mut print: Fingerprint, attributes: &Attributes) -> Fingerprint {
    print = match &attributes.content_type {
        Some(kind) => print.with(b"typed").with(kind.as_bytes()),
        None => print.with(b"untyped"),
    };
    for (name, value) in &attributes.user_metadata {
        print = print.with(name.as_bytes()).with(value.as_bytes());
    }
    print
}

/// Adds preconditions to a fingerprint.
pub(crate) fn condition_print(mut print: Fingerprint, condition: &Condition) -> Fingerprint {
    print = print.with(&[u8::from(condition.if_match_any), u8::from(condition.if_none_match_any)]);
    for (name, hashes) in [(b"m", &condition.if_match), (b"n", &condition.if_none_match)] {
        for hash in hashes {
            print = print.with(name).with(&hash.0);
        }
    }
    print
}

/// Converts HTTP preconditions to the filer's form.
pub(crate) fn write_condition(conditions: &Conditions) -> Condition {
    let listed = |tags: &Tags| match tags {
        Tags::Listed(hashes) => hashes.clone(),
        Tags::Absent | Tags::Any => Vec::new(),
    };
    Condition {
        if_match: listed(&conditions.if_match),
        if_match_any: conditions.if_match == Tags::Any,
        if_none_match: listed(&conditions.if_none_match),
        if_none_match_any: conditions.if_none_match == Tags::Any,
    }
}
