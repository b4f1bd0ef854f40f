//! Authentication. An [`Authenticated`] is created only here, from an `Authorization` header, a verified
//! S3 signature or a verified presigned URL. Every protected handler takes one, and filer calls need its
//! token hash.
//!
//! The gateway stores no tokens. The filer looks up the hash in the same snapshot as the request, so a
//! revocation takes effect with its commit. A temporary token acts as the key it was issued for (see
//! [`crate::identity::tokens`]). An external issuer's token acts as the user with that identity (see [`crate::identity::oidc`]).

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hay_cluster_client::filer::leases::WriteOptions;
use hay_cluster_client::filer::{Caller, Connection, SignedIn, TokenHash};
use hay_common::clock::Clock;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{EntryId, TenantId};
use hay_common::limits::FILE_BYTES_MAX;
use http::HeaderMap;
use http::header::AUTHORIZATION;

use crate::identity::narrow::{self, Narrowing};
use crate::identity::oidc::Issuers;
use crate::identity::presigned::Grant;
use crate::identity::tokens::Tokens;
use crate::limits::TOKEN_BYTES_MAX;

const RETIRED: &str = "the token derives from a retired cluster key; run `hay cluster first-token` again";

/// A caller that has presented a bearer token. The filer checks the token on every call.
#[derive(Clone, Copy)]
pub(crate) struct Authenticated {
    token_hash: [u8; 32],
    /// The tree to operate on, if not the caller's own. The filer checks access to it.
    tree: Option<TenantId>,
    /// Expiry of a temporary or external token or a presigned URL, in Unix milliseconds.
    /// `None` for an API key.
    expires_ms: Option<u64>,
    /// Whether the token comes from an external issuer.
    is_external: bool,
    is_presigned: bool,
    has_session_policy: bool,
    /// Whether the request has `X-Haystore-No-Follow`.
    no_follow: bool,
    /// Whether that header has the value `mounts`.
    no_follow_mounts: bool,
    /// The id of the public link that the caller holds.
    public_link: Option<u64>,
    /// The directory to which the caller's presigned URL is bound.
    bound_directory: Option<EntryId>,
    /// Set for a narrow token, which also counts as presigned.
    narrowing: Option<Narrowing>,
    connection: Option<Connection>,
    options: Option<WriteOptions>,
}

impl Authenticated {
    /// Parses the `Authorization` header.
    ///
    /// # Errors
    /// Returns `unauthenticated` if the header is missing, repeated, malformed or of another scheme. See also
    /// [`Issuers::verify`]. Returns `forbidden` for a narrow token, which only the native routes accept.
    pub(crate) async fn from_headers(
        headers: &HeaderMap,
        tokens: &Tokens,
        issuers: &Issuers,
        clock: &dyn Clock,
    ) -> Result<Self, Failure> {
        let token = bearer_token(headers)?;
        if narrow::is_narrow(token) {
            let text = "a narrow token works only on the HTTP API's routes for files and uploads; use a key";
            return Err(Failure::new(ErrorCode::Forbidden, text));
        }
        if let Some((token_hash, expires_ms)) = issuers.verify(token).await? {
            return Ok(Self::from_identity(token_hash, expires_ms));
        }
        if token.is_empty() || token.len() > TOKEN_BYTES_MAX || token.contains([' ', '\t']) {
            return Err(unauthenticated("the bearer token is empty, too long or contains spaces"));
        }
        let (token_hash, expires_ms) = match tokens.verify(token, clock)? {
            Some((hash, expires_ms)) => (hash, Some(expires_ms)),
            None => (tokens.key_hash(token).ok_or_else(|| unauthenticated(RETIRED))?, None),
        };
        Ok(Self { expires_ms, ..Self::from_signature(token_hash) })
    }

    /// Returns the caller of an S3 request, once its signature has been verified.
    pub(crate) fn from_signature(token_hash: [u8; 32]) -> Self {
        Self {
            token_hash,
            tree: None,
            expires_ms: None,
            is_external: false,
            is_presigned: false,
            has_session_policy: false,
            no_follow: false,
            no_follow_mounts: false,
            public_link: None,
            bound_directory: None,
            narrowing: None,
            connection: None,
            options: None,
        }
    }

    /// Returns the caller of an external issuer's verified token.
    pub(crate) fn from_identity(token_hash: [u8; 32], expires_ms: u64) -> Self {
        Self { expires_ms: Some(expires_ms), is_external: true, ..Self::from_signature(token_hash) }
    }

    /// Returns the caller of temporary S3 credentials.
    pub(crate) fn from_session(token_hash: [u8; 32], expires_ms: u64, has_session_policy: bool) -> Self {
        Self { has_session_policy, ..Self::from_identity(token_hash, expires_ms) }
    }

    /// Returns the same caller under another token that its sign-in has yielded.
    pub(crate) fn signed_in_as(self, user: &SignedIn) -> Self {
        Self { token_hash: user.token.0, ..self }
    }

    /// Returns the key for which a verified presigned URL acts. The handler must keep to the grant.
    pub(crate) fn from_grant(grant: &Grant) -> Self {
        let Grant { token_hash, tree, .. } = *grant;
        Self {
            tree,
            expires_ms: Some(grant.deadline_ms()),
            is_presigned: true,
            public_link: grant.is_public_link().then(|| grant.id()),
            bound_directory: grant.directory(),
            narrowing: Narrowing::of(grant),
            ..Self::from_signature(token_hash)
        }
    }

    /// Marks the caller of an S3 request as the holder of a presigned URL or a signed form.
    pub(crate) fn presigned(self, is_presigned: bool) -> Self {
        Self { is_presigned, ..self }
    }

    /// Sets the connection of a native request.
    pub(crate) fn over(self, connection: Connection) -> Self {
        Self { connection: Some(connection), ..self }
    }

    pub(crate) fn with_options(self, options: Option<WriteOptions>) -> Self {
        Self { options, ..self }
    }

    /// Marks the caller's write as one whose content starts with all of the replaced file.
    pub(crate) fn appending(self) -> Self {
        self.with_options(Some(WriteOptions { is_append: true, ..self.options.unwrap_or_default() }))
    }

    pub(crate) fn with_no_follow(self, headers: &HeaderMap) -> Self {
        let value = headers.get(hay_api::NO_FOLLOW_HEADER);
        let no_follow_mounts = value.is_some_and(|value| value == hay_api::NO_FOLLOW_MOUNTS);
        Self { no_follow: value.is_some(), no_follow_mounts, ..self }
    }

    pub(crate) fn writes_through_mounts(&self) -> bool {
        !self.no_follow_mounts
    }

    pub(crate) fn writes_through_links(&self) -> bool {
        !self.is_presigned && !self.no_follow
    }

    /// The options of the request, if they include `edit`.
    pub(crate) fn edit_options(&self) -> Option<WriteOptions> {
        self.options.filter(|options| options.is_edit)
    }

    pub(crate) fn connection(&self) -> Option<Connection> {
        self.connection
    }

    /// Whether the caller holds a presigned URL or form. In the native API, it follows no links or mounts.
    pub(crate) fn is_presigned(&self) -> bool {
        self.is_presigned
    }

    pub(crate) fn narrowing(&self) -> Option<&Narrowing> {
        self.narrowing.as_ref()
    }

    /// The most bytes that the caller may write to one file.
    pub(crate) fn file_bytes_max(&self) -> u64 {
        self.narrowing.map_or(FILE_BYTES_MAX, |narrowing| narrowing.scope.file_bytes_max)
    }

    /// Refuses a file's `bytes` before they are stored, if they exceed a narrow token's limit. The filer checks again.
    pub(crate) fn check_file_size(&self, bytes: u64) -> Result<(), Failure> {
        self.narrowing.map_or(Ok(()), |narrowing| narrowing.scope.check_size(bytes))
    }

    pub(crate) fn public_link(&self) -> Option<u64> {
        self.public_link
    }

    pub(crate) fn bound_directory(&self) -> Option<EntryId> {
        self.bound_directory
    }

    /// Whether a write may skip bytes that the tenant already has. Its speed would tell the holder of a
    /// presigned URL or a limited session that the tenant has the content.
    pub(crate) fn may_deduplicate(&self) -> bool {
        !self.is_presigned && !self.has_session_policy
    }

    /// The expiry in Unix milliseconds, unless the caller has an API key.
    pub(crate) fn expires_ms(&self) -> Option<u64> {
        self.expires_ms
    }

    /// Rewords an `unauthenticated` error for an external identity that maps to no user, which the filer
    /// reports as an unknown key. The message reveals nothing about other users. Redacts a narrow token's errors.
    pub(crate) fn explain_failure(&self, failure: Failure) -> Failure {
        match failure.code {
            _ if self.narrowing.is_some() => narrow::redact(failure),
            ErrorCode::Unauthenticated if self.is_external => {
                unauthenticated("the bearer token is valid, but its identity is not mapped to a user")
            }
            _ => failure,
        }
    }

    /// Checks the token's expiry during a long-running request, since the filer does not know it.
    ///
    /// # Errors
    /// Returns `unauthenticated` once the token has expired.
    pub(crate) fn check_not_expired(&self, clock: &dyn Clock) -> Result<(), Failure> {
        match self.expires_ms.is_some_and(|end| end <= clock.wall_ms()) {
            true => Err(unauthenticated("the bearer token has expired")),
            false => Ok(()),
        }
    }

    /// Checks that the caller may obtain secrets or equivalent access. Otherwise a stolen temporary token
    /// could be turned into permanent access.
    ///
    /// # Errors
    /// Returns `forbidden` for a temporary or external token.
    pub(crate) fn require_api_key(&self) -> Result<(), Failure> {
        match self.expires_ms {
            None => Ok(()),
            Some(_) => Err(Failure::new(
                ErrorCode::Forbidden,
                "this request requires an API key; temporary and external tokens are not accepted",
            )),
        }
    }

    /// Returns the same caller, operating on another tree.
    pub(crate) fn in_tree(self, tree: TenantId) -> Self {
        Self { tree: Some(tree), ..self }
    }

    /// The tree to operate on, if not the caller's own.
    pub(crate) fn tree(&self) -> Option<TenantId> {
        self.tree
    }

    /// Whether this is the caller of an unsigned S3 request. It has no tenant.
    pub(crate) fn is_anonymous(&self) -> bool {
        self.token_hash == hay_cluster_client::filer::s3::ANONYMOUS.0
    }

    /// Whether the token comes from an external issuer. The user it maps to can change.
    pub(crate) fn is_external(&self) -> bool {
        self.is_external
    }

    /// SHA-256 of the token, by which the filer identifies it.
    pub(crate) fn token_hash(&self) -> [u8; 32] {
        self.token_hash
    }
}

pub(crate) fn bearer_token(headers: &HeaderMap) -> Result<&str, Failure> {
    let mut values = headers.get_all(AUTHORIZATION).iter();
    let (Some(value), None) = (values.next(), values.next()) else {
        return Err(unauthenticated("send exactly one header \"Authorization: Bearer TOKEN\""));
    };
    let text = value.to_str().map_err(|_| unauthenticated("the Authorization header is not ASCII"))?;
    let (scheme, token) = text.trim().split_once(' ').unwrap_or((text, ""));
    let token = token.trim();
    if !scheme.eq_ignore_ascii_case("bearer") {
        return Err(unauthenticated("the scheme of the Authorization header is not Bearer"));
    }
    Ok(token)
}

/// Returns the user and password of HTTP Basic authentication.
pub(crate) fn basic_credentials(headers: &HeaderMap) -> Option<(String, String)> {
    let (scheme, encoded) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    if !scheme.eq_ignore_ascii_case("basic") {
        return None;
    }
    let credentials = match String::from_utf8(STANDARD.decode(encoded.trim()).ok()?) {
        Ok(text) => text,
        // Some clients, such as Python's `requests`, send Latin-1.
        Err(error) => error.into_bytes().into_iter().map(char::from).collect(),
    };
    let (user, password) = credentials.split_once(':')?;
    Some((user.to_owned(), password.to_owned()))
}

fn unauthenticated(reason: &str) -> Failure {
    Failure::new(ErrorCode::Unauthenticated, format!("authentication failed: {reason}"))
}

/// Returns the credentials for a filer call: the caller's token hash and the tree that it operates on.
pub(crate) fn token(caller: &Authenticated) -> Caller {
    Caller {
        token: TokenHash(caller.token_hash()),
        tree: caller.tree(),
        connection: caller.connection(),
        options: caller.options,
        is_link: caller.is_presigned,
        scope: caller.narrowing.map(|narrowing| narrowing.scope),
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use hay_common::clock::{ManualClock, SharedClock};
    use hay_common::ids::ClusterId;
    use hay_common::random::SeededRandom;
    use hay_rpc::credential::ClusterKey;
    use http::HeaderValue;
    use sha2::{Digest, Sha256};

    use super::*;
    use crate::identity::oidc::OidcConfig;

    impl Authenticated {
        /// Marks the caller as using an external issuer's token.
        pub(crate) fn external(self) -> Self {
            Self { is_external: true, ..self }
        }
    }

    fn tokens(seed: u8) -> Tokens {
        Tokens::new(&ClusterKey::from_seed(ClusterId::from_random(3), &[seed; 32]).unwrap())
    }

    fn read(values: &[&[u8]]) -> Result<Authenticated, Failure> {
        let mut map = HeaderMap::new();
        for value in values {
            map.append(AUTHORIZATION, HeaderValue::from_bytes(value).unwrap());
        }
        let clock: SharedClock = ManualClock::at(1_000);
        let issuers = Issuers::new(&OidcConfig::default(), &clock);
        let tokens = tokens(1);
        let read = Authenticated::from_headers(&map, &tokens, &issuers, clock.as_ref());
        read.now_or_never().expect("parsing an API key needs no I/O")
    }

    #[test]
    fn exactly_one_bearer_token_is_required() {
        let expected: [u8; 32] = Sha256::digest(b"secret").into();
        for good in ["Bearer secret", "bearer secret", "BEARER   secret", " Bearer secret "] {
            assert_eq!(read(&[good.as_bytes()]).unwrap().token_hash(), expected, "{good:?}");
        }
        let long = format!("Bearer {}", "x".repeat(TOKEN_BYTES_MAX + 1));
        for bad in [
            vec![],
            vec![b"".as_slice()],
            vec![b"Bearer"],
            vec![b"Bearer "],
            vec![b"secret"],
            vec![b"Basic c2VjcmV0"],
            vec![b"Bearer a b"],
            vec![b"Bearer \xff"],
            vec![b"Bearer secret", b"Bearer secret"],
            vec![long.as_bytes()],
        ] {
            assert_eq!(read(&bad).err().map(|f| f.code), Some(ErrorCode::Unauthenticated), "{bad:?}");
        }
    }

    #[test]
    fn temporary_token_acts_as_its_key_until_expiry() {
        let random = SeededRandom::shared(1);
        let issue = |seed, expires_ms| tokens(seed).issue([0xab; 32], expires_ms, random.as_ref());
        let authenticate = |token: &str| read(&[format!("Bearer {token}").as_bytes()]);
        let good = authenticate(&issue(1, 1_001)).unwrap();
        assert_eq!(good.token_hash(), [0xab; 32]);
        let is_valid_at = |ms| good.check_not_expired(ManualClock::at(ms).as_ref()).is_ok();
        assert!(is_valid_at(1_000) && !is_valid_at(1_001), "a running request does not outlive its token");
        assert!(
            good.require_api_key().is_err() && authenticate("hay_secret").unwrap().require_api_key().is_ok()
        );
        let error_code = |token: &str| authenticate(token).err().map(|failure| failure.code);
        for bad in [issue(1, 1_000), issue(2, 2_000), issue(1, 2_000) + "0", "hayt_".to_owned()] {
            assert_eq!(error_code(&bad), Some(ErrorCode::Unauthenticated), "{bad}");
        }
        let token = issue(1, 2_000);
        assert!(!token.contains(&hex::encode([0xab; 8])), "the key's hash is masked");
        for at in "hayt_".len()..token.len() {
            let mut changed = token.clone().into_bytes();
            changed[at] = if changed[at] == b'0' { b'1' } else { b'0' };
            assert!(error_code(std::str::from_utf8(&changed).unwrap()).is_some(), "digit {at}");
            assert!(error_code(&token[..at]).is_some(), "truncated at {at}");
        }
    }

    #[test]
    fn errors_never_contain_the_token() {
        let failure = read(&[b"Basic topsecret"]).err().unwrap();
        assert!(!failure.message.contains("topsecret"));
    }
}
