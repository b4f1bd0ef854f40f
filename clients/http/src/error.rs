//! The error type of API requests.

use hay_api::{ErrorBody, Readiness};
use hay_common::error::{CURSOR_EXPIRED, ErrorCode, Remedy};

use super::proxy::{LIMITS_ADVICE, NOT_FOUND_ADVICE};

const PROXY_NOT_FOUND: &str =
    "not found, and the response is not a gateway's; check the path in the server address";

/// A failed request.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ApiError {
    /// The connection failed or broke before the response was complete, or a proxy responded instead of a gateway.
    /// The request may have taken effect.
    #[error("cannot reach {server}: {cause}")]
    Connection {
        /// The server's address.
        server: String,
        /// The transport error.
        cause: String,
        /// Whether a connection was established. If not, the request had no effect.
        reached: bool,
    },
    /// No server's scheme and certificate fit the client's settings. This attempt had no effect.
    #[error("cannot connect to {server}: {cause}")]
    Tls {
        /// The server's address.
        server: String,
        /// The mismatch, and what to change.
        cause: String,
    },
    /// The server returned an error.
    #[error("{message}")]
    Server {
        /// The HTTP status.
        status: u16,
        /// The error code, if the body has one that this build knows.
        code: Option<ErrorCode>,
        /// The server's error message.
        message: String,
    },
    /// The response does not conform to the API.
    #[error("unexpected response to {request}: {cause}")]
    InvalidResponse {
        /// The route that was requested.
        request: String,
        /// The problem with the response.
        cause: String,
    },
    /// The file was replaced while it was being read.
    #[error("{path} was changed on the server while it was being read")]
    Changed {
        /// The file's path.
        path: String,
    },
    /// An append may or may not have taken effect, and retrying could apply it twice.
    #[error("the append may or may not have taken effect ({cause}); check the file before retrying")]
    OutcomeUnknown {
        /// Why no response arrived.
        cause: String,
    },
    /// The consumer of a download stopped accepting data.
    #[error("cancelled")]
    Cancelled,
}

/// Formats a response of `/readyz`.
fn readiness_message(body: &[u8]) -> Option<String> {
    let readiness: Readiness = serde_json::from_slice(body).ok()?;
    let reasons: Vec<String> =
        readiness.not_ready.iter().map(|(role, reason)| format!("{role}: {reason}")).collect();
    Some(format!("the server is not ready ({})", reasons.join("; ")))
}

impl ApiError {
    /// Builds an error from an HTTP status and a body.
    pub fn from_body(status: u16, body: &[u8]) -> Self {
        match serde_json::from_slice::<ErrorBody>(body) {
            Ok(ErrorBody { error }) => {
                Self::Server { status, code: ErrorCode::parse(&error.code), message: error.message }
            }
            // HEAD responses have no body, and proxies use their own formats.
            Err(_) => {
                let code = match status {
                    401 => Some(ErrorCode::Unauthenticated),
                    403 => Some(ErrorCode::Forbidden),
                    404 if body.is_empty() => Some(ErrorCode::NotFound),
                    412 => Some(ErrorCode::PreconditionFailed),
                    416 => Some(ErrorCode::RangeNotSatisfiable),
                    503 => Some(ErrorCode::Unavailable),
                    507 => Some(ErrorCode::StorageFull),
                    _ => None,
                };
                let message = readiness_message(body).unwrap_or_else(|| match status {
                    401 => "the token is invalid".to_owned(),
                    403 if body.is_empty() => {
                        "access is denied; an owner can see why with `hay permission list`".to_owned()
                    }
                    404 if !body.is_empty() => PROXY_NOT_FOUND.to_owned(),
                    404 => "not found".to_owned(),
                    _ => format!("the server returned HTTP status {status}"),
                });
                Self::Server { status, code, message }
            }
        }
    }

    /// The server's error code, if any.
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Server { code, .. } => *code,
            _ => None,
        }
    }

    /// Whether a cursor of the change feed was refused only for its age. Any other `changes_gone` means that the cursor
    /// is from another tree, or from before a restore.
    pub fn is_expired_cursor(&self) -> bool {
        matches!(self, Self::Server { code: Some(ErrorCode::ChangesGone), message, .. } if message.contains(CURSOR_EXPIRED))
    }

    /// Whether the request may have taken effect despite the error. A proxy returns 502 or 504 if the server
    /// died while processing it.
    pub fn may_have_taken_effect(&self) -> bool {
        matches!(self, Self::Connection { reached: true, .. } | Self::Server { status: 502 | 504, .. })
    }

    /// Whether this is a 404 from something other than a gateway. It does not mean that the path is missing.
    pub fn is_proxy_not_found(&self) -> bool {
        match self {
            Self::Server { message, .. } => message == PROXY_NOT_FOUND,
            Self::Connection { cause, .. } => cause.ends_with(NOT_FOUND_ADVICE),
            _ => false,
        }
    }

    /// Whether a proxy may have ended an upload for its size or duration, so that smaller requests could succeed.
    /// If the error is also transient, an outage is as likely.
    pub fn may_be_proxy_limit(&self) -> bool {
        match self {
            Self::Server { status, code: None, .. } => matches!(status, 408 | 413 | 499),
            Self::Connection { cause, .. } => cause.ends_with(LIMITS_ADVICE),
            _ => false,
        }
    }

    /// Whether a retry may succeed. A full disk does not count as transient.
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Connection { .. } => true,
            Self::Server { code: Some(ErrorCode::StorageFull), .. } => false,
            Self::Server { code: Some(code), .. } => {
                matches!(code.remedy(), Remedy::RetryLater | Remedy::Refresh)
            }
            Self::Server { status, code: None, .. } => matches!(status, 502..=504),
            Self::Tls { .. }
            | Self::InvalidResponse { .. }
            | Self::Changed { .. }
            | Self::OutcomeUnknown { .. }
            | Self::Cancelled => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_body_gives_code_and_message() {
        let error = ApiError::from_body(404, br#"{"error":{"code":"not_found","message":"/a: not found"}}"#);
        assert_eq!(error.code(), Some(ErrorCode::NotFound));
        assert_eq!(error.to_string(), "/a: not found");
        assert!(!error.is_transient());
    }

    #[test]
    fn transient_and_permanent_errors_are_distinguished() {
        let error_with_code = |code: &str| {
            let body = format!(r#"{{"error":{{"code":"{code}","message":"m"}}}}"#);
            ApiError::from_body(503, body.as_bytes())
        };
        assert!(error_with_code("overloaded").is_transient());
        assert!(error_with_code("session_expired").is_transient());
        assert!(!error_with_code("storage_full").is_transient());
        assert!(!error_with_code("precondition_failed").is_transient());
        assert!(ApiError::from_body(502, b"<html>").is_transient());
        assert!(!ApiError::from_body(500, b"").is_transient());
        assert_eq!(ApiError::from_body(404, b"").code(), Some(ErrorCode::NotFound));
    }

    #[test]
    fn readiness_response_gives_the_reason() {
        let error = ApiError::from_body(503, br#"{"ready":false,"not_ready":[["filer","no leader"]]}"#);
        assert_eq!(error.to_string(), "the server is not ready (filer: no leader)");
        assert!(error.is_transient());
    }
}
