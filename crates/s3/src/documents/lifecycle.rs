//! Lifecycle rules.

use std::collections::BTreeSet;

use hay_common::error::Failure;
use hay_metadata::s3::{
    Expiration, FilterSpelling, LifecycleFilter, LifecycleRule, LifecycleSpelling, NoncurrentExpiration,
    S3Code, Setting,
};
use http::HeaderMap;

use super::tags;
use crate::limits::{
    LIFECYCLE_PREFIX_BYTES_MAX, LIFECYCLE_RULES_MAX, NEWER_VERSIONS_MAX, OBJECT_TAGS_MAX, RULE_ID_CHARS_MAX,
};
use crate::time::{iso8601, parse_iso8601};
use crate::unsupported::unsupported;
use crate::xml::{Element, XmlWriter, malformed};

const DAY_MS: u64 = 86_400_000;
const ABORT: &str = "AbortIncompleteMultipartUpload";
const NONCURRENT: &str = "NoncurrentVersionExpiration";
const DELETE_MARKER: &str = "ExpiredObjectDeleteMarker";
const ALL_VERSIONS: &str = "ExpiredObjectAllVersions";
const GREATER: &str = "ObjectSizeGreaterThan";
const LESS: &str = "ObjectSizeLessThan";
const SHORTEST: FilterSpelling = FilterSpelling { has_needless_and: false, has_empty_prefix: false };
pub(super) const ALL_CLASSES: &str = "all_storage_classes_128K";
pub(super) const VARIES_BY_CLASS: &str = "varies_by_storage_class";

/// The header that says which objects are too small for a transition. It is only stored and returned.
pub const MINIMUM_SIZE_HEADER: &str = "x-amz-transition-default-minimum-object-size";

/// Returns the value of [`MINIMUM_SIZE_HEADER`], if the setting is a lifecycle configuration.
pub fn minimum_size(setting: &Setting) -> Option<&'static str> {
    match setting {
        Setting::SpelledLifecycle(_, spelling) if spelling.varies_by_class => Some(VARIES_BY_CLASS),
        Setting::SpelledLifecycle(..) | Setting::Lifecycle(_) => Some(ALL_CLASSES),
        _ => None,
    }
}

pub(super) fn parse(headers: &HeaderMap, body: &[u8]) -> Result<Setting, Failure> {
    let varies_by_class = match crate::headers::text(headers, MINIMUM_SIZE_HEADER)? {
        None | Some(ALL_CLASSES) => false,
        Some(VARIES_BY_CLASS) => true,
        Some(value) => {
            let message = format!("{MINIMUM_SIZE_HEADER} must be {ALL_CLASSES} or {VARIES_BY_CLASS}");
            return Err(S3Code::invalid_argument(MINIMUM_SIZE_HEADER, value, message));
        }
    };
    // SDKs differ in the name of the root element.
    let mut root = Element::parse_any(body)?;
    // MinIO's exports have the time of the last change.
    root.children.retain(|child| child.name != "ExpiryUpdatedAt");
    if !(1..=LIFECYCLE_RULES_MAX).contains(&root.only(&["Rule"])?.children.len()) {
        return Err(malformed(format_args!(
            "a lifecycle configuration has 1 to {LIFECYCLE_RULES_MAX} rules"
        )));
    }
    let mut rules = root.children.iter().map(parse_rule).collect::<Result<Vec<_>, _>>()?;
    let mut ids = BTreeSet::new();
    if let Some(rule) = rules.iter().find(|rule| !rule.id.is_empty() && !ids.insert(rule.id.clone())) {
        return S3Code::InvalidArgument.fail(format_args!("two rules have the ID {:?}", rule.id));
    }
    let unused_ids = (1_u32..).map(|number| format!("rule-{number}")).filter(|id| !ids.contains(id));
    for (rule, id) in rules.iter_mut().filter(|rule| rule.id.is_empty()).zip(unused_ids) {
        rule.id = id;
    }
    let mut filters: Vec<_> =
        root.children.iter().zip(&rules).map(|(element, rule)| spelling_of(element, &rule.filter)).collect();
    if filters.iter().all(|spelling| *spelling == SHORTEST) {
        filters.clear();
    }
    Ok(match varies_by_class || !filters.is_empty() {
        true => Setting::SpelledLifecycle(rules, LifecycleSpelling { varies_by_class, filters }),
        false => Setting::Lifecycle(rules),
    })
}

/// Refuses a rule without a filter. An SDK that drops unknown fields sends one for a misspelt `Filter`, and the rule
/// would then delete all objects.
pub fn require_filters(body: &[u8]) -> Result<(), Failure> {
    for rule in Element::parse_any(body)?.all("Rule") {
        if rule.child("Filter")?.is_none() && rule.child("Prefix")?.is_none() {
            return Err(malformed(
                "a rule needs either Filter or Prefix; an empty Filter selects all objects",
            ));
        }
    }
    Ok(())
}

fn spelling_of(rule: &Element, filter: &LifecycleFilter) -> FilterSpelling {
    let Some(element) = rule.all("Filter").next() else { return SHORTEST };
    let and = element.all("And").next();
    let has_prefix = and.unwrap_or(element).all("Prefix").next().is_some();
    FilterSpelling {
        has_needless_and: and.is_some_and(|and| and.children.len() < 2),
        has_empty_prefix: has_prefix && filter.prefix.is_empty(),
    }
}

fn parse_rule(element: &Element) -> Result<LifecycleRule, Failure> {
    if let Some(transition) =
        element.all("Transition").chain(element.all("NoncurrentVersionTransition")).next()
    {
        transition.text_of("Date")?.map(midnight).transpose()?;
        return unsupported("a lifecycle transition");
    }
    if element.child("DelMarkerExpiration")?.is_some() {
        return unsupported(format_args!(
            "MinIO's DelMarkerExpiration (use {NONCURRENT} and {DELETE_MARKER})"
        ));
    }
    if has_misplaced_content(element) {
        return Err(malformed("a rule has text where elements belong, or elements inside a Prefix"));
    }
    element.only(&["ID", "Status", "Prefix", "Filter", "Expiration", NONCURRENT, ABORT])?;
    let abort_days = |abort: &Element| days(abort.only(&["DaysAfterInitiation"])?, "DaysAfterInitiation");
    let rule = LifecycleRule {
        id: element.text_of("ID")?.unwrap_or_default().to_owned(),
        is_enabled: match element.text_of("Status")? {
            Some("Enabled") => true,
            Some("Disabled") => false,
            _ => return Err(malformed("a rule's Status must be Enabled or Disabled")),
        },
        filter: match (element.text_of("Prefix")?, element.child("Filter")?) {
            (Some(prefix), None) => {
                LifecycleFilter { prefix: prefix.to_owned(), is_bare_prefix: true, ..Default::default() }
            }
            (None, Some(filter)) => parse_filter(filter)?,
            // As in MinIO, such a rule selects all objects. Its Python SDK cannot read an empty Filter.
            (None, None) => LifecycleFilter { is_bare_prefix: true, ..Default::default() },
            (Some(_), Some(_)) => return Err(malformed("a rule cannot have both Filter and Prefix")),
        },
        expiration: element.child("Expiration")?.map(parse_expiration).transpose()?,
        noncurrent: element.child(NONCURRENT)?.map(parse_noncurrent).transpose()?,
        abort_upload_days: element.child(ABORT)?.map(abort_days).transpose()?,
    };
    check_rule(&rule).map(|()| rule)
}

/// Ignoring such content would make a rule select, and delete, more objects than its author meant.
fn has_misplaced_content(element: &Element) -> bool {
    match element.name.as_str() {
        "Prefix" => !element.children.is_empty(),
        "Rule" | "Filter" | "And" => {
            !element.text.trim().is_empty() || element.children.iter().any(has_misplaced_content)
        }
        _ => false,
    }
}

fn check_rule(rule: &LifecycleRule) -> Result<(), Failure> {
    let filter = &rule.filter;
    if rule.id.chars().count() > RULE_ID_CHARS_MAX || filter.prefix.len() > LIFECYCLE_PREFIX_BYTES_MAX {
        return S3Code::InvalidArgument.fail(format_args!(
            "a rule's ID has at most {RULE_ID_CHARS_MAX} characters, and its prefix \
             {LIFECYCLE_PREFIX_BYTES_MAX} bytes"
        ));
    }
    if filter.size_greater_than.zip(filter.size_less_than).is_some_and(|(low, high)| low >= high) {
        return S3Code::InvalidArgument.fail(format_args!("{GREATER} must be less than {LESS}"));
    }
    if rule.expiration.is_none() && rule.noncurrent.is_none() && rule.abort_upload_days.is_none() {
        return S3Code::InvalidRequest.fail("a rule needs at least one action");
    }
    let tests_objects =
        !filter.tags.is_empty() || filter.size_greater_than.or(filter.size_less_than).is_some();
    let removes_markers = rule.expiration == Some(Expiration::ExpiredDeleteMarker(true));
    if tests_objects && (removes_markers || rule.abort_upload_days.is_some()) {
        return S3Code::InvalidRequest
            .fail(format_args!("a rule with {DELETE_MARKER} or {ABORT} can filter only by prefix"));
    }
    Ok(())
}

/// All conditions must hold, whether or not they are inside `And`.
fn parse_filter(element: &Element) -> Result<LifecycleFilter, Failure> {
    let mut conditions = element.clone();
    conditions.children.retain(|child| child.name != "And");
    conditions
        .children
        .extend(element.child("And")?.into_iter().flat_map(|and| and.children.iter().cloned()));
    conditions.only(&["Prefix", "Tag", GREATER, LESS])?;
    let prefixes = || conditions.all("Prefix").map(|prefix| prefix.text.as_str());
    let prefix = prefixes().max_by_key(|prefix| prefix.len()).unwrap_or_default();
    if !prefixes().all(|other| prefix.starts_with(other)) {
        return Err(malformed("a Filter has prefixes that exclude each other"));
    }
    Ok(LifecycleFilter {
        prefix: prefix.to_owned(),
        tags: tags::from_elements(conditions.all("Tag"), OBJECT_TAGS_MAX)?,
        size_greater_than: conditions.value_of(GREATER)?,
        size_less_than: conditions.value_of(LESS)?,
        is_bare_prefix: false,
    })
}

fn parse_expiration(element: &Element) -> Result<Expiration, Failure> {
    element.only(&["Days", "Date", DELETE_MARKER, ALL_VERSIONS])?;
    if element.value_of(ALL_VERSIONS)? == Some(true) {
        return unsupported(format_args!("MinIO's {ALL_VERSIONS} (use {NONCURRENT})"));
    }
    match (element.child("Days")?, element.text_of("Date")?, element.value_of(DELETE_MARKER)?) {
        (Some(_), None, None | Some(false)) => days(element, "Days").map(Expiration::Days),
        (None, Some(date), None | Some(false)) => midnight(date).map(Expiration::Date),
        (None, None, Some(is_on)) => Ok(Expiration::ExpiredDeleteMarker(is_on)),
        _ => Err(malformed(format_args!("Expiration needs one of Days, Date and {DELETE_MARKER}"))),
    }
}

fn parse_noncurrent(element: &Element) -> Result<NoncurrentExpiration, Failure> {
    element.only(&["NoncurrentDays", "NewerNoncurrentVersions"])?;
    let newer_versions = element.value_of("NewerNoncurrentVersions")?;
    if newer_versions.is_some_and(|count| !(1..=NEWER_VERSIONS_MAX).contains(&count)) {
        return S3Code::InvalidArgument
            .fail(format_args!("NewerNoncurrentVersions must be from 1 to {NEWER_VERSIONS_MAX}"));
    }
    let days = match (element.child("NoncurrentDays")?, newer_versions) {
        // MinIO lets a rule keep a number of versions, whatever their age.
        (None, Some(_)) => 0,
        _ => days(element, "NoncurrentDays")?,
    };
    Ok(NoncurrentExpiration { days, newer_versions })
}

fn days(element: &Element, name: &str) -> Result<u32, Failure> {
    let days: i32 =
        element.value_of(name)?.ok_or_else(|| malformed(format_args!("{} has no {name}", element.name)))?;
    let days = u32::try_from(days).ok().filter(|days| *days > 0);
    days.ok_or_else(|| S3Code::InvalidArgument.failure(format_args!("{name} must be positive")))
}

fn midnight(text: &str) -> Result<u64, Failure> {
    let date_ms = parse_iso8601(text).filter(|ms| ms % DAY_MS == 0);
    date_ms.ok_or_else(|| S3Code::InvalidArgument.failure("Date must be an ISO 8601 time at midnight UTC"))
}

pub(super) fn write(rules: &[LifecycleRule], spellings: &[FilterSpelling]) -> String {
    XmlWriter::document("LifecycleConfiguration", |xml| {
        for (index, rule) in rules.iter().enumerate() {
            xml.element("Rule", |xml| {
                write_rule(xml, rule, spellings.get(index).copied().unwrap_or(SHORTEST))
            });
        }
    })
}

fn write_rule(xml: &mut XmlWriter, rule: &LifecycleRule, spelling: FilterSpelling) {
    xml.field("ID", &rule.id);
    write_filter(xml, &rule.filter, spelling);
    xml.field("Status", if rule.is_enabled { "Enabled" } else { "Disabled" });
    if let Some(expiration) = rule.expiration {
        xml.element("Expiration", |xml| match expiration {
            Expiration::Days(days) => xml.field("Days", days),
            Expiration::Date(date_ms) => xml.field("Date", iso8601(date_ms)),
            Expiration::ExpiredDeleteMarker(is_on) => xml.field(DELETE_MARKER, is_on),
        });
    }
    if let Some(noncurrent) = rule.noncurrent {
        xml.element(NONCURRENT, |xml| {
            xml.optional("NoncurrentDays", Some(noncurrent.days).filter(|days| *days > 0));
            xml.optional("NewerNoncurrentVersions", noncurrent.newer_versions);
        });
    }
    if let Some(days) = rule.abort_upload_days {
        xml.element(ABORT, |xml| xml.field("DaysAfterInitiation", days));
    }
}

fn write_filter(xml: &mut XmlWriter, filter: &LifecycleFilter, spelling: FilterSpelling) {
    if filter.is_bare_prefix {
        return xml.field("Prefix", &filter.prefix);
    }
    let prefix = Some(&filter.prefix).filter(|prefix| !prefix.is_empty() || spelling.has_empty_prefix);
    let sizes = [filter.size_greater_than, filter.size_less_than];
    let count = prefix.iter().count() + filter.tags.len() + sizes.iter().flatten().count();
    let conditions = |xml: &mut XmlWriter| {
        xml.optional("Prefix", prefix);
        tags::write_elements(xml, &filter.tags);
        xml.optional(GREATER, filter.size_greater_than);
        xml.optional(LESS, filter.size_less_than);
    };
    let has_and = count > 1 || spelling.has_needless_and;
    xml.element("Filter", |xml| if has_and { xml.element("And", conditions) } else { conditions(xml) });
}
