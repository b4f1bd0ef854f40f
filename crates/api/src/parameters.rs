//! Query and header parameters, and those that several files use.
//!
//! A handler reads a query parameter by its constant. The range and default are those that its endpoint declares.

use std::time::Duration;

use hay_common::limits::{LIST_PAGE_DEFAULT, LIST_PAGE_MAX};

/// The type of a parameter's value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ParameterType {
    Text,
    Flag,
    /// An integer in this inclusive range.
    Number(usize, usize),
    /// A number of seconds in this inclusive range. It may also have a unit, as in `5m`.
    Seconds(usize, usize),
    /// A time in Unix milliseconds. An empty value counts as absent.
    UnixMs,
    /// A cursor that is a number up to this one. Clients treat it as text.
    Position(usize),
}

/// A query or header parameter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Parameter {
    pub name: &'static str,
    pub value_type: ParameterType,
    pub description: &'static str,
    /// A required query parameter must not be empty either.
    pub is_required: bool,
    /// The value of an absent number.
    pub default: Option<usize>,
}

impl Parameter {
    pub(crate) const fn text(name: &'static str, description: &'static str) -> Self {
        Self { name, value_type: ParameterType::Text, description, is_required: false, default: None }
    }

    pub(crate) const fn flag(name: &'static str, description: &'static str) -> Self {
        Self::text(name, description).of_type(ParameterType::Flag)
    }

    pub(crate) const fn number(
        name: &'static str,
        min: usize,
        max: usize,
        description: &'static str,
    ) -> Self {
        Self::text(name, description).of_type(ParameterType::Number(min, max))
    }

    pub(crate) const fn seconds(
        name: &'static str,
        min: usize,
        max: Duration,
        description: &'static str,
    ) -> Self {
        Self::text(name, description).of_type(ParameterType::Seconds(min, max.as_secs() as usize))
    }

    pub(crate) const fn of_type(self, value_type: ParameterType) -> Self {
        Self { value_type, ..self }
    }

    /// Describes a shared parameter for one endpoint.
    pub(crate) const fn describe(self, description: &'static str) -> Self {
        Self { description, ..self }
    }

    pub(crate) const fn with_default(self, default: usize) -> Self {
        Self { default: Some(default), ..self }
    }

    /// Marks the parameter as required.
    pub(crate) const fn required(self) -> Self {
        Self { is_required: true, ..self }
    }
}

pub const AFTER: Parameter =
    Parameter::text("after", "The previous page's `next`. Omit it for the first page.");
pub const LIMIT: Parameter =
    Parameter::number("limit", 1, LIST_PAGE_MAX, "Maximum number of items per page. Default: 1,000.")
        .with_default(LIST_PAGE_DEFAULT);
pub const PATH: Parameter = Parameter::text("path", "A file or directory, or `/` for the whole tree.");
pub const SINCE_MS: Parameter = Parameter::text("since_ms", "Start of the time range, in Unix milliseconds.")
    .of_type(ParameterType::UnixMs);
pub const TENANT: Parameter = Parameter::text(
    "tenant",
    "A tenant's name or ID. Only administrators may select another tenant. Default: the caller's tenant.",
);
pub const DRY_RUN: Parameter =
    Parameter::flag("dry_run", "Reports the planned action without performing it.");

pub(crate) const IDEMPOTENCY_KEY: Parameter = Parameter::text(
    "Idempotency-Key",
    "A request repeated with the same key takes effect once and returns the first response.",
);
pub(crate) const WRITE_OPTIONS: Parameter = Parameter::text(
    "X-Haystore-Write",
    "Options for open files: `edit`, `placeholder`, `encrypted`, `anchor=ID` and `lease=ID.HOLDER`. A \
     mirror sends `mirror=RUN`.",
);
pub(crate) const NO_FOLLOW: Parameter = Parameter::text(
    "X-Haystore-No-Follow",
    "Fails with `is_link` instead of following a link or, if the value is `mounts`, a link or a mount.",
);
pub(crate) const IF_MATCH: Parameter =
    Parameter::text("If-Match", "A list of ETags, or `*`. The existing file must match.");
pub(crate) const IF_NONE_MATCH: Parameter =
    Parameter::text("If-None-Match", "`*` prevents overwriting an existing file.");

pub const CIPHERTEXT: Parameter =
    Parameter::flag("ciphertext", "Allows reading the ciphertext of an object that S3 stored with SSE-C.");

// The parameters of presigned URLs and public links.
pub const SIGNATURE: Parameter =
    Parameter::text("signature", "The URL's secret, which replaces a token.").required();
pub const ENTRY: Parameter = Parameter::text(
    "entry",
    "A path relative to a public link's directory, to serve instead of it. A directory's path ends in a \
     slash.",
);
pub const UPLOAD_NAME: Parameter =
    Parameter::text("entry", "The file's name, which a folder's upload link requires. It has no slash.");
pub const PAGE_AFTER: Parameter =
    Parameter::text("after", "The name after which a public link's page continues.");
pub const DOWNLOAD: Parameter = Parameter::text(
    "download",
    "With any value, a browser gets a public link's content instead of its page.",
);
pub const PREVIEW: Parameter =
    Parameter::text("preview", "With any value, a public link acts as if it had `inline`.");
pub const UNLOCK: Parameter =
    Parameter::text("unlock", "With any value, only checks a public link's password, and returns 204.");
