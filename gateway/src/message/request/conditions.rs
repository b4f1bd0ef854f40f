//! Conditional requests (RFC 9110, section 13). The gateway's ETags are strong: the content hash in quotes.

use std::fmt::Write;
use std::time::{Duration, UNIX_EPOCH};

use hay_cluster_client::filer::Condition;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::ContentHash;
use http::HeaderMap;
use http::header::{HeaderName, IF_MATCH, IF_MODIFIED_SINCE, IF_NONE_MATCH, IF_RANGE, IF_UNMODIFIED_SINCE};

use crate::limits::CONDITION_ETAGS_MAX;

/// Length of an ETag: 64 digits and two quotes.
const ENTITY_TAG_BYTES: usize = 66;

/// `If-Match` or `If-None-Match`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) enum Tags {
    /// The header is absent.
    #[default]
    Absent,
    /// `*`, which matches any existing entry.
    Any,
    /// The listed content hashes. Tags that the gateway could not have issued are omitted, so this may be
    /// empty.
    Listed(Vec<ContentHash>),
}

impl Tags {
    fn matches_hash(&self, hash: Option<ContentHash>) -> Option<bool> {
        match self {
            Self::Absent => None,
            Self::Any => Some(true),
            Self::Listed(hashes) => Some(hash.is_some_and(|h| hashes.contains(&h))),
        }
    }
}

/// The preconditions of a request.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Conditions {
    /// `If-Match`, strong comparison: weak tags never match.
    pub(crate) if_match: Tags,
    /// `If-None-Match`, weak comparison.
    pub(crate) if_none_match: Tags,
    modified_since_ms: Option<u64>,
    unmodified_since_ms: Option<u64>,
}

/// The result of evaluating a read's preconditions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PreconditionOutcome {
    /// Respond as if there were no precondition.
    Proceed,
    /// 304: the client's copy is current.
    NotModified,
    /// 412: a precondition failed.
    Failed,
}

impl Conditions {
    /// Parses the precondition headers.
    ///
    /// # Errors
    /// Returns `invalid_argument` for a malformed tag list, so that a condition is never silently ignored.
    pub(crate) fn parse(headers: &HeaderMap) -> Result<Self, Failure> {
        Ok(Self {
            if_match: tags(headers, IF_MATCH, Strength::Strong)?,
            if_none_match: tags(headers, IF_NONE_MATCH, Strength::Weak)?,
            modified_since_ms: date(headers, IF_MODIFIED_SINCE),
            unmodified_since_ms: date(headers, IF_UNMODIFIED_SINCE),
        })
    }

    /// Like `parse`, for a write. The filer compares only ETags.
    ///
    /// # Errors
    /// Also rejects `If-Unmodified-Since`, since ignoring it could overwrite data that the caller meant to
    /// keep.
    pub(crate) fn parse_for_write(headers: &HeaderMap) -> Result<Self, Failure> {
        if headers.contains_key(IF_UNMODIFIED_SINCE) {
            return Err(Failure::new(
                ErrorCode::InvalidArgument,
                "If-Unmodified-Since is not supported on writes; use If-Match with the ETag",
            ));
        }
        Self::parse(headers)
    }

    /// Whether the request has no preconditions.
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Whether `If-Match` must fail, because it lists no tag that the gateway could have issued.
    pub(crate) fn is_unsatisfiable(&self) -> bool {
        matches!(&self.if_match, Tags::Listed(hashes) if hashes.is_empty())
    }

    /// Converts the preconditions to the filer's form.
    pub(crate) fn to_write_condition(&self) -> Condition {
        let hashes_of = |tags: &Tags| match tags {
            Tags::Listed(hashes) => hashes.clone(),
            Tags::Absent | Tags::Any => Vec::new(),
        };
        Condition {
            if_match: hashes_of(&self.if_match),
            if_match_any: self.if_match == Tags::Any,
            if_none_match: hashes_of(&self.if_none_match),
            if_none_match_any: self.if_none_match == Tags::Any,
        }
    }

    /// Evaluates the preconditions for a directory, which has no ETag or date. Date conditions are ignored.
    pub(crate) fn evaluate_for_directory(&self) -> PreconditionOutcome {
        match (self.if_match.matches_hash(None), self.if_none_match.matches_hash(None)) {
            (Some(false), _) => PreconditionOutcome::Failed,
            (_, Some(true)) => PreconditionOutcome::NotModified,
            _ => PreconditionOutcome::Proceed,
        }
    }

    /// Evaluates the preconditions for GET or HEAD of an existing file, in the order of RFC 9110, section
    /// 13.2.2.
    pub(crate) fn evaluate_for_file(
        &self,
        hash: Option<ContentHash>,
        modified_ms: u64,
    ) -> PreconditionOutcome {
        let seconds = modified_ms / 1000;
        match (self.if_match.matches_hash(hash), self.unmodified_since_ms) {
            (Some(false), _) => return PreconditionOutcome::Failed,
            (None, Some(since)) if seconds > since / 1000 => return PreconditionOutcome::Failed,
            _ => {}
        }
        match (self.if_none_match.matches_hash(hash), self.modified_since_ms) {
            (Some(true), _) => PreconditionOutcome::NotModified,
            (None, Some(since)) if seconds <= since / 1000 => PreconditionOutcome::NotModified,
            _ => PreconditionOutcome::Proceed,
        }
    }
}

/// The error for [`Conditions::is_unsatisfiable`].
pub(crate) fn unsatisfiable_if_match() -> Failure {
    Failure::new(ErrorCode::PreconditionFailed, "If-Match lists no ETag that a file can have")
}

/// Whether `If-Range` is absent or matches the file's strong ETag or exact date (section 13.1.5).
pub(crate) fn if_range_matches(headers: &HeaderMap, hash: Option<ContentHash>, modified_ms: u64) -> bool {
    let Some(value) = headers.get(IF_RANGE) else { return true };
    let Ok(text) = value.to_str() else { return false };
    let text = text.trim();
    if text.starts_with('"') || text.starts_with("W/") {
        return hash.is_some_and(|h| text == entity_tag(h));
    }
    parse_date(text).is_some_and(|ms| ms / 1000 == modified_ms / 1000)
}

/// Formats a content hash as an ETag.
pub(crate) fn entity_tag(hash: ContentHash) -> String {
    // Preallocate, since growing the string would copy it twice.
    let mut tag = String::with_capacity(ENTITY_TAG_BYTES);
    tag.push('"');
    let _ = write!(tag, "{hash}");
    tag.push('"');
    tag
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Strength {
    Strong,
    Weak,
}

fn tags(headers: &HeaderMap, name: HeaderName, strength: Strength) -> Result<Tags, Failure> {
    let invalid_argument =
        |reason: &str| Failure::new(ErrorCode::InvalidArgument, format!("invalid {name}: {reason}"));
    let mut lines = headers.get_all(&name).iter().peekable();
    if lines.peek().is_none() {
        return Ok(Tags::Absent);
    }
    let (mut hashes, mut count, mut any) = (Vec::new(), 0, false);
    for line in lines {
        let mut rest =
            std::str::from_utf8(line.as_bytes()).map_err(|_| invalid_argument("it is not UTF-8"))?;
        loop {
            rest = rest.trim_start_matches([' ', '\t', ',']);
            if rest.is_empty() {
                break;
            }
            count += 1;
            if count > CONDITION_ETAGS_MAX {
                return Err(invalid_argument("it lists too many tags"));
            }
            if let Some(after) = rest.strip_prefix('*') {
                (any, rest) = (true, after);
            } else {
                let (weak, tag, after) =
                    split_tag(rest).ok_or_else(|| invalid_argument("each tag must be in double quotes"))?;
                if !(weak && strength == Strength::Strong) {
                    hashes.extend(tag.parse::<ContentHash>().ok());
                }
                rest = after;
            }
            rest = rest.trim_start_matches([' ', '\t']);
            if !rest.is_empty() && !rest.starts_with(',') {
                return Err(invalid_argument("tags must be separated by commas"));
            }
        }
    }
    match (any, count) {
        (_, 0) => Err(invalid_argument("it is empty")),
        (true, 1) => Ok(Tags::Any),
        (true, _) => Err(invalid_argument("* cannot be combined with other tags")),
        (false, _) => Ok(Tags::Listed(hashes)),
    }
}

fn split_tag(text: &str) -> Option<(bool, &str, &str)> {
    let (weak, text) = text.strip_prefix("W/").map_or((false, text), |t| (true, t));
    let (tag, after) = text.strip_prefix('"')?.split_once('"')?;
    Some((weak, tag, after))
}

/// Parses a date header. An invalid date is ignored, as the RFC requires.
fn date(headers: &HeaderMap, name: HeaderName) -> Option<u64> {
    parse_date(headers.get(name)?.to_str().ok()?)
}

fn parse_date(text: &str) -> Option<u64> {
    let time = httpdate::parse_http_date(text.trim()).ok()?;
    u64::try_from(time.duration_since(UNIX_EPOCH).ok()?.as_millis()).ok()
}

/// Formats Unix milliseconds as an HTTP date.
pub(crate) fn http_date(ms: u64) -> String {
    // httpdate supports years only up to 9999.
    let seconds = (ms / 1000).min(253_402_300_799);
    httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_secs(seconds))
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::HeaderValue;

    const A: ContentHash = ContentHash([0xaa; 32]);
    const B: ContentHash = ContentHash([0xbb; 32]);

    fn headers(pairs: &[(HeaderName, &str)]) -> HeaderMap {
        let mut map = HeaderMap::new();
        for (name, value) in pairs {
            map.append(name.clone(), HeaderValue::from_str(value).unwrap());
        }
        map
    }

    #[test]
    fn tag_lists_are_parsed() {
        let (a, b) = (entity_tag(A), entity_tag(B));
        let weak = format!("W/{a}");
        for (text, strong, weak_matches) in [
            (a.clone(), vec![A], vec![A]),
            (format!("{a}, {b}"), vec![A, B], vec![A, B]),
            (format!("{a},{b}"), vec![A, B], vec![A, B]),
            (format!(" , {a} ,, {b} ,"), vec![A, B], vec![A, B]),
            (weak.clone(), vec![], vec![A]),
            (format!("{weak}, {b}"), vec![B], vec![A, B]),
            ("\"other\"".into(), vec![], vec![]),
            ("\"with, comma\"".into(), vec![], vec![]),
            ("\"\"".into(), vec![], vec![]),
        ] {
            let parsed = Conditions::parse(&headers(&[(IF_MATCH, &text), (IF_NONE_MATCH, &text)])).unwrap();
            assert_eq!(parsed.if_match, Tags::Listed(strong.clone()), "{text}");
            assert_eq!(parsed.if_none_match, Tags::Listed(weak_matches), "{text}");
            assert_eq!(parsed.is_unsatisfiable(), strong.is_empty(), "{text}");
        }
        let two_lines = headers(&[(IF_MATCH, &a), (IF_MATCH, &b)]);
        assert_eq!(Conditions::parse(&two_lines).unwrap().if_match, Tags::Listed(vec![A, B]));
        assert_eq!(Conditions::parse(&headers(&[(IF_NONE_MATCH, " * ")])).unwrap().if_none_match, Tags::Any);
        assert!(Conditions::parse(&HeaderMap::new()).unwrap().is_empty());
    }

    #[test]
    fn malformed_tag_lists_are_rejected() {
        for text in ["", ",", "abc", "\"a", "a\"", "*, \"a\"", "\"a\" \"b\"", "**", "w/\"a\"", "W/abc"] {
            assert!(Conditions::parse(&headers(&[(IF_MATCH, text)])).is_err(), "{text:?}");
        }
        let many = vec!["\"x\""; CONDITION_ETAGS_MAX + 1].join(",");
        assert!(Conditions::parse(&headers(&[(IF_MATCH, &many)])).is_err());
    }

    #[test]
    fn read_preconditions_follow_rfc_order() {
        let (a, b) = (entity_tag(A), entity_tag(B));
        let modified_ms = 1_700_000_000_500;
        let (before, same, after) =
            (http_date(modified_ms - 10_000), http_date(modified_ms), http_date(modified_ms + 10_000));
        let weak = format!("W/{a}");
        use PreconditionOutcome::{Failed, NotModified, Proceed};
        for (pairs, expected) in [
            (vec![], Proceed),
            (vec![(IF_MATCH, a.as_str())], Proceed),
            (vec![(IF_MATCH, "*")], Proceed),
            (vec![(IF_MATCH, b.as_str())], Failed),
            (vec![(IF_MATCH, weak.as_str())], Failed),
            (vec![(IF_NONE_MATCH, a.as_str())], NotModified),
            (vec![(IF_NONE_MATCH, weak.as_str())], NotModified),
            (vec![(IF_NONE_MATCH, "*")], NotModified),
            (vec![(IF_NONE_MATCH, b.as_str())], Proceed),
            (vec![(IF_MODIFIED_SINCE, before.as_str())], Proceed),
            (vec![(IF_MODIFIED_SINCE, same.as_str())], NotModified),
            (vec![(IF_MODIFIED_SINCE, after.as_str())], NotModified),
            (vec![(IF_MODIFIED_SINCE, "yesterday")], Proceed),
            (vec![(IF_UNMODIFIED_SINCE, before.as_str())], Failed),
            (vec![(IF_UNMODIFIED_SINCE, same.as_str())], Proceed),
            // Tags take precedence over dates.
            (vec![(IF_MATCH, a.as_str()), (IF_UNMODIFIED_SINCE, before.as_str())], Proceed),
            (vec![(IF_NONE_MATCH, b.as_str()), (IF_MODIFIED_SINCE, after.as_str())], Proceed),
            (vec![(IF_MATCH, b.as_str()), (IF_NONE_MATCH, a.as_str())], Failed),
        ] {
            let parsed = Conditions::parse(&headers(&pairs)).unwrap();
            assert_eq!(parsed.evaluate_for_file(Some(A), modified_ms), expected, "{pairs:?}");
        }
    }

    #[test]
    fn if_range_needs_the_strong_tag_or_the_exact_date() {
        let modified_ms = 1_700_000_000_500;
        for (text, expected) in [
            (entity_tag(A), true),
            (entity_tag(B), false),
            (format!("W/{}", entity_tag(A)), false),
            (http_date(modified_ms), true),
            (http_date(modified_ms + 1000), false),
            ("nonsense".into(), false),
        ] {
            assert_eq!(
                if_range_matches(&headers(&[(IF_RANGE, &text)]), Some(A), modified_ms),
                expected,
                "{text}"
            );
        }
        assert!(if_range_matches(&HeaderMap::new(), Some(A), modified_ms));
    }

    #[test]
    fn date_precondition_on_write_is_rejected() {
        let date = http_date(1_700_000_000_000);
        assert!(Conditions::parse_for_write(&headers(&[(IF_UNMODIFIED_SINCE, &date)])).is_err());
    }
}
