//! The query string of a request.

use std::str::FromStr;

use hay_common::error::Failure;
use hay_metadata::s3::S3Code;
use percent_encoding::percent_decode_str;

use crate::limits::QUERY_PARAMS_MAX;

/// Decoded query parameters, in their original order. A parameter without `=` has an empty value. This type
/// has no `Debug`, because a presigned URL's parameters are a credential.
#[derive(Clone, Default)]
pub struct Params(Vec<(String, String)>);

impl Params {
    /// Parses a query string. A `+` stands for a space. A repeated name is refused, because the signature and
    /// the operation could otherwise disagree about its value.
    pub fn parse(query: &str) -> Result<Self, Failure> {
        Self::parse_where(query, |_, _| true)
    }

    /// Like [`Params::parse`], but skips a parameter unless `is_relevant` accepts its name and its encoded value.
    pub(crate) fn parse_where(query: &str, is_relevant: fn(&str, &str) -> bool) -> Result<Self, Failure> {
        let mut params = Self::default();
        for (index, pair) in query.split('&').filter(|pair| !pair.is_empty()).enumerate() {
            if index == QUERY_PARAMS_MAX {
                return S3Code::InvalidArgument
                    .fail(format_args!("the limit is {QUERY_PARAMS_MAX} query parameters"));
            }
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            if !is_relevant(&percent_decode_str(name).decode_utf8_lossy(), value) {
                continue;
            }
            let (name, value) = (decode(name)?, decode(value)?);
            if params.get(&name).is_some_and(|earlier| earlier != value) {
                return S3Code::InvalidArgument
                    .fail(format_args!("the query parameter {name:?} has two values"));
            }
            params.0.push((name, value));
        }
        // Some clients send the empty id that they hold for an object without versions.
        params.0.retain(|(name, value)| name != "versionId" || !value.is_empty());
        Ok(params)
    }

    /// All names and values.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// The value of a parameter.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.iter().find_map(|(other, value)| (other == name).then_some(value))
    }

    /// Whether the parameter is present.
    pub fn has(&self, name: &str) -> bool {
        self.get(name).is_some()
    }

    /// The value of a numeric parameter.
    pub fn number<T: FromStr>(&self, name: &str) -> Result<Option<T>, Failure> {
        let invalid = |value| {
            S3Code::invalid_argument(
                name,
                value,
                format_args!("{name} must be a whole number within its range"),
            )
        };
        self.get(name).map(|value| value.parse().map_err(|_| invalid(value))).transpose()
    }
}

fn decode(text: &str) -> Result<String, Failure> {
    match percent_decode_str(&text.replace('+', " ")).decode_utf8() {
        Ok(text) => Ok(text.into_owned()),
        Err(_) => S3Code::InvalidURI.fail("the query string is not UTF-8 after percent-decoding"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_decoded_and_must_be_unambiguous() {
        let params = Params::parse("acl&prefix=a+b%2B%C3%A9&&max-keys=x").unwrap();
        assert_eq!((params.get("acl"), params.get("prefix")), (Some(""), Some("a b+é")));
        assert!(params.number::<u32>("max-keys").is_err());
        for query in ["a=1&a=2", "a=%ff", &"a&".repeat(QUERY_PARAMS_MAX + 1)] {
            assert!(Params::parse(query).is_err(), "{query:.20}");
        }
    }
}
