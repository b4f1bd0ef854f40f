//! S3's error codes.
//!
//! S3 distinguishes more cases than [`ErrorCode`]. An S3 error is therefore a [`Failure`] with the closest
//! native code, whose message starts with the S3 code and a colon. Retries, rollbacks and the audit log treat
//! it like any other failure. Further elements of the error document follow the message: see [`ErrorFields`].

use std::fmt::Display;

use hay_common::error::{ErrorCode, Failure};

/// Precedes each `NAME=VALUE` that follows a message.
const FIELD_SEPARATOR: char = '\u{1f}';

/// The elements of an error document besides its code and message, such as `BucketName`.
pub trait ErrorFields: Sized {
    /// Adds an element, unless its value has a control character. XML parsers reject most of those.
    #[must_use]
    fn with(self, name: &'static str, value: impl Display) -> Self;

    /// The names and values, in the order in which they were added.
    fn fields(&self) -> impl Iterator<Item = (&str, &str)>;
}

impl ErrorFields for Failure {
    fn with(mut self, name: &'static str, value: impl Display) -> Self {
        let field = format!("{name}={value}");
        if !field.contains(char::is_control) {
            self.message.push(FIELD_SEPARATOR);
            self.message.push_str(&field);
        }
        self
    }

    fn fields(&self) -> impl Iterator<Item = (&str, &str)> {
        let fields = self.message.split(FIELD_SEPARATOR).skip(1).filter_map(|field| field.split_once('='));
        // A message can quote the request, which must not be able to break the document.
        fields.filter(|(name, _)| !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphabetic()))
    }
}

macro_rules! codes {
    ($($name:ident = $status:literal, $native:ident;)*) => {
        /// The `Code` element of an S3 error response.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum S3Code { $($name,)* }

        impl S3Code {
            /// The text form.
            pub fn as_str(self) -> &'static str {
                match self { $(Self::$name => stringify!($name),)* }
            }

            /// The HTTP status for this code.
            pub fn http_status(self) -> u16 {
                match self { $(Self::$name => $status,)* }
            }

            fn native(self) -> ErrorCode {
                match self { $(Self::$name => ErrorCode::$native,)* }
            }

            fn parse(text: &str) -> Option<Self> {
                match text { $(stringify!($name) => Some(Self::$name),)* _ => None }
            }
        }
    };
}

codes! {
    AccessControlListNotSupported = 400, InvalidArgument;
    AccessDenied = 403, Forbidden;
    AccessForbidden = 403, Forbidden;
    AuthorizationHeaderMalformed = 400, InvalidArgument;
    AuthorizationQueryParametersError = 400, InvalidArgument;
    BadDigest = 400, DigestMismatch;
    BadRequest = 400, InvalidArgument;
    BucketAlreadyExists = 409, AlreadyExists;
    BucketAlreadyOwnedByYou = 409, AlreadyExists;
    BucketNotEmpty = 409, DirectoryNotEmpty;
    DataLost = 410, DataLost;
    EntityTooLarge = 400, TooLarge;
    EntityTooSmall = 400, InvalidArgument;
    ExpiredToken = 400, InvalidArgument;
    ExpiredTokenException = 400, InvalidArgument;
    IDPCommunicationError = 400, Unavailable;
    IllegalVersioningConfigurationException = 400, InvalidArgument;
    IncompleteBody = 400, IncompleteBody;
    InternalError = 500, Internal;
    InvalidAccessKeyId = 403, Unauthenticated;
    InvalidAction = 400, InvalidArgument;
    InvalidArgument = 400, InvalidArgument;
    InvalidBucketAclWithObjectOwnership = 400, InvalidArgument;
    InvalidBucketName = 400, InvalidPath;
    InvalidBucketState = 409, InvalidArgument;
    InvalidDigest = 400, InvalidArgument;
    InvalidEncryptionAlgorithmError = 400, InvalidArgument;
    InvalidIdentityToken = 400, InvalidArgument;
    InvalidPart = 400, InvalidArgument;
    InvalidPartNumber = 416, RangeNotSatisfiable;
    InvalidPartOrder = 400, InvalidArgument;
    InvalidPolicyDocument = 400, InvalidArgument;
    InvalidRange = 416, RangeNotSatisfiable;
    InvalidRequest = 400, InvalidArgument;
    InvalidRetentionPeriod = 400, InvalidArgument;
    InvalidStorageClass = 400, InvalidArgument;
    InvalidTag = 400, InvalidArgument;
    InvalidToken = 400, InvalidArgument;
    InvalidURI = 400, InvalidPath;
    KeyTooLongError = 400, InvalidPath;
    MalformedACLError = 400, InvalidArgument;
    MalformedPOSTRequest = 400, InvalidArgument;
    MalformedPolicy = 400, InvalidArgument;
    MalformedPolicyDocument = 400, InvalidArgument;
    MalformedTrailerError = 400, InvalidArgument;
    MalformedXML = 400, InvalidArgument;
    MaxMessageLengthExceeded = 400, TooLarge;
    MaxPostPreDataLengthExceededError = 400, TooLarge;
    MetadataTooLarge = 400, TooLarge;
    MethodNotAllowed = 405, MethodNotAllowed;
    MissingContentLength = 411, InvalidArgument;
    NoSuchBucket = 404, NotFound;
    NoSuchBucketPolicy = 404, NotFound;
    NoSuchCORSConfiguration = 404, NotFound;
    NoSuchKey = 404, NotFound;
    NoSuchLifecycleConfiguration = 404, NotFound;
    NoSuchObjectLockConfiguration = 404, NotFound;
    NoSuchPublicAccessBlockConfiguration = 404, NotFound;
    NoSuchTagSet = 404, NotFound;
    NoSuchUpload = 404, NotFound;
    NoSuchVersion = 404, NotFound;
    NotImplemented = 501, InvalidArgument;
    ObjectLockConfigurationNotFoundError = 404, NotFound;
    OperationAborted = 409, InvalidArgument;
    OwnershipControlsNotFoundError = 404, NotFound;
    PreconditionFailed = 412, PreconditionFailed;
    QuotaExceeded = 403, QuotaExceeded;
    RequestHeaderSectionTooLarge = 400, TooLarge;
    RequestTimeTooSkewed = 403, Unauthenticated;
    RequestTimeout = 400, TooSlow;
    ServerSideEncryptionConfigurationNotFoundError = 404, NotFound;
    ServiceUnavailable = 503, Unavailable;
    SignatureDoesNotMatch = 403, Unauthenticated;
    SlowDown = 503, Overloaded;
    UnresolvableGrantByEmailAddress = 400, InvalidArgument;
    ValidationError = 400, InvalidArgument;
    XAmzContentSHA256Mismatch = 400, DigestMismatch;
}

impl S3Code {
    /// Returns a failure with this code.
    pub fn failure(self, message: impl Display) -> Failure {
        Failure::new(self.native(), format!("{}: {message}", self.as_str()))
    }

    /// Like [`S3Code::failure`], as the error of a `Result`.
    pub fn fail<T, E: From<Failure>>(self, message: impl Display) -> Result<T, E> {
        Err(self.failure(message).into())
    }

    /// Returns `InvalidArgument` for the value of a parameter or header.
    pub fn invalid_argument(name: &str, value: &str, message: impl Display) -> Failure {
        Self::InvalidArgument.failure(message).with("ArgumentName", name).with("ArgumentValue", value)
    }

    /// Returns the S3 code and message of any failure.
    pub fn of(failure: &Failure) -> (Self, &str) {
        let message = failure.message.split(FIELD_SEPARATOR).next().unwrap_or_default();
        let tagged = message.split_once(": ").and_then(|(code, rest)| Some((Self::parse(code)?, rest)));
        let tagged = tagged.filter(|(code, _)| code.native() == failure.code);
        tagged.unwrap_or_else(|| (Self::closest(failure.code), message))
    }

    fn closest(code: ErrorCode) -> Self {
        match code {
            ErrorCode::Unauthenticated => Self::InvalidAccessKeyId,
            ErrorCode::Forbidden | ErrorCode::ShareWithdrawn | ErrorCode::LinkRevoked => Self::AccessDenied,
            ErrorCode::NotFound => Self::NoSuchKey,
            ErrorCode::LinkDangling => Self::NoSuchBucket,
            ErrorCode::MethodNotAllowed => Self::MethodNotAllowed,
            ErrorCode::PreconditionFailed => Self::PreconditionFailed,
            ErrorCode::RangeNotSatisfiable => Self::InvalidRange,
            ErrorCode::IncompleteBody => Self::IncompleteBody,
            ErrorCode::DigestMismatch => Self::BadDigest,
            ErrorCode::TooLarge => Self::EntityTooLarge,
            ErrorCode::QuotaExceeded => Self::QuotaExceeded,
            ErrorCode::TooSlow => Self::RequestTimeout,
            ErrorCode::Overloaded => Self::SlowDown,
            ErrorCode::DataLost => Self::DataLost,
            code => match code.http_status() {
                400 => Self::InvalidArgument,
                401..500 => Self::InvalidRequest,
                500 => Self::InternalError,
                _ => Self::ServiceUnavailable,
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn code_survives_in_a_failure_and_native_failures_get_the_closest_one() {
        let failure = S3Code::NoSuchUpload.failure("upload 7: not found");
        assert_eq!(failure.code, ErrorCode::NotFound);
        assert_eq!(S3Code::of(&failure), (S3Code::NoSuchUpload, "upload 7: not found"));
        let native = Failure::new(ErrorCode::StorageFull, "NoSuchKey: text");
        assert_eq!(S3Code::of(&native), (S3Code::ServiceUnavailable, "NoSuchKey: text"));
    }
}
