//! Parses a query string against the parameters that its endpoint declares.

use std::borrow::Cow;
use std::time::Duration;

use hay_api::{Definition, Parameter, ParameterType};
use hay_common::error::Failure;
use hay_common::units::parse_seconds;

use super::{invalid_argument, path};

/// The valid values of a query, with the defaults of absent numbers.
#[derive(Debug, Default)]
pub(crate) struct Query(Vec<(&'static str, Value)>);

#[derive(Debug)]
enum Value {
    Text(String),
    Flag(bool),
    Number(usize),
}

impl Query {
    /// Parses the query of a request. The result is empty for a lenient endpoint, whose handler calls
    /// [`Query::parse_only`] if a parameter turns out to apply.
    ///
    /// # Errors
    /// Returns `invalid_argument` if a required parameter is missing or empty. See also [`Query::parse_only`].
    pub(crate) fn for_endpoint(endpoint: &Definition, raw: Option<&str>) -> Result<Self, Failure> {
        if endpoint.is_lenient {
            return Ok(Self::default());
        }
        let query = Self::parse_only(raw, endpoint.query)?;
        for parameter in endpoint.query.iter().filter(|parameter| parameter.is_required) {
            if query.value(*parameter).is_none() || query.optional(*parameter) == Some("") {
                return Err(invalid(parameter, &format!("is required. {}", parameter.description)));
            }
        }
        Ok(query)
    }

    /// Decodes `a=b&c=d` with form encoding, in which `+` is a space. Skips every pair that is not `declared`, even
    /// a repeated or malformed one, since mail programs and the like add parameters of their own.
    ///
    /// # Errors
    /// Returns `invalid_argument` for a declared parameter that is malformed, repeated or out of range.
    pub(crate) fn parse_only(raw: Option<&str>, declared: &[Parameter]) -> Result<Self, Failure> {
        let mut values = Vec::new();
        for parameter in declared {
            let value = match find(raw.unwrap_or_default(), parameter)? {
                Some(text) => parse_value(parameter, text)?,
                None => parameter.default.map(Value::Number),
            };
            values.extend(value.map(|value| (parameter.name, value)));
        }
        Ok(Self(values))
    }

    fn value(&self, parameter: Parameter) -> Option<&Value> {
        self.0.iter().find(|(name, _)| *name == parameter.name).map(|(_, value)| value)
    }

    /// Returns a text, which may be empty.
    pub(crate) fn optional(&self, parameter: Parameter) -> Option<&str> {
        match self.value(parameter)? {
            Value::Text(text) => Some(text),
            Value::Flag(_) | Value::Number(_) => None,
        }
    }

    pub(crate) fn non_empty(&self, parameter: Parameter) -> Option<&str> {
        self.optional(parameter).filter(|text| !text.is_empty())
    }

    /// Returns a text, which is empty if it is absent.
    pub(crate) fn text(&self, parameter: Parameter) -> &str {
        self.optional(parameter).unwrap_or_default()
    }

    pub(crate) fn flag(&self, parameter: Parameter) -> bool {
        matches!(self.value(parameter), Some(Value::Flag(true)))
    }

    pub(crate) fn optional_number(&self, parameter: Parameter) -> Option<usize> {
        match self.value(parameter)? {
            Value::Number(number) => Some(*number),
            Value::Text(_) | Value::Flag(_) => None,
        }
    }

    /// Returns a number, which is 0 if it is absent and has no default.
    pub(crate) fn number(&self, parameter: Parameter) -> usize {
        self.optional_number(parameter).unwrap_or_default()
    }

    pub(crate) fn duration(&self, parameter: Parameter) -> Duration {
        Duration::from_secs(self.number(parameter) as u64)
    }
}

/// Returns the decoded value of a parameter.
fn find<'q>(raw: &'q str, parameter: &Parameter) -> Result<Option<Cow<'q, str>>, Failure> {
    let mut found = None;
    for pair in raw.split('&') {
        let decoded = form_urlencoded::parse(pair.as_bytes()).next();
        let Some((_, value)) = decoded.filter(|(name, _)| name == parameter.name) else { continue };
        // `form_urlencoded` keeps malformed escapes and replaces invalid UTF-8.
        if path::decode(pair).is_err() {
            return Err(invalid(parameter, "is not percent-encoded UTF-8"));
        }
        if found.replace(value).is_some() {
            return Err(invalid(parameter, "occurs more than once"));
        }
    }
    Ok(found)
}

fn parse_value(parameter: &Parameter, text: Cow<'_, str>) -> Result<Option<Value>, Failure> {
    let in_range = |number: Option<usize>, min: usize, max: usize, unit: &str| match number {
        Some(number) if (min..=max).contains(&number) => Ok(Value::Number(number)),
        _ => Err(invalid(parameter, &format!("must be a number from {min} to {max}{unit}"))),
    };
    let value = match parameter.value_type {
        ParameterType::Text => Value::Text(text.into_owned()),
        ParameterType::Flag => match &*text {
            "false" | "0" => Value::Flag(false),
            "" | "true" | "1" => Value::Flag(true),
            _ => return Err(invalid(parameter, "must be true or false")),
        },
        ParameterType::Number(min, max) => in_range(text.parse().ok(), min, max, "")?,
        ParameterType::Position(max) => in_range(text.parse().ok(), 0, max, "")?,
        ParameterType::UnixMs if text.is_empty() => return Ok(None),
        ParameterType::UnixMs => in_range(text.parse().ok(), 0, usize::MAX, ", in Unix milliseconds")?,
        ParameterType::Seconds(min, max) => {
            let seconds = parse_seconds(&text).ok().and_then(|seconds| seconds.try_into().ok());
            in_range(seconds, min, max, ", in seconds or with a unit as in 5m")?
        }
    };
    Ok(Some(value))
}

fn invalid(parameter: &Parameter, reason: &str) -> Failure {
    invalid_argument(format!("parameter {:?} {reason}", parameter.name))
}

#[cfg(test)]
mod tests {
    use hay_api as api;

    use super::*;

    fn parse<B, R>(endpoint: &api::Endpoint<B, R>, raw: &str) -> Result<Query, String> {
        Query::for_endpoint(&endpoint.definition, Some(raw)).map_err(|failure| failure.message)
    }

    #[test]
    fn values_use_form_decoding() {
        let query = parse(&api::LIST_DIRECTORY, "after=a%2Fb+c%2B&recursive&%6Cimit=10&&anchor=").unwrap();
        assert_eq!(query.text(api::AFTER), "a/b c+");
        assert!(query.flag(api::RECURSIVE));
        assert!(!query.flag(api::WITH_METADATA));
        assert_eq!(query.number(api::LIMIT), 10);
        assert_eq!((query.optional(api::ANCHOR), query.non_empty(api::ANCHOR)), (Some(""), None));
    }

    #[test]
    fn defaults_and_ranges_are_those_of_the_endpoint() {
        assert_eq!(parse(&api::LIST_DIRECTORY, "").unwrap().number(api::LIMIT), 1_000);
        assert_eq!(parse(&api::GET_HISTORY, "").unwrap().number(api::LIMIT), 100);
        assert!(parse(&api::LIST_DIRECTORY, "limit=1001").is_ok());
        assert!(parse(&api::GET_HISTORY, "limit=1001").is_err());
        assert_eq!(parse(&api::LIST_CHUNKS, "after=7").unwrap().number(api::AFTER), 7);
        assert_eq!(parse(&api::LIST_AUDIT, "until_ms=").unwrap().optional_number(api::UNTIL_MS), None);
        for (raw, seconds) in [("", 3_600), ("ttl=90", 90), ("ttl=5m", 300)] {
            assert_eq!(parse(&api::ISSUE_TOKEN, raw).unwrap().duration(api::TTL).as_secs(), seconds);
        }
    }

    #[test]
    fn malformed_queries_are_rejected() {
        for raw in [
            "after=%zz",
            "after=%ff",
            "after=1&after=2",
            "after=1&%61fter=2",
            "limit=10001",
            "limit=0",
            "limit=-1",
            "limit=",
            "recursive=yes",
        ] {
            assert!(parse(&api::LIST_DIRECTORY, raw).is_err(), "{raw}");
        }
        for raw in ["", "name", "name="] {
            let message = parse(&api::SEARCH_DIRECTORY, raw).unwrap_err();
            assert!(message.starts_with("parameter \"name\" is required. Any part of a name."), "{message}");
        }
    }

    #[test]
    fn lenient_endpoint_ignores_what_it_does_not_use() {
        assert!(parse(&api::READ_FILE, "ciphertext=perhaps").is_ok());
        let query = Query::parse_only(Some("a=1&a=2&%ff=%zz&ciphertext"), &[api::CIPHERTEXT]).unwrap();
        assert!(query.flag(api::CIPHERTEXT));
    }
}
