//! Sends the process's spans to an OpenTelemetry collector, with OTLP over HTTP.

mod header_lines;
mod headers;
mod variables;

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Context;
use bytes::Bytes;
use http::{Request, Response};
use opentelemetry::KeyValue;
use opentelemetry::global::BoxedTracer;
use opentelemetry::trace::TracerProvider;
use opentelemetry_http::{HttpClient, HttpError};
use opentelemetry_otlp::{Protocol, SpanExporter, WithExportConfig, WithHttpConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::resource::TelemetryResourceDetector;
use opentelemetry_sdk::trace::{Sampler, SdkTracerProvider};
use tokio::runtime::Handle;

use headers::HeadersFile;
pub(crate) use variables::{Variables, parse_ratio};

/// How long one export may take. Spans that arrive meanwhile wait in a bounded queue.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long shutdown waits for the last spans.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// Where traces are sent.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct TraceFlags {
    /// Send traces to this OTLP/HTTP collector, such as `http://collector:4318`. Set it for every role [default:
    /// OTEL_EXPORTER_OTLP_ENDPOINT, which gets no paths or names]
    #[arg(long, value_name = "URL", env = "HAY_OTLP_ENDPOINT", hide_env_values = true)]
    pub otlp_endpoint: Option<String>,
    /// Send the collector the headers in this file, one `NAME=VALUE` on each line. The file is read for every export
    #[arg(long, value_name = "FILE", env = "HAY_OTLP_HEADERS_FILE")]
    pub otlp_headers_file: Option<PathBuf>,
}

/// Sends the remaining spans when it is dropped. The runtime must still be running then.
pub struct Exporter(SdkTracerProvider);

impl TraceFlags {
    /// Returns `None` if tracing is off. `service` names the process in traces.
    pub fn start(&self, service: &str, runtime: &Handle) -> anyhow::Result<Option<Exporter>> {
        let mut variables = Variables::of_process();
        let collector = variables.collector(self.otlp_endpoint.as_deref())?;
        let ignored = variables.ignored();
        if !ignored.is_empty() {
            tracing::warn!(
                variables = ignored.join(", "),
                "OpenTelemetry variables are ignored; docs/operations/monitoring.md lists the supported names and values"
            );
        }
        let Some(collector) = collector else { return Ok(None) };
        // A platform may set the variable for containers that lack the file.
        let tls = hay_tls::client_config(collector.ca_file.as_deref()).or_else(|error| {
            tracing::warn!(%error, "OTEL_EXPORTER_OTLP_CERTIFICATE is ignored; only the system's CAs are trusted");
            hay_tls::client_config(None)
        })?;
        let client = reqwest::Client::builder()
            .tls_backend_preconfigured(tls)
            .redirect(reqwest::redirect::Policy::none())
            .dns_resolver(hay_dns::Resolver)
            .build()?;
        let transport = Transport {
            client,
            timeout: collector.timeout.unwrap_or(EXPORT_TIMEOUT),
            headers: self.otlp_headers_file.clone().map(HeadersFile::open).transpose()?,
            runtime: runtime.clone(),
            is_failing: AtomicBool::new(false),
        };
        let exporter = SpanExporter::builder()
            .with_http()
            .with_protocol(Protocol::HttpBinary)
            .with_endpoint(collector.url)
            .with_http_client(transport)
            .build()
            .context("cannot set up the export of traces; check the OTEL_ variables")?;
        let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
        // A later attribute replaces an earlier one of the same name.
        let mut resource = Resource::builder_empty()
            .with_service_name(format!("hay-{}", service.replace(' ', "-")))
            .with_attributes([
                KeyValue::new("service.version", env!("CARGO_PKG_VERSION")),
                KeyValue::new("service.instance.id", format!("{}:{}", host.trim(), std::process::id())),
            ])
            .with_detector(Box::new(TelemetryResourceDetector))
            .with_attributes(collector.attributes);
        if let Some(name) = collector.service_name {
            resource = resource.with_service_name(name);
        }
        // The gateway has sampled a request before any span is made for it.
        let provider = SdkTracerProvider::builder()
            .with_sampler(Sampler::AlwaysOn)
            .with_resource(resource.build())
            .with_batch_exporter(exporter)
            .build();
        hay_rpc::traces::install(
            BoxedTracer::new(Box::new(provider.tracer("haystore"))),
            collector.disclosure,
        );
        Ok(Some(Exporter(provider)))
    }
}

impl Drop for Exporter {
    fn drop(&mut self) {
        if self.0.shutdown_with_timeout(FLUSH_TIMEOUT).is_err() {
            tracing::info!("the last spans were not sent to the collector");
        }
    }
}

/// Runs the exporter's requests on the process's runtime, because the exporter's thread has none.
#[derive(Debug)]
struct Transport {
    client: reqwest::Client,
    timeout: Duration,
    headers: Option<HeadersFile>,
    runtime: Handle,
    is_failing: AtomicBool,
}

#[tonic::async_trait]
impl HttpClient for Transport {
    async fn send_bytes(&self, mut request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        if let Some(file) = &self.headers {
            request.headers_mut().extend(file.current());
        }
        let client = self.client.clone();
        let export = hay_dns::timeout(self.timeout, async move { client.send_bytes(request).await });
        let result =
            self.runtime.spawn(export).await?.unwrap_or_else(|_| Err("the request timed out".into()));
        let problem = match &result {
            Ok(response) => (!response.status().is_success()).then(|| response.status().to_string()),
            // The outer error has the URL, whose query may be secret.
            Err(error) => Some(
                std::iter::successors(error.source(), |cause| cause.source())
                    .last()
                    .map_or_else(|| "no answer".to_owned(), ToString::to_string),
            ),
        };
        metrics::counter!("hay_trace_export_failures_total").increment(problem.is_some().into());
        if !self.is_failing.swap(problem.is_some(), Ordering::Relaxed) && problem.is_some() {
            tracing::warn!(
                problem,
                "cannot send traces; --otlp-endpoint must be a collector's HTTP port, usually 4318"
            );
        }
        result
    }
}
