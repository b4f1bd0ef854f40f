//! The types with which the files in `endpoints` define the HTTP API.

use std::marker::PhantomData;

use hay_common::error::ErrorCode;
use http::Method;
use schemars::{JsonSchema, Schema, SchemaGenerator};

use crate::narrow_tokens::NarrowAccess;
use crate::parameters::{IDEMPOTENCY_KEY, Parameter};

/// An operation of the HTTP API, with the JSON types of its request's body and of its reply. Either is `()` if
/// there is none, or [`Binary`] if it is not JSON.
///
/// The gateway's route table, the OpenAPI document and `hay-http-client` all read these values.
pub struct Endpoint<Body, Reply> {
    pub definition: Definition,
    types: PhantomData<fn(Body) -> Reply>,
}

/// Marks a body whose media type [`Endpoint::binary_body`] or [`Endpoint::binary_reply`] gives.
#[derive(JsonSchema)]
pub struct Binary;

/// An [`Endpoint`] without its type parameters.
pub struct Definition {
    pub method: &'static Method,
    /// Path template. `{name}` matches one segment, and `{*path}` the rest of the path.
    pub path: &'static str,
    /// The OpenAPI `operationId`.
    pub id: &'static str,
    pub summary: &'static str,
    pub access: AccessLevel,
    pub query: &'static [Parameter],
    pub headers: List<Parameter>,
    pub body_type: BodyType,
    /// See [`Endpoint::lenient`].
    pub is_lenient: bool,
    /// See [`Endpoint::api_key_only`].
    pub needs_api_key: bool,
    /// See [`Endpoint::narrow`].
    pub narrow_access: &'static [NarrowAccess],
    /// The status of the usual response.
    pub status: u16,
    pub reply_type: BodyType,
    pub other_responses: &'static [(u16, BodyType)],
    /// Error codes beyond those common to all operations.
    pub errors: List<ErrorCode>,
}

impl Definition {
    pub fn takes_idempotency_key(&self) -> bool {
        self.headers.iter().any(|header| header.name == IDEMPOTENCY_KEY.name)
    }
}

impl<Body: JsonSchema, Reply: JsonSchema> Endpoint<Body, Reply> {
    /// The status is 200, or 204 without a reply, unless [`Endpoint::status`] sets another.
    const fn new(method: &'static Method, path: &'static str, id: &'static str, access: AccessLevel) -> Self {
        let reply_type = BodyType::of::<Reply>();
        let definition = Definition {
            method,
            path,
            id,
            summary: "",
            access,
            query: &[],
            headers: List::EMPTY,
            body_type: BodyType::of::<Body>(),
            is_lenient: false,
            needs_api_key: false,
            narrow_access: &[],
            status: if matches!(reply_type, BodyType::Empty) { 204 } else { 200 },
            reply_type,
            other_responses: &[],
            errors: List::EMPTY,
        };
        Self { definition, types: PhantomData }
    }

    pub(crate) const fn get(path: &'static str, id: &'static str, access: AccessLevel) -> Self {
        Self::new(&Method::GET, path, id, access)
    }

    pub(crate) const fn head(path: &'static str, id: &'static str, access: AccessLevel) -> Self {
        Self::new(&Method::HEAD, path, id, access)
    }

    pub(crate) const fn post(path: &'static str, id: &'static str, access: AccessLevel) -> Self {
        Self::new(&Method::POST, path, id, access)
    }

    pub(crate) const fn put(path: &'static str, id: &'static str, access: AccessLevel) -> Self {
        Self::new(&Method::PUT, path, id, access)
    }

    pub(crate) const fn delete(path: &'static str, id: &'static str, access: AccessLevel) -> Self {
        Self::new(&Method::DELETE, path, id, access)
    }

    pub(crate) const fn patch(path: &'static str, id: &'static str, access: AccessLevel) -> Self {
        Self::new(&Method::PATCH, path, id, access)
    }

    pub(crate) const fn options(path: &'static str, id: &'static str, access: AccessLevel) -> Self {
        Self::new(&Method::OPTIONS, path, id, access)
    }

    /// Sets the OpenAPI summary, a sentence or two.
    pub(crate) const fn summary(mut self, summary: &'static str) -> Self {
        self.definition.summary = summary;
        self
    }

    /// Sets the media type of the request's body.
    pub(crate) const fn binary_body(mut self, media: &'static str) -> Self {
        self.definition.body_type = BodyType::Bytes(media);
        self
    }

    /// Sets the media type of the reply, which has the status 200.
    pub(crate) const fn binary_reply(mut self, media: &'static str) -> Self {
        self.definition.reply_type = BodyType::Bytes(media);
        self.status(200)
    }

    pub(crate) const fn status(mut self, status: u16) -> Self {
        self.definition.status = status;
        self
    }

    /// Sets the status and body of each further response that is not an error.
    pub(crate) const fn other_responses(mut self, responses: &'static [(u16, BodyType)]) -> Self {
        self.definition.other_responses = responses;
        self
    }

    /// Sets the query parameters. The gateway validates them, and refuses any other, before the handler runs.
    pub(crate) const fn query(mut self, query: &'static [Parameter]) -> Self {
        self.definition.query = query;
        self
    }

    /// Ignores undeclared query parameters and bodies. Only for URLs to which browsers, mail programs, sign-on
    /// services or monitors add their own.
    pub(crate) const fn lenient(mut self) -> Self {
        self.definition.is_lenient = true;
        self
    }

    /// Refuses temporary and external tokens. For operations on credentials, which could outlive such a token.
    pub(crate) const fn api_key_only(mut self) -> Self {
        self.definition.needs_api_key = true;
        self
    }

    /// Accepts narrow tokens with one of these kinds of access. By default, an endpoint refuses them all.
    pub(crate) const fn narrow(mut self, access: &'static [NarrowAccess]) -> Self {
        self.definition.narrow_access = access;
        self
    }

    /// Adds request headers.
    pub(crate) const fn headers(mut self, headers: &'static [Parameter]) -> Self {
        self.definition.headers.extend(headers);
        self
    }

    /// Declares support for `Idempotency-Key`.
    pub(crate) const fn idempotent(self) -> Self {
        self.headers(&[IDEMPOTENCY_KEY]).errors(&[ErrorCode::IdempotencyConflict])
    }

    /// Adds error codes beyond those common to all operations.
    pub(crate) const fn errors(mut self, codes: &'static [ErrorCode]) -> Self {
        self.definition.errors.extend(codes);
        self
    }
}

/// A list that can grow at compile time, by up to three slices.
pub struct List<T: 'static>([&'static [T]; 3]);

impl<T> List<T> {
    const EMPTY: Self = Self([&[]; 3]);

    const fn extend(&mut self, items: &'static [T]) {
        let [free, first, second] = self.0;
        assert!(free.is_empty(), "an endpoint has more than three lists of one kind; join two of them");
        self.0 = [first, second, items];
    }

    pub fn iter(&self) -> impl Iterator<Item = &'static T> {
        self.0.into_iter().flatten()
    }
}

/// The type of a request or response body.
#[derive(Clone, Copy)]
pub enum BodyType {
    Empty,
    /// JSON, with the function that generates its schema.
    Json(fn(&mut SchemaGenerator) -> Schema),
    /// Raw bytes of this media type.
    Bytes(&'static str),
}

impl BodyType {
    /// A type without data, such as `()`, stands for no body.
    pub(crate) const fn of<T: JsonSchema>() -> Self {
        if size_of::<T>() == 0 { Self::Empty } else { Self::Json(SchemaGenerator::subschema_for::<T>) }
    }
}

/// Who may call an operation, apart from grants on individual entries. docs/guides/users.md defines the roles,
/// and the test `matrix_every_operation_follows_its_access_rule` checks every operation with each role.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AccessLevel {
    /// Any client, without a token.
    Public,
    /// Holders of a presigned URL for the path. Bearer tokens are not accepted.
    Presigned,
    /// Any caller with a valid token.
    Authenticated,
    /// Callers who may read the path.
    Viewer,
    /// Callers who may modify the path.
    Editor,
    /// Callers who may grant access to the path.
    Owner,
    /// Keys that belong to the tenant rather than to a user, the tenant's managers, and administrators.
    Tenant,
    /// Like `Tenant`, but the key must have write access.
    TenantWriter,
    /// The tenant's managers and administrators.
    Manager,
    /// Like `Manager`, and also the tenant's provisioner.
    KeyManager,
    /// Administrators, and provisioners for their own tenants.
    Provisioner,
    /// Cluster administrators.
    Administrator,
}

impl AccessLevel {
    /// The value of `x-haystore-access` in the OpenAPI document.
    pub fn name(self) -> &'static str {
        match self {
            Self::Public => "open",
            Self::Presigned => "presigned",
            Self::Authenticated => "anybody",
            Self::Viewer => "viewer",
            Self::Editor => "editor",
            Self::Owner => "owner",
            Self::Tenant => "tenant",
            Self::TenantWriter => "tenant-writer",
            Self::Manager => "manager",
            Self::KeyManager => "key-manager",
            Self::Provisioner => "provisioner",
            Self::Administrator => "administrator",
        }
    }
}
