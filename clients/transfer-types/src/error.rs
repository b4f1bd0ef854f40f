//! The error of a transfer.

use std::{fmt, io};

use hay_common::error::ErrorCode;
use hay_http_client::ApiError;
use hay_http_client::config::ConfigError;
use hay_http_client::remote::RemotePathError;

/// Why a transfer failed. Callers decide by the kind, never by the message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// The caller's options or paths are invalid.
    Usage,
    /// The credentials or the profile cannot be used.
    Credentials,
    /// A local file or system call failed.
    Local,
    /// The target cannot be written safely.
    UnsafeTarget,
    /// The reader of the output has stopped early, as in `hay cat | head`. This is no failure.
    Closed,
    /// The server cannot be reached, or the connection was lost.
    Unreachable,
    /// The TLS handshake failed.
    Tls,
    /// The server refused the request.
    Server(ErrorCode),
    /// The server refused the request with this status, and with a code that this version does not know.
    Http(u16),
    /// The response cannot be parsed.
    InvalidResponse,
    /// The file changed while it was read.
    Changed,
    /// A listing hides the content of a file, because the caller may not read it.
    Unreadable,
    /// The received bytes do not match their hash.
    Damaged,
    /// The two sides of a sync cannot be reconciled at a path.
    Conflict,
    /// A write may or may not have taken effect.
    OutcomeUnknown,
    /// The caller has abandoned the request.
    Cancelled,
    /// A signal has ended the transfer.
    Interrupted,
}

/// The stable code of `--json`. Scripts match on its spelling.
impl fmt::Display for ErrorKind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Usage => "usage",
            Self::Credentials => "credentials",
            Self::Local => "local",
            Self::UnsafeTarget => "unsafe_target",
            Self::Closed => "closed",
            Self::Unreachable => "unreachable",
            Self::Tls => "tls",
            Self::Server(code) => code.as_str(),
            Self::Http(status) => return write!(formatter, "http_{status}"),
            Self::InvalidResponse => "unexpected_answer",
            Self::Changed => "changed",
            Self::Unreadable => "unreadable",
            Self::Damaged => "damaged",
            Self::Conflict => "conflict",
            Self::OutcomeUnknown => "unsure",
            Self::Cancelled => "cancelled",
            Self::Interrupted => "interrupted",
        })
    }
}

/// A failed transfer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Error {
    pub kind: ErrorKind,
    /// Says what failed, why, and what to do next. It is empty for [`ErrorKind::Closed`].
    pub message: String,
}

impl Error {
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into() }
    }

    pub fn usage(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Usage, message)
    }

    pub fn local(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Local, message)
    }

    /// Whether the server refused the request with `code`.
    pub fn is(&self, code: ErrorCode) -> bool {
        self.kind == ErrorKind::Server(code)
    }

    /// Whether there is no usable connection to the server.
    pub fn is_unreachable(&self) -> bool {
        matches!(self.kind, ErrorKind::Unreachable | ErrorKind::Tls)
    }

    /// Whether a batch should be abandoned, because its remaining items would fail in the same way.
    pub fn is_fatal(&self) -> bool {
        self.is_unreachable() || self.is(ErrorCode::Unauthenticated)
    }

    /// Prefixes the message with what it concerns, such as a path.
    pub fn about(mut self, subject: &str) -> Self {
        if !self.message.is_empty() {
            self.message = format!("{subject}: {}", self.message);
        }
        self
    }
}

impl fmt::Display for Error {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.message)
    }
}

impl std::error::Error for Error {}

impl From<ApiError> for Error {
    fn from(error: ApiError) -> Self {
        let kind = match &error {
            ApiError::Connection { .. } => ErrorKind::Unreachable,
            ApiError::Tls { .. } => ErrorKind::Tls,
            ApiError::Server { code: Some(code), .. } => ErrorKind::Server(*code),
            ApiError::Server { status, code: None, .. } => ErrorKind::Http(*status),
            ApiError::InvalidResponse { .. } => ErrorKind::InvalidResponse,
            ApiError::Changed { .. } => ErrorKind::Changed,
            ApiError::OutcomeUnknown { .. } => ErrorKind::OutcomeUnknown,
            ApiError::Cancelled => ErrorKind::Cancelled,
        };
        let mut message = error.to_string();
        if error.code() == Some(ErrorCode::Unavailable) && message.contains("no connection") {
            // This error means that one service cannot reach another, but does not say which.
            message.push_str(" (run `hay wait --timeout 5s` to see which service is not ready)");
        }
        Self { kind, message }
    }
}

impl From<ConfigError> for Error {
    fn from(error: ConfigError) -> Self {
        Self::new(ErrorKind::Credentials, error.to_string())
    }
}

impl From<RemotePathError> for Error {
    fn from(error: RemotePathError) -> Self {
        Self::usage(error.to_string())
    }
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::BrokenPipe => Self::new(ErrorKind::Closed, ""),
            _ => Self::local(error.to_string()),
        }
    }
}
