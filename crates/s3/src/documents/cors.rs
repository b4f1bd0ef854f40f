//! CORS rules, and the choice of the rule for a request.

use hay_common::error::Failure;
use hay_metadata::s3::{CorsRule, Pattern, S3Code};

use crate::limits::{CORS_BYTES_MAX, CORS_RULES_MAX, RULE_ID_CHARS_MAX};
use crate::xml::{Element, XmlWriter, malformed};

const METHODS: [&str; 5] = ["GET", "PUT", "HEAD", "POST", "DELETE"];
/// A browser ignores the wildcard if the request has credentials.
const EXPOSED_BY_DEFAULT: [&str; 9] = [
    "Accept-Ranges",
    "Content-Disposition",
    "Content-Encoding",
    "Content-Range",
    "Date",
    "ETag",
    "Retry-After",
    "X-Amz-Bucket-Region",
    "*",
];

pub(super) fn parse(body: &[u8]) -> Result<Vec<CorsRule>, Failure> {
    if body.len() > CORS_BYTES_MAX {
        return S3Code::MaxMessageLengthExceeded
            .fail(format_args!("a CORS configuration has at most {CORS_BYTES_MAX} bytes"));
    }
    let root = Element::parse(body, "CORSConfiguration")?;
    if !(1..=CORS_RULES_MAX).contains(&root.only(&["CORSRule"])?.children.len()) {
        return Err(malformed(format_args!("a CORS configuration has 1 to {CORS_RULES_MAX} rules")));
    }
    root.children.iter().map(parse_rule).collect()
}

fn parse_rule(element: &Element) -> Result<CorsRule, Failure> {
    element.only(&[
        "ID",
        "AllowedOrigin",
        "AllowedMethod",
        "AllowedHeader",
        "ExposeHeader",
        "MaxAgeSeconds",
    ])?;
    let texts = |name| element.all(name).map(|child| child.text.trim().to_owned()).collect();
    let rule = CorsRule {
        id: element.text_of("ID")?.map(str::to_owned),
        allowed_origins: texts("AllowedOrigin"),
        allowed_methods: texts("AllowedMethod"),
        allowed_headers: texts("AllowedHeader"),
        expose_headers: texts("ExposeHeader"),
        max_age_s: element.value_of("MaxAgeSeconds")?,
    };
    if rule.allowed_origins.is_empty() || rule.allowed_methods.is_empty() {
        return Err(malformed("a CORS rule needs an AllowedOrigin and an AllowedMethod"));
    }
    if rule.id.as_ref().is_some_and(|id| id.chars().count() > RULE_ID_CHARS_MAX) {
        return S3Code::InvalidArgument
            .fail(format_args!("a rule's ID has at most {RULE_ID_CHARS_MAX} characters"));
    }
    if !rule.allowed_methods.iter().all(|method| METHODS.contains(&method.as_str())) {
        return S3Code::InvalidRequest
            .fail(format_args!("AllowedMethod must be one of {}", METHODS.join(", ")));
    }
    if rule.allowed_origins.iter().chain(&rule.allowed_headers).any(|text| text.matches('*').count() > 1) {
        return S3Code::InvalidRequest.fail("an AllowedOrigin or AllowedHeader has at most one wildcard");
    }
    if !rule.expose_headers.iter().all(|name| name.parse::<http::HeaderName>().is_ok()) {
        return S3Code::InvalidRequest.fail("ExposeHeader must be the name of one header");
    }
    Ok(rule)
}

pub(super) fn write(rules: &[CorsRule]) -> String {
    XmlWriter::document("CORSConfiguration", |xml| {
        for rule in rules {
            xml.element("CORSRule", |xml| {
                xml.optional("ID", rule.id.as_ref());
                rule.allowed_origins.iter().for_each(|origin| xml.field("AllowedOrigin", origin));
                rule.allowed_methods.iter().for_each(|method| xml.field("AllowedMethod", method));
                rule.allowed_headers.iter().for_each(|name| xml.field("AllowedHeader", name));
                rule.expose_headers.iter().for_each(|name| xml.field("ExposeHeader", name));
                xml.optional("MaxAgeSeconds", rule.max_age_s);
            });
        }
    })
}

/// Returns the rule that MinIO applies to a request from `origin`. It allows everything if one of `patterns`
/// matches the origin, and otherwise nothing.
pub fn default_rule(patterns: &[String], origin: &str) -> CorsRule {
    let lower_case = origin.to_ascii_lowercase();
    if !patterns.iter().any(|pattern| Pattern(pattern.to_ascii_lowercase()).matches(&lower_case)) {
        return CorsRule::default();
    }
    CorsRule {
        allowed_origins: vec![origin.to_owned()],
        allowed_methods: METHODS.map(str::to_owned).into(),
        allowed_headers: vec!["*".to_owned()],
        expose_headers: EXPOSED_BY_DEFAULT.map(str::to_owned).into(),
        ..CorsRule::default()
    }
}

/// Returns the first rule that allows the origin, the method and all the headers.
pub fn find_rule<'r>(
    rules: &'r [CorsRule],
    origin: &str,
    method: &str,
    headers: &[&str],
) -> Option<&'r CorsRule> {
    let allows = |patterns: &[String], text: &str| patterns.iter().any(|pattern| matches(pattern, text));
    rules.iter().find(|rule| {
        rule.allowed_methods.iter().any(|allowed| allowed == method)
            && allows(&rule.allowed_origins, origin)
            && headers.iter().all(|name| allows(&rule.allowed_headers, name))
    })
}

/// Matches a pattern with at most one `*`. Origins and header names are case-insensitive.
fn matches(pattern: &str, text: &str) -> bool {
    let Some((start, end)) = pattern.split_once('*') else { return pattern.eq_ignore_ascii_case(text) };
    text.split_at_checked(start.len()).is_some_and(|(head, rest)| {
        let tail = rest.len().checked_sub(end.len()).and_then(|index| rest.get(index..));
        head.eq_ignore_ascii_case(start) && tail.is_some_and(|tail| tail.eq_ignore_ascii_case(end))
    })
}
