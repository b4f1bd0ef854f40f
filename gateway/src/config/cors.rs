//! The origins whose pages may call the native API.

use std::str::FromStr;

use http::HeaderValue;
use reqwest::Url;

pub(crate) const ANY: &str = "*";

/// An origin whose pages may call the API, in the form that browsers send, or `*` for all origins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CorsOrigin(pub(crate) HeaderValue);

/// The text is neither an origin nor `*`.
#[derive(Debug, thiserror::Error)]
#[error("write an origin without a path or wildcard, such as https://app.example.com, or * for all origins")]
pub struct ParseCorsOriginError;

impl FromStr for CorsOrigin {
    type Err = ParseCorsOriginError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text.trim() == ANY {
            return Ok(Self(HeaderValue::from_static(ANY)));
        }
        let url = Url::parse(text).map_err(|_| ParseCorsOriginError)?;
        let origin = url.origin().ascii_serialization();
        let is_only_origin = url.as_str().strip_suffix('/') == Some(origin.as_str());
        if !matches!(url.scheme(), "http" | "https") || !is_only_origin || origin.contains(['*', ',']) {
            return Err(ParseCorsOriginError);
        }
        HeaderValue::try_from(origin).map(Self).map_err(|_| ParseCorsOriginError)
    }
}
