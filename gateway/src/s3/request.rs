//! An authenticated S3 request, and the filer calls made on its behalf.

use std::sync::Arc;

use hay_cluster_client::filer::s3::{
    BucketRequest, ConditionKey, ObjectRef, RequestContext, S3Code, S3Read, S3Reply, S3Write, SessionPolicy,
    SettingKind, VersionId, Written,
};
use hay_cluster_client::filer::{Connection, Ticket, TokenHash};
use hay_common::error::{ErrorCode, Failure};
use hay_s3::address::ESCAPED_IN_PATH;
use hay_s3::documents::acl;
use hay_s3::headers::CopySourceName;
use hay_s3::limits::CONDITION_BYTES_MAX;
use hay_s3::operation::{ObjectSetting, Operation};
use hay_s3::params::Params;
use hay_s3::signature::url_lifetime_s;
use http::{HeaderMap, Method};
use percent_encoding::utf8_percent_encode;

use crate::admission::Subject;
use crate::app::App;
use crate::identity::auth::Authenticated;

/// Headers that a policy condition can test.
const CONDITION_HEADERS: [(&str, ConditionKey); 11] = [
    ("referer", ConditionKey::Referer),
    ("x-amz-acl", ConditionKey::CannedAcl),
    ("x-amz-grant-read", ConditionKey::GrantRead),
    ("x-amz-grant-write", ConditionKey::GrantWrite),
    ("x-amz-grant-read-acp", ConditionKey::GrantReadAcp),
    ("x-amz-grant-write-acp", ConditionKey::GrantWriteAcp),
    ("x-amz-grant-full-control", ConditionKey::GrantFullControl),
    ("x-amz-metadata-directive", ConditionKey::MetadataDirective),
    ("x-amz-server-side-encryption", ConditionKey::ServerSideEncryption),
    ("x-amz-server-side-encryption-customer-algorithm", ConditionKey::CustomerAlgorithm),
    ("x-amz-storage-class", ConditionKey::StorageClass),
];

/// Query parameters that a policy condition can test.
const CONDITION_PARAMS: [(&str, ConditionKey); 3] = [
    ("prefix", ConditionKey::Prefix),
    ("delimiter", ConditionKey::Delimiter),
    ("max-keys", ConditionKey::MaxKeys),
];

/// The request without its body.
#[derive(Clone)]
pub(crate) struct S3Request {
    pub(crate) app: Arc<App>,
    pub(crate) caller: Authenticated,
    /// Limits the caller. Every filer call gets it from [`S3Request::in_context`].
    pub(crate) session: Option<Arc<SessionPolicy>>,
    pub(crate) is_anonymous: bool,
    pub(crate) connection: Connection,
    pub(crate) method: Method,
    pub(crate) headers: HeaderMap,
    pub(crate) params: Params,
    pub(crate) bucket: String,
    pub(crate) key: String,
    /// See [`S3Request::derive_context`].
    pub(crate) context: RequestContext,
}

impl S3Request {
    /// Returns what determines the request's tenant.
    pub(super) fn subject(&self) -> Option<Subject<'_>> {
        match self.is_anonymous {
            true => self.app.config.s3.allow_anonymous.then_some(Subject::Bucket(&self.bucket)),
            false => Some(Subject::Caller(&self.caller)),
        }
    }

    /// Refuses an unsigned request, unless the operator has enabled anonymous access.
    pub(super) fn check_anonymous(&self) -> Result<(), Failure> {
        if self.is_anonymous && !self.app.config.s3.allow_anonymous {
            return S3Code::AccessDenied.fail("the request is not signed, and anonymous access is disabled");
        }
        Ok(())
    }

    /// Sets `context` from the connection, the headers and the parameters.
    pub(crate) fn derive_context(&mut self) -> Result<(), Failure> {
        let mut values = vec![
            (ConditionKey::SecureTransport, self.is_https().to_string()),
            (ConditionKey::SourceIp, self.connection.peer.to_string()),
        ];
        let mut expected_owner = None;
        for name in self.headers.keys().map(|name| name.as_str()) {
            if let Some((_, key)) = CONDITION_HEADERS.iter().find(|(known, _)| *known == name) {
                values.extend(self.header(name)?.map(|value| (key.clone(), value.to_owned())));
            } else if name == "x-amz-copy-source" {
                // Decoded and without the version, so that another spelling of the source cannot avoid a Deny.
                let source = self.copy_source()?;
                values.push((ConditionKey::CopySource, format!("{}/{}", source.bucket, source.object.key)));
            } else if name == "x-amz-tagging" {
                let tags = hay_s3::documents::tags::from_header(self.header(name)?.unwrap_or_default())?;
                values.extend(
                    tags.into_iter().map(|(tag, value)| (ConditionKey::RequestObjectTag(tag), value)),
                );
            } else if name == "x-amz-expected-bucket-owner" {
                expected_owner = self.header(name)?.map(str::to_owned);
            }
        }
        for (name, key) in CONDITION_PARAMS {
            values.extend(self.params.get(name).map(|value| (key, value.to_owned())));
        }
        // The parsed id, so that another spelling cannot avoid a Deny.
        let version = self.params.get("versionId").and_then(VersionId::parse);
        values.extend(version.map(|version| (ConditionKey::VersionId, version.to_string())));
        if self.method == Method::POST && self.params.iter().next().is_none() {
            values.push((RequestContext::FORM_UPLOAD, String::new()));
        }
        if self.method == Method::PUT
            && let Ok(Some(number)) = self.params.number::<u16>("partNumber")
        {
            values.push((RequestContext::part_number(), number.to_string()));
        }
        if self.caller.is_presigned() {
            let lifetime_s = url_lifetime_s(&self.params, self.app.deps.clock.wall_ms());
            values.push((RequestContext::presigned(), lifetime_s.map(|s| s.to_string()).unwrap_or_default()));
        }
        self.context = RequestContext { values, expected_owner };
        self.check_context_size()
    }

    /// Applies the gateway's settings to the access that a request grants. It follows
    /// [`S3Request::derive_context`], so that a policy still sees the ACL that was sent.
    pub(super) fn prepare_access_change(&mut self, operation: Operation) {
        let config = &self.app.config.s3;
        // MinIO ignores these headers. A stored ACL would publish what was private there.
        if config.drop_in.is_some() && operation != Operation::PutSetting(SettingKind::Acl) {
            acl::remove_headers(&mut self.headers);
        }
        let may_claim_name = match operation {
            Operation::CreateBucket
            | Operation::PutSetting(_)
            | Operation::DeleteSetting(_)
            | Operation::PutObjectSetting(ObjectSetting::Acl)
            | Operation::CompleteMultipartUpload => true,
            _ => self.headers.keys().any(acl::is_header),
        };
        if may_claim_name && !config.allow_anonymous {
            self.context.values.push((RequestContext::signed_only(), String::new()));
        }
    }

    /// Bounds what each command repeats. A long value is refused, because a shortened one could avoid a Deny.
    fn check_context_size(&self) -> Result<(), Failure> {
        let (context, bytes_max) = (&self.context, CONDITION_BYTES_MAX);
        let values = context.values.iter().map(|(_, value)| value).chain(&context.expected_owner);
        if self.bucket.len() + values.map(String::len).sum::<usize>() > bytes_max {
            return S3Code::RequestHeaderSectionTooLarge.fail(format_args!(
                "the bucket's name and the values that a policy can test, such as Referer, exceed {bytes_max} \
                 bytes; shorten them"
            ));
        }
        Ok(())
    }

    /// The values for policy conditions that describe the caller, and not an object or a listing.
    pub(super) fn caller_values(&self) -> Vec<(ConditionKey, String)> {
        let describes_caller = |key: &ConditionKey| {
            matches!(key, ConditionKey::SourceIp | ConditionKey::SecureTransport | ConditionKey::Referer)
        };
        self.context.values.iter().filter(|(key, _)| describes_caller(key)).cloned().collect()
    }

    /// Makes a policy see the tags that are stored, in place of those of an `x-amz-tagging` header.
    pub(super) fn set_stored_tags(&mut self, tags: &[(String, String)]) {
        let values = &mut self.context.values;
        values.retain(|(key, _)| !matches!(key, ConditionKey::RequestObjectTag(_)));
        values
            .extend(tags.iter().cloned().map(|(name, value)| (ConditionKey::RequestObjectTag(name), value)));
    }

    /// Whether the client has sent the request over TLS.
    pub(crate) fn is_https(&self) -> bool {
        self.connection.is_tls
    }

    /// The URL of the object at the public endpoint, or else at the one that the request used. It is virtual-hosted
    /// if the request was, below that endpoint.
    pub(crate) fn object_url(&self) -> String {
        let config = &self.app.config.s3;
        let (bucket, key) = (&self.bucket, utf8_percent_encode(&self.key, ESCAPED_IN_PATH));
        let host = self.header("host").ok().flatten().unwrap_or_default();
        let parent = host.strip_prefix(bucket.as_str()).and_then(|rest| rest.strip_prefix('.'));
        let parent =
            parent.filter(|parent| config.domains.iter().any(|domain| domain == without_port(parent)));
        let own_scheme = if self.is_https() { "https" } else { "http" };
        let public = config.public_url.as_deref().and_then(|url| url.split_once("://"));
        let (scheme, endpoint) = public.unwrap_or((own_scheme, parent.unwrap_or(host)));
        match parent.map(without_port) == Some(without_port(endpoint)) {
            true => format!("{scheme}://{bucket}.{endpoint}/{key}"),
            false => format!("{scheme}://{endpoint}/{bucket}/{key}"),
        }
    }

    /// The trimmed value of a header, which must be UTF-8 and must not be repeated.
    pub(crate) fn header(&self, name: &str) -> Result<Option<&str>, Failure> {
        hay_s3::headers::text(&self.headers, name)
    }

    /// The key with the parameter `versionId`.
    pub(crate) fn object(&self) -> Result<ObjectRef, Failure> {
        let invalid =
            |text| S3Code::invalid_argument("versionId", text, "versionId is not a valid version id");
        let version =
            self.params.get("versionId").map(|text| VersionId::parse(text).ok_or_else(|| invalid(text)));
        Ok(ObjectRef { key: self.key.clone(), version: version.transpose()? })
    }

    /// The object that `x-amz-copy-source` names.
    pub(super) fn copy_source(&self) -> Result<CopySourceName, Failure> {
        let mut source = CopySourceName::parse(&self.headers)?;
        self.app.config.s3.normalize_key(&mut source.object.key);
        Ok(source)
    }

    /// Runs a query on the bucket. `R` is the reply type that the query's comment names.
    pub(crate) async fn query<R: TryFrom<S3Reply>>(&self, read: S3Read) -> Result<R, Failure> {
        let reply = self.app.deps.filer.s3_query(self.token(), self.in_bucket(read)).await;
        R::try_from(reply.map_err(|failure| self.describe(failure))?)
            .map_err(|_| Failure::new(ErrorCode::Internal, "the filer's reply has an unexpected type"))
    }

    /// Commits a change that references no new copy.
    pub(crate) async fn commit(&self, write: S3Write) -> Result<Written, Failure> {
        let written = self.app.deps.filer.s3_commit(self.token(), self.in_bucket(write)).await;
        written.map_err(|failure| self.describe(failure))
    }

    /// Commits a change under a ticket of the session in which its copies were appended.
    pub(crate) async fn commit_with(&self, ticket: &Ticket, write: S3Write) -> Result<Written, Failure> {
        self.app.deps.filer.s3_commit_with(self.token(), ticket, self.in_bucket(write)).await
    }

    fn token(&self) -> TokenHash {
        TokenHash(self.caller.token_hash())
    }

    fn in_bucket<Op>(&self, op: Op) -> BucketRequest<Op> {
        self.in_context(self.context.clone(), op)
    }

    pub(super) fn in_context<Op>(&self, mut context: RequestContext, op: Op) -> BucketRequest<Op> {
        context.values.extend(
            self.session.as_deref().map(|policy| (ConditionKey::Session(policy.clone()), String::new())),
        );
        BucketRequest { bucket: self.bucket.clone(), context, op }
    }
}

fn without_port(host: &str) -> &str {
    host.split_once(':').map_or(host, |(name, _port)| name)
}
