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
    /// Returns `invalid_argument` for a malformed escape, invalid UTF-8 or a repeated name.
    pub(crate) fn parse(raw: Option<&str>) -> Result<Self, Failure> {
        let raw = raw.unwrap_or("");
        // `form_urlencoded` would keep malformed escapes and replace invalid UTF-8.
        if path::decode(raw).is_err() {
            let message = "the query string is not percent-encoded UTF-8";
            return Err(Failure::new(ErrorCode::InvalidArgument, message));
        }
        let mut pairs: Vec<(String, String)> = Vec::new();
        for (name, value) in form_urlencoded::parse(raw.as_bytes()).into_owned() {
            if pairs.iter().any(|(n, _)| *n == name) {
                return Err(invalid_argument(&name, "occurs more than once"));
            }
            pairs.push((name, value));
        }
        Ok(Self(pairs))
    }

    /// Like [`Query::parse`], but skips every pair whose name is not in `names`, even a repeated or malformed one.
    /// For URLs to which mail programs and the like add parameters of their own.
    ///
    /// # Errors
    /// As for [`Query::parse`].
    pub(crate) fn parse_only(raw: Option<&str>, names: &[&str]) -> Result<Self, Failure> {
        let is_wanted = |pair: &&str| {
            form_urlencoded::parse(pair.as_bytes()).any(|(name, _)| names.iter().any(|known| name == *known))
        };
        let wanted: Vec<&str> = raw.unwrap_or("").split('&').filter(is_wanted).collect();
        Self::parse(Some(&wanted.join("&")))
    }

    /// Returns the value of `name`, if present.
    pub(crate) fn text(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(n, _)| n == name).map(|(_, v)| v.as_str())
    }

    /// Returns the value of a required parameter.
    ///
    /// # Errors
    /// Returns `invalid_argument` with the message `usage` if it is missing or empty.
    pub(crate) fn required(&self, name: &str, usage: &str) -> Result<&str, Failure> {
        let text = self.text(name).filter(|text| !text.is_empty());
        text.ok_or_else(|| Failure::new(ErrorCode::InvalidArgument, usage))
    }

    /// Returns a boolean parameter. An absent name means false, and a name without a value means true.
    ///
    /// # Errors
    /// Returns `invalid_argument` for a value other than `true`, `false`, `1` or `0`.
    pub(crate) fn flag(&self, name: &str) -> Result<bool, Failure> {
        match self.text(name) {
            None | Some("false" | "0") => Ok(false),
            Some("" | "true" | "1") => Ok(true),
            Some(_) => Err(invalid_argument(name, "must be true or false")),
        }
    }

    /// Returns an integer parameter, or `default` if it is absent.
    ///
    /// # Errors
    /// Returns `invalid_argument` unless it is between 1 and `max`.
    pub(crate) fn count(&self, name: &str, default: usize, max: usize) -> Result<usize, Failure> {
        self.between(name, default, 1, max)
    }

    /// Returns an integer parameter whose default is 0.
    ///
    /// # Errors
    /// Returns `invalid_argument` unless it is between 0 and `max`.
    pub(crate) fn number(&self, name: &str, max: usize) -> Result<usize, Failure> {
        self.between(name, 0, 0, max)
    }

    /// Returns a duration parameter such as `90` or `1h30m` in seconds, or `default` if it is absent.
    ///
    /// # Errors
    /// Returns `invalid_argument` unless it is between `min` and `max` seconds.
    pub(crate) fn seconds(
        &self,
        name: &str,
        default: usize,
        min: usize,
        max: usize,
    ) -> Result<usize, Failure> {
        let Some(text) = self.text(name) else { return Ok(default) };
        let seconds = hay_common::units::parse_seconds(text).ok().and_then(|seconds| seconds.try_into().ok());
        seconds.filter(|seconds| (min..=max).contains(seconds)).ok_or_else(|| {
            invalid_argument(
                name,
                &format!("must be a number from {min} to {max}, in seconds or with a unit as in 5m"),
            )
        })
    }

    fn between(&self, name: &str, default: usize, min: usize, max: usize) -> Result<usize, Failure> {
        let Some(text) = self.text(name) else { return Ok(default) };
        match text.parse() {
            Ok(n) if (min..=max).contains(&n) => Ok(n),
            _ => Err(invalid_argument(name, &format!("must be a number from {min} to {max}"))),
        }
    }
}

fn invalid_argument(name: &str, reason: &str) -> Failure {
    let name: String = name.chars().take(40).collect();
    Failure::new(ErrorCode::InvalidArgument, format!("parameter {name:?} {reason}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_use_form_decoding() {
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
    fn malformed_queries_are_rejected() {
        assert!(Query::parse(Some("a=%zz")).is_err());
        assert!(Query::parse(Some("a=%ff")).is_err());
        assert!(Query::parse(Some("a=%c3&%a4=b")).is_err(), "a character split between two pairs");
        assert!(Query::parse(Some("a=1&a=2")).is_err());
        assert!(Query::parse(Some("a=1&%61=2")).is_err());
        let query = Query::parse(Some("limit=11&zero=0&flag=yes&neg=-1")).unwrap();
        assert!(query.count("limit", 5, 10).is_err());
        assert!(query.count("zero", 5, 10).is_err());
        assert!(query.count("neg", 5, 10).is_err());
        assert!(query.flag("flag").is_err());
    }
}
