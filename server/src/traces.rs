//! Sends the process's spans to an OpenTelemetry collector, with OTLP over HTTP.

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
use opentelemetry_sdk::trace::{Sampler, SdkTracerProvider};
use reqwest::Url;
use tokio::runtime::Handle;

const TRACES_PATH: &str = "/v1/traces";
/// How long one export may take. Spans that arrive meanwhile wait in a bounded queue.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long shutdown waits for the last spans.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// Where traces are sent.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct TraceFlags {
    /// Send traces to this OTLP/HTTP collector, such as `http://collector:4318`. Set it for every role
    #[arg(long, value_name = "URL", env = "HAY_OTLP_ENDPOINT", hide_env_values = true)]
    pub otlp_endpoint: Option<String>,
}

/// Sends the remaining spans when it is dropped. The runtime must still be running then.
pub struct Exporter(SdkTracerProvider);

impl TraceFlags {
    /// Returns `None` if tracing is off. `service` names the process in traces.
    pub fn start(&self, service: &str, runtime: &Handle) -> anyhow::Result<Option<Exporter>> {
        let Some(endpoint) = self.otlp_endpoint.as_deref().filter(|text| !text.is_empty()) else {
            return Ok(None);
        };
        let mut url = Url::parse(endpoint)
            .ok()
            .filter(|url| matches!(url.scheme(), "http" | "https"))
            .filter(|url| url.username().is_empty() && url.password().is_none())
            .context(
                "--otlp-endpoint must be an http:// or https:// URL; credentials belong in \
                 OTEL_EXPORTER_OTLP_HEADERS",
            )?;
        url.set_path(&format!(
            "{}{TRACES_PATH}",
            url.path().trim_end_matches('/').trim_end_matches(TRACES_PATH)
        ));
        let client = reqwest::Client::builder()
            .tls_backend_preconfigured(hay_tls::client_config(None)?)
            .redirect(reqwest::redirect::Policy::none())
            .timeout(EXPORT_TIMEOUT)
            .build()?;
        let transport = Transport { client, runtime: runtime.clone(), is_failing: AtomicBool::new(false) };
        let exporter = SpanExporter::builder()
            .with_http()
            .with_protocol(Protocol::HttpBinary)
            .with_endpoint(url)
            .with_http_client(transport)
            .build()
            .context("cannot set up the export of traces; check the OTEL_ variables")?;
        let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
        let resource = Resource::builder()
            .with_service_name(format!("hay-{}", service.replace(' ', "-")))
            .with_attributes([
                KeyValue::new("service.version", env!("CARGO_PKG_VERSION")),
                KeyValue::new("service.instance.id", format!("{}:{}", host.trim(), std::process::id())),
            ]);
        // The gateway has sampled a request before any span is made for it.
        let provider = SdkTracerProvider::builder()
            .with_sampler(Sampler::AlwaysOn)
            .with_resource(resource.build())
            .with_batch_exporter(exporter)
            .build();
        hay_proto::rpc::traces::install(BoxedTracer::new(Box::new(provider.tracer("haystore"))));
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
    runtime: Handle,
    is_failing: AtomicBool,
}

#[tonic::async_trait]
impl HttpClient for Transport {
    async fn send_bytes(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let client = self.client.clone();
        let result = self.runtime.spawn(async move { client.send_bytes(request).await }).await?;
        let problem = match &result {
            Ok(response) => (!response.status().is_success()).then(|| response.status().to_string()),
            // The outer error has the URL, whose query may be secret.
            Err(error) => Some(
                std::iter::successors(error.source(), |cause| cause.source())
                    .last()
                    .map(ToString::to_string)
                    .unwrap_or_default(),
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
