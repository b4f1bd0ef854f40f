//! Parses query strings. Each name may appear once, and invalid values are rejected.

use hay_common::error::{ErrorCode, Failure};

use super::path;

/// The pairs of a query string.
#[derive(Debug, Default)]
pub(crate) struct Query(Vec<(String, String)>);

impl Query {
    /// Decodes `a=b&c=d` with form encoding, in which `+` is a space.
    ///
    /// # Errors
    /// Returns `invalid_argument` for a malformed escape or a repeated name.
    pub(crate) fn parse(raw: Option<&str>) -> Result<Self, Failure> {
        let mut pairs: Vec<(String, String)> = Vec::new();
        for pair in raw.unwrap_or("").split('&').filter(|p| !p.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            let (name, value) = (decode(name)?, decode(value)?);
            if pairs.iter().any(|(n, _)| *n == name) {
                return Err(bad(&name, "stands more than once"));
            }
            pairs.push((name, value));
        }
        Ok(Self(pairs))
    }

    /// Returns the value of `name`, if present.
    pub(crate) fn text(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(n, _)| n == name).map(|(_, v)| v.as_str())
    }

    /// Returns the value of a required parameter.
    ///
    /// # Errors
    /// Returns `invalid_argument` with the message `how` if it is missing or empty.
    pub(crate) fn required(&self, name: &str, how: &str) -> Result<&str, Failure> {
        let text = self.text(name).filter(|text| !text.is_empty());
        text.ok_or_else(|| Failure::new(ErrorCode::InvalidArgument, how))
    }

    /// Returns a boolean parameter. An absent name means false, and a name without a value means true.
    ///
    /// # Errors
    /// Returns `invalid_argument` for a value other than `true`, `false`, `1` or `0`.
    pub(crate) fn flag(&self, name: &str) -> Result<bool, Failure> {
        match self.text(name) {
            None | Some("false" | "0") => Ok(false),
            Some("" | "true" | "1") => Ok(true),
            Some(_) => Err(bad(name, "takes true or false")),
        }
    }

    /// Returns an integer parameter, or `default` if it is absent.
    ///
    /// # Errors
    /// Returns `invalid_argument` unless it is between 1 and `max`.
    pub(crate) fn count(&self, name: &str, default: usize, max: usize) -> Result<usize, Failure> {
        self.between(name, default, (1, max))
    }

    /// Returns an integer parameter whose default is 0.
    ///
    /// # Errors
    /// Returns `invalid_argument` unless it is between 0 and `max`.
    pub(crate) fn number(&self, name: &str, max: usize) -> Result<usize, Failure> {
        self.between(name, 0, (0, max))
    }

    fn between(&self, name: &str, default: usize, (min, max): (usize, usize)) -> Result<usize, Failure> {
        let Some(text) = self.text(name) else { return Ok(default) };
        match text.parse() {
            Ok(n) if (min..=max).contains(&n) => Ok(n),
            _ => Err(bad(name, &format!("takes a number from {min} to {max}"))),
        }
    }
}

fn decode(text: &str) -> Result<String, Failure> {
    path::decode(&text.replace('+', " ")).map(std::borrow::Cow::into_owned).map_err(|_| {
        Failure::new(ErrorCode::InvalidArgument, "the query string is not percent-encoded UTF-8")
    })
}

fn bad(name: &str, why: &str) -> Failure {
    let name: String = name.chars().take(40).collect();
    Failure::new(ErrorCode::InvalidArgument, format!("the parameter {name:?} {why}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_decoded_as_forms_are() {
        let query = Query::parse(Some("after=a%2Fb+c%2B&recursive&limit=10&&x=")).unwrap();
        assert_eq!(query.text("after"), Some("a/b c+"));
        assert!(query.flag("recursive").unwrap());
        assert!(!query.flag("other").unwrap());
        assert_eq!(query.count("limit", 5, 10).unwrap(), 10);
        assert_eq!(query.count("more", 5, 10).unwrap(), 5);
        assert_eq!(query.required("after", "as in after=a").unwrap(), "a/b c+");
        for missing in ["x", "recursive", "other"] {
            assert_eq!(query.required(missing, "as in x=a").unwrap_err().message, "as in x=a");
        }
    }

    #[test]
    fn what_can_not_be_read_is_refused() {
        assert!(Query::parse(Some("a=%zz")).is_err());
        assert!(Query::parse(Some("a=%ff")).is_err());
        assert!(Query::parse(Some("a=1&a=2")).is_err());
        let query = Query::parse(Some("limit=11&zero=0&flag=yes&neg=-1")).unwrap();
        assert!(query.count("limit", 5, 10).is_err());
        assert!(query.count("zero", 5, 10).is_err());
        assert!(query.count("neg", 5, 10).is_err());
        assert!(query.flag("flag").is_err());
    }
}
