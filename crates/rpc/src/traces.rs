//! OpenTelemetry spans. The gateway decides whether a request is sampled, and no other request has any span.
//!
//! Spans use the OpenTelemetry API directly. With `tracing-opentelemetry`, instrumented code creates a span before the
//! sampler discards it. Here the gateway decides once, and an unsampled request makes no span in any process. Each call
//! carries its own `traceparent`, because a multiplexed stream serves many requests.

use std::fmt;
use std::sync::OnceLock;

use opentelemetry::global::{BoxedSpan, BoxedTracer};
use opentelemetry::trace::{
    Span as _, SpanBuilder, SpanContext, SpanKind, Status, TraceContextExt, TraceFlags, TraceState,
};
use opentelemetry::{Context, KeyValue, Value};

/// The header of W3C Trace Context. Internal calls use it too.
pub const TRACEPARENT: &str = "traceparent";

static TRACER: OnceLock<Tracer> = OnceLock::new();

/// What spans reveal to the collector.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Disclosure {
    /// No paths, and no names or addresses of callers.
    Anonymous,
    Full,
}

struct Tracer {
    spans: BoxedTracer,
    disclosure: Disclosure,
}

/// Turns tracing on for the process. Later calls have no effect.
pub fn install(spans: BoxedTracer, disclosure: Disclosure) {
    TRACER.get_or_init(|| Tracer { spans, disclosure });
}

pub fn is_enabled() -> bool {
    TRACER.get().is_some()
}

/// The value of [`TRACEPARENT`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TraceParent {
    pub trace: [u8; 16],
    span: [u8; 8],
    pub is_sampled: bool,
}

impl TraceParent {
    /// An invalid header must be ignored.
    pub fn parse(text: &str) -> Option<Self> {
        let mut fields = text.split('-');
        let [version] = decode(fields.next()?)?;
        let trace = decode(fields.next()?)?;
        let span = decode(fields.next()?)?;
        let [flags] = decode(fields.next()?)?;
        // A later version may add fields.
        let is_valid =
            version != 0xff && (version > 0 || fields.next().is_none()) && trace != [0; 16] && span != [0; 8];
        is_valid.then_some(Self { trace, span, is_sampled: flags & 1 == 1 })
    }

    fn context(self) -> Context {
        let (trace, span) = (u128::from_be_bytes(self.trace), u64::from_be_bytes(self.span));
        Context::new().with_remote_span_context(SpanContext::new(
            trace.into(),
            span.into(),
            TraceFlags::SAMPLED,
            true,
            TraceState::NONE,
        ))
    }
}

fn decode<const N: usize>(digits: &str) -> Option<[u8; N]> {
    let mut bytes = [0; N];
    hex::decode_to_slice(digits, &mut bytes).ok().map(|()| bytes)
}

impl fmt::Display for TraceParent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "00-{}-{}-{:02x}",
            hex::encode(self.trace),
            hex::encode(self.span),
            u8::from(self.is_sampled)
        )
    }
}

/// A sampled span, which ends when it is dropped.
pub struct Span(BoxedSpan);

impl Span {
    /// Returns `None` if tracing is off.
    pub fn for_request(parent: Option<TraceParent>) -> Option<Self> {
        Self::start(SpanBuilder::from_name("HTTP").with_kind(SpanKind::Server), parent)
    }

    pub(crate) fn for_call(service: &str, method: &str, kind: SpanKind, parent: TraceParent) -> Option<Self> {
        let name = format!("{service}/{method}");
        let attributes =
            [KeyValue::new("rpc.system.name", "grpc"), KeyValue::new("rpc.method", name.clone())];
        Self::start(SpanBuilder::from_name(name).with_kind(kind).with_attributes(attributes), Some(parent))
    }

    fn start(builder: SpanBuilder, parent: Option<TraceParent>) -> Option<Self> {
        Some(Self(
            builder.start_with_context(
                &TRACER.get()?.spans,
                &parent.map(TraceParent::context).unwrap_or_default(),
            ),
        ))
    }

    pub fn as_parent(&self) -> TraceParent {
        let context = self.0.span_context();
        TraceParent {
            trace: context.trace_id().to_bytes(),
            span: context.span_id().to_bytes(),
            is_sampled: true,
        }
    }

    pub fn rename(&mut self, name: String) {
        self.0.update_name(name);
    }

    pub fn set(&mut self, attribute: &'static str, value: impl Into<Value>) {
        self.0.set_attribute(KeyValue::new(attribute, value));
    }

    /// Sets an attribute that identifies a file or a caller, if the collector may see those.
    pub fn set_private(&mut self, attribute: &'static str, value: String) {
        if TRACER.get().is_some_and(|tracer| tracer.disclosure == Disclosure::Full) {
            self.set(attribute, value);
        }
    }

    pub fn fail(&mut self, code: &'static str) {
        self.set("error.type", code);
        self.0.set_status(Status::error(code));
    }
}

/// Ends the span of an internal call. A refused request is no fault of the server.
pub(crate) fn end_call<R>(span: Option<Span>, reply: &Result<R, tonic::Status>) {
    if let (Some(mut span), Err(status)) = (span, reply) {
        match super::to_failure(status).code {
            code if code.http_status() >= 500 => span.fail(code.as_str()),
            code => span.set("hay.error", code.as_str()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_valid_parents_are_continued() {
        let ids = format!("{}-{}", "a".repeat(32), "b".repeat(16));
        let parse = |text: String| TraceParent::parse(&text).map(|parent| parent.to_string());
        assert_eq!(parse(format!("00-{ids}-02")), Some(format!("00-{ids}-00")));
        assert_eq!(parse(format!("01-{ids}-03-more")), Some(format!("00-{ids}-01")));
        let valid = format!("00-{ids}-01");
        for text in [
            format!("ff-{ids}-01"),
            format!("{valid}-more"),
            valid.replace('a', "0"),
            valid.replace('b', "0"),
            ids,
        ] {
            assert_eq!(parse(text), None);
        }
    }
}
