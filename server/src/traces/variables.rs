//! Interprets OpenTelemetry's standard environment variables.
//!
//! Platforms set them for every process, so an unsupported name or value is reported and does not stop the server.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use hay_rpc::traces::Disclosure;
use opentelemetry::KeyValue;
use percent_encoding::percent_decode_str;
use reqwest::Url;

const TRACES_PATH: &str = "/v1/traces";

/// The variables that the OpenTelemetry libraries read by themselves.
const READ_BY_LIBRARIES: [&str; 4] = [
    "OTEL_BSP_MAX_EXPORT_BATCH_SIZE",
    "OTEL_BSP_MAX_QUEUE_SIZE",
    "OTEL_BSP_SCHEDULE_DELAY",
    "OTEL_SPAN_ATTRIBUTE_COUNT_LIMIT",
];

/// Where and how spans are sent.
#[derive(Debug)]
pub(super) struct Collector {
    pub url: Url,
    pub disclosure: Disclosure,
    pub timeout: Option<Duration>,
    pub ca_file: Option<PathBuf>,
    pub attributes: Vec<KeyValue>,
    pub service_name: Option<String>,
}

/// The variables that have not been used yet.
pub(crate) struct Variables(BTreeMap<String, String>);

impl Variables {
    pub fn of_process() -> Self {
        let as_text = std::env::vars_os()
            .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
        Self::new(as_text)
    }

    fn new(environment: impl Iterator<Item = (String, String)>) -> Self {
        Self(environment.filter(|(name, value)| name.starts_with("OTEL_") && !value.is_empty()).collect())
    }

    /// Returns `None` if tracing is off. `endpoint` is the value of `--otlp-endpoint`.
    pub(super) fn collector(&mut self, endpoint: Option<&str>) -> anyhow::Result<Option<Collector>> {
        let flag = endpoint.filter(|text| !text.is_empty()).map(|text| {
            base_url(text).context(
                "--otlp-endpoint must be an http:// or https:// URL; credentials belong in \
                 OTEL_EXPORTER_OTLP_HEADERS",
            )
        });
        let flag = flag.transpose()?;
        if self.take_word("OTEL_SDK_DISABLED", &["true", "false"]) == Some("true")
            || self.take_word("OTEL_TRACES_EXPORTER", &["none", "otlp"]) == Some("none")
            || self.take_word("OTEL_TRACES_SAMPLER", &["always_off"]).is_some()
        {
            self.0.clear();
            return Ok(None);
        }
        // A collector's gRPC port would refuse every export.
        let is_grpc = self.exporter_option("PROTOCOL", |text| Some(text.eq_ignore_ascii_case("grpc")));
        // An inherited variable does not show that the store's operator has chosen this collector.
        let disclosure = if flag.is_some() { Disclosure::Full } else { Disclosure::Anonymous };
        let url = match flag {
            None if is_grpc != Some(true) => self.endpoint(),
            flag => flag,
        };
        let Some(url) = url else { return Ok(None) };
        self.take_option("PROTOCOL", |text| text.eq_ignore_ascii_case("http/protobuf").then_some(()));
        self.sample_ratio();
        // The exporter reads the headers itself, but drops malformed ones silently.
        self.take_option("HEADERS", parse_pairs);
        self.0.retain(|name, _| !READ_BY_LIBRARIES.contains(&name.as_str()));
        Ok(Some(Collector {
            url,
            disclosure,
            timeout: self.take_option("TIMEOUT", parse_timeout),
            ca_file: self.take_option("CERTIFICATE", |text| Some(text.into())),
            attributes: self.take("OTEL_RESOURCE_ATTRIBUTES", parse_pairs).unwrap_or_default(),
            service_name: self.0.remove("OTEL_SERVICE_NAME"),
        }))
    }

    /// The share of requests to trace. A `traceparent` header decides for its request with every sampler.
    pub fn sample_ratio(&mut self) -> Option<f64> {
        let sampler = self.0.get("OTEL_TRACES_SAMPLER")?.trim().to_ascii_lowercase();
        let ratio = match sampler.trim_start_matches("parentbased_") {
            "always_on" => 1.0,
            "always_off" => 0.0,
            "traceidratio" => {
                self.take("OTEL_TRACES_SAMPLER_ARG", |text| parse_ratio(text).ok()).unwrap_or(1.0)
            }
            _ => return None,
        };
        self.0.remove("OTEL_TRACES_SAMPLER");
        Some(ratio)
    }

    /// The names of the variables that had no effect. Their values may be secret.
    pub(super) fn ignored(self) -> Vec<String> {
        self.0.into_keys().collect()
    }

    fn endpoint(&mut self) -> Option<Url> {
        // The variable for traces is a complete URL, and the general one a base.
        match self.exporter_variable("ENDPOINT") {
            name if name.contains("_TRACES_") => self.take(&name, http_url),
            name => self.take(&name, base_url),
        }
    }

    /// The variable for traces has priority over that for all signals.
    fn exporter_variable(&self, option: &str) -> String {
        let specific = format!("OTEL_EXPORTER_OTLP_TRACES_{option}");
        if self.0.contains_key(&specific) { specific } else { format!("OTEL_EXPORTER_OTLP_{option}") }
    }

    fn exporter_option<T>(&self, option: &str, parse: impl FnOnce(&str) -> Option<T>) -> Option<T> {
        parse(self.0.get(&self.exporter_variable(option))?.trim())
    }

    fn take_option<T>(&mut self, option: &str, parse: impl FnOnce(&str) -> Option<T>) -> Option<T> {
        self.take(&self.exporter_variable(option), parse)
    }

    fn take_word(&mut self, name: &str, words: &[&'static str]) -> Option<&'static str> {
        self.take(name, |text| words.iter().copied().find(|word| text.eq_ignore_ascii_case(word)))
    }

    /// Marks the variable as used if its value is valid.
    fn take<T>(&mut self, name: &str, parse: impl FnOnce(&str) -> Option<T>) -> Option<T> {
        let value = parse(self.0.get(name)?.trim())?;
        self.0.remove(name);
        Some(value)
    }
}

pub(crate) fn parse_ratio(text: &str) -> Result<f64, &'static str> {
    text.parse()
        .ok()
        .filter(|ratio| (0.0..=1.0).contains(ratio))
        .ok_or("write a number from 0 to 1, such as 0.01")
}

/// Parses `NAME=VALUE,…`, in which values are percent-encoded.
fn parse_pairs(text: &str) -> Option<Vec<KeyValue>> {
    let parse = |pair: &str| {
        let (name, value) = pair.split_once('=')?;
        let value = percent_decode_str(value.trim()).decode_utf8_lossy();
        Some(KeyValue::new(name.trim().to_owned(), value.into_owned()))
    };
    text.split(',').filter(|pair| !pair.trim().is_empty()).map(parse).collect()
}

/// Zero would mean no limit, and a silent collector would then stop all exports.
fn parse_timeout(milliseconds: &str) -> Option<Duration> {
    milliseconds.parse().ok().filter(|count| *count > 0).map(Duration::from_millis)
}

fn http_url(text: &str) -> Option<Url> {
    Url::parse(text)
        .ok()
        .filter(|url| matches!(url.scheme(), "http" | "https"))
        .filter(|url| url.username().is_empty() && url.password().is_none())
}

fn base_url(text: &str) -> Option<Url> {
    let mut url = http_url(text)?;
    url.set_path(&format!("{}{TRACES_PATH}", url.path().trim_end_matches('/').trim_end_matches(TRACES_PATH)));
    Some(url)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn variables(text: &str) -> Variables {
        let pairs = text.split_whitespace().map(|pair| pair.split_once('=').unwrap());
        Variables::new(pairs.map(|(name, value)| (format!("OTEL_{name}"), value.to_owned())))
    }

    #[test]
    fn each_variable_takes_effect_or_is_named() {
        let general = "EXPORTER_OTLP_ENDPOINT=http://a/x/";
        for (flag, more, url, ignored) in [
            (None, "", Some("http://a/x/v1/traces"), ""),
            (None, "EXPORTER_OTLP_TRACES_ENDPOINT=http://b/y", Some("http://b/y"), "EXPORTER_OTLP_ENDPOINT"),
            (Some("http://c"), "", Some("http://c/v1/traces"), "EXPORTER_OTLP_ENDPOINT"),
            (Some("http://c"), "SDK_DISABLED=TRUE", None, ""),
            (None, "TRACES_EXPORTER=none", None, ""),
            (None, "EXPORTER_OTLP_HEADERS=Key:x", Some("http://a/x/v1/traces"), "EXPORTER_OTLP_HEADERS"),
            (None, "EXPORTER_OTLP_PROTOCOL=grpc", None, "EXPORTER_OTLP_ENDPOINT EXPORTER_OTLP_PROTOCOL"),
            (None, "EXPORTER_OTLP_ENDPOINT=a:4317", None, "EXPORTER_OTLP_ENDPOINT"),
            (
                None,
                "PROPAGATORS=b3 EXPORTER_OTLP_TIMEOUT=5s SERVICE_NAME=a SDK_DISABLED=false LOG_LEVEL=",
                Some("http://a/x/v1/traces"),
                "EXPORTER_OTLP_TIMEOUT PROPAGATORS",
            ),
        ] {
            let mut variables = variables(&format!("{general} {more}"));
            let collector = variables.collector(flag).unwrap();
            assert_eq!(collector.as_ref().map(|collector| collector.url.as_str()), url, "{more}");
            assert_eq!(variables.ignored().join(" ").replace("OTEL_", ""), ignored, "{more}");
        }
    }

    #[test]
    fn samplers_give_a_ratio() {
        for (text, ratio) in [
            ("TRACES_SAMPLER=parentbased_traceidratio TRACES_SAMPLER_ARG=0.25", Some(0.25)),
            ("TRACES_SAMPLER=always_on", Some(1.0)),
            ("TRACES_SAMPLER=parentbased_always_off", Some(0.0)),
            ("TRACES_SAMPLER=jaeger_remote", None),
            ("", None),
        ] {
            assert_eq!(variables(text).sample_ratio(), ratio, "{text}");
        }
    }
}
