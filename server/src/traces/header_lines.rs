//! Parses the file of `--otlp-headers-file`.

use anyhow::Context;
use http::{HeaderMap, HeaderName, HeaderValue};

/// Errors name the line but never quote it.
pub(super) fn parse_headers(text: &str) -> anyhow::Result<HeaderMap> {
    let mut headers = HeaderMap::new();
    for (index, line) in text.lines().enumerate() {
        if !line.is_empty() && !line.starts_with('#') {
            let (name, value) =
                parse_line(line).with_context(|| format!("line {} is not NAME=VALUE", index + 1))?;
            headers.append(name, value);
        }
    }
    anyhow::ensure!(!headers.is_empty(), "the file has no headers; write NAME=VALUE on each line");
    Ok(headers)
}

fn parse_line(line: &str) -> Option<(HeaderName, HeaderValue)> {
    let (name, value) = line.split_once('=')?;
    let mut value = HeaderValue::from_bytes(value.trim().as_bytes()).ok()?;
    value.set_sensitive(true);
    Some((name.trim().parse().ok()?, value))
}
