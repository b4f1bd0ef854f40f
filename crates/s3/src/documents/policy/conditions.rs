//! The `Condition` element of a statement.

use std::net::IpAddr;

use hay_common::error::Failure;
use hay_metadata::s3::{Comparison, Condition, ConditionKey, Test};
use ipnet::IpNet;
use jiff::Timestamp;
use jiff::civil::Date;
use jiff::tz::TimeZone;
use serde_json::Value;

use super::{each_text, is_placeholder_account, malformed, pattern};

pub(super) fn parse(json: &Value, has_variables: bool) -> Result<Vec<Condition>, Failure> {
    let not_an_object = || malformed("Condition must map operators to objects of keys and values");
    let mut conditions = Vec::new();
    for (operator, tests) in json.as_object().ok_or_else(not_an_object)? {
        for (name, values) in tests.as_object().filter(|tests| !tests.is_empty()).ok_or_else(not_an_object)? {
            conditions.push(condition(operator, name, values, has_variables)?);
        }
    }
    Ok(conditions)
}

fn condition(operator: &str, name: &str, values: &Value, has_variables: bool) -> Result<Condition, Failure> {
    let key = key(name).ok_or_else(|| malformed(format!("condition key {name:?} is not supported")))?;
    let (base, if_exists) = operator.strip_suffix("IfExists").map_or((operator, false), |base| (base, true));
    let (base, is_negated) = match base {
        "StringNotEquals"
        | "StringNotEqualsIgnoreCase"
        | "StringNotLike"
        | "NumericNotEquals"
        | "DateNotEquals"
        | "NotIpAddress"
        | "ArnNotEquals"
        | "ArnNotLike" => (base.replace("Not", ""), true),
        _ => (base.to_owned(), false),
    };
    let unsupported = || malformed(format!("condition operator {operator:?} is not supported for {name}"));
    if key == ConditionKey::PrincipalArn {
        each_text(values, name, check_role_arn)?;
    }
    let is_time = key == ConditionKey::CurrentTime;
    let text = |has_wildcards| each_text(values, name, |text| pattern(text, has_wildcards, has_variables));
    let lower = |text: &str| pattern(&text.to_lowercase(), false, has_variables);
    let test = match base.as_str() {
        "Null" if !if_exists => Test::Null(each_text(values, name, boolean)?),
        "StringEquals" if !is_time => Test::Like(text(false)?),
        "StringLike" if !is_time => Test::Like(text(true)?),
        "StringEqualsIgnoreCase" if !is_time => Test::LikeIgnoringCase(each_text(values, name, lower)?),
        "ArnEquals" | "ArnLike" if key == ConditionKey::PrincipalArn => Test::Like(text(true)?),
        "Bool" if !is_time => {
            Test::LikeIgnoringCase(each_text(values, name, |text| boolean(text).and_then(|_| lower(text)))?)
        }
        "IpAddress" if key == ConditionKey::SourceIp => Test::Network(each_text(values, name, network)?),
        _ => match (base.strip_prefix("Numeric").and_then(comparison), base.strip_prefix("Date")) {
            (Some(comparison), _) => Test::Number(comparison, each_text(values, name, number)?),
            (_, Some(rest)) if is_time => {
                Test::Number(comparison(rest).ok_or_else(unsupported)?, each_text(values, name, seconds)?)
            }
            _ => return Err(unsupported()),
        },
    };
    Ok(Condition { key, test, is_negated, if_exists })
}

/// Refuses the spellings of a role that STS or AWS accept, but that no caller here has.
fn check_role_arn(arn: &str) -> Result<(), Failure> {
    let Some((start, role)) = arn.split_once(":role/").or_else(|| arn.split_once(":assumed-role/")) else {
        return Ok(());
    };
    let has_no_tenant = start.rsplit(':').next().is_some_and(is_placeholder_account);
    if has_no_tenant
        || role.contains('/')
        || arn.contains(":assumed-role/")
        || start.starts_with("arn:minio:")
    {
        return Err(invalid_value(arn, "arn:aws:iam::TENANT:role/NAME, with the tenant's name"));
    }
    Ok(())
}

/// Names are case-insensitive, except for the name of a tag.
fn key(name: &str) -> Option<ConditionKey> {
    let (name, tag) = name.split_once('/').map_or((name, None), |(name, tag)| (name, Some(tag)));
    Some(match (name.to_ascii_lowercase().as_str(), tag) {
        ("s3:existingobjecttag", Some(tag)) => ConditionKey::ExistingObjectTag(tag.to_owned()),
        ("s3:requestobjecttag", Some(tag)) => ConditionKey::RequestObjectTag(tag.to_owned()),
        (_, Some(_)) => return None,
        ("aws:currenttime" | "aws:epochtime", _) => ConditionKey::CurrentTime,
        ("aws:principalarn", _) => ConditionKey::PrincipalArn,
        ("aws:referer", _) => ConditionKey::Referer,
        ("aws:securetransport", _) => ConditionKey::SecureTransport,
        ("aws:sourceip", _) => ConditionKey::SourceIp,
        ("aws:username", _) => ConditionKey::UserName,
        ("s3:delimiter", _) => ConditionKey::Delimiter,
        ("s3:max-keys", _) => ConditionKey::MaxKeys,
        ("s3:prefix", _) => ConditionKey::Prefix,
        ("s3:versionid", _) => ConditionKey::VersionId,
        ("s3:x-amz-acl", _) => ConditionKey::CannedAcl,
        ("s3:x-amz-copy-source", _) => ConditionKey::CopySource,
        ("s3:x-amz-grant-full-control", _) => ConditionKey::GrantFullControl,
        ("s3:x-amz-grant-read", _) => ConditionKey::GrantRead,
        ("s3:x-amz-grant-read-acp", _) => ConditionKey::GrantReadAcp,
        ("s3:x-amz-grant-write", _) => ConditionKey::GrantWrite,
        ("s3:x-amz-grant-write-acp", _) => ConditionKey::GrantWriteAcp,
        ("s3:x-amz-metadata-directive", _) => ConditionKey::MetadataDirective,
        ("s3:x-amz-server-side-encryption", _) => ConditionKey::ServerSideEncryption,
        ("s3:x-amz-server-side-encryption-customer-algorithm", _) => ConditionKey::CustomerAlgorithm,
        ("s3:x-amz-storage-class", _) => ConditionKey::StorageClass,
        _ => return None,
    })
}

fn comparison(name: &str) -> Option<Comparison> {
    Some(match name {
        "Equals" => Comparison::Equal,
        "LessThan" => Comparison::Less,
        "LessThanEquals" => Comparison::LessOrEqual,
        "GreaterThan" => Comparison::Greater,
        "GreaterThanEquals" => Comparison::GreaterOrEqual,
        _ => return None,
    })
}

fn boolean(text: &str) -> Result<bool, Failure> {
    text.to_ascii_lowercase().parse().map_err(|_| invalid_value(text, "true or false"))
}

fn number(text: &str) -> Result<i64, Failure> {
    text.parse().map_err(|_| invalid_value(text, "an integer"))
}

/// Parses seconds since the Unix epoch, an ISO 8601 time with an offset, or a day in UTC.
fn seconds(text: &str) -> Result<i64, Failure> {
    let day = || {
        let date = text.parse::<Date>().ok().filter(|_| text.len() == "YYYY-MM-DD".len())?;
        Some(date.to_zoned_datetime(TimeZone::UTC).ok()?.timestamp())
    };
    let time = || text.parse::<Timestamp>().ok().or_else(day).map(Timestamp::as_second);
    text.parse().ok().or_else(time).ok_or_else(|| invalid_value(text, "a time such as 2030-01-01T00:00:00Z"))
}

fn network(text: &str) -> Result<(IpAddr, u8), Failure> {
    let network = text.parse::<IpNet>().or_else(|_| text.parse::<IpAddr>().map(IpNet::from));
    let network = network.map_err(|_| invalid_value(text, "an IP address or a CIDR range"))?;
    Ok((network.network(), network.prefix_len()))
}

fn invalid_value(text: &str, expected: &str) -> Failure {
    malformed(format!("condition value {text:?} must be {expected}"))
}
