//! Spans and W3C Trace Context. Without an exporter, a caller's `traceparent` is passed on unchanged.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::OnceLock;

use opentelemetry::context::FutureExt;
use opentelemetry::propagation::TextMapPropagator;
use opentelemetry::trace::{SpanKind, Status, TraceContextExt, Tracer};
use opentelemetry::{Context, KeyValue, Value};
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::SdkTracer;
use parking_lot::RwLock;

use crate::recorder::calls::Serving;

/// The HTTP header.
pub const TRACEPARENT: &str = "traceparent";

/// That of the latest exporter, since a node that repairs itself starts another.
pub(crate) static TRACER: OnceLock<RwLock<SdkTracer>> = OnceLock::new();

/// One operation in a trace, which ends when dropped. The default is outside any trace, and costs nothing.
#[derive(Debug, Default)]
pub struct Span(Option<Box<Context>>);

impl Span {
    /// For an incoming request. Without a valid `traceparent` it starts a trace, if traces are exported.
    pub fn server(name: impl FnOnce() -> String, traceparent: Option<&str>) -> Span {
        let parent = traceparent.map(|text| {
            let headers = HashMap::from([(TRACEPARENT.to_owned(), text.to_owned())]);
            TraceContextPropagator::new().extract_with_context(&Context::new(), &headers)
        });
        Span::start(name, SpanKind::Server, parent.filter(Context::has_active_span))
    }

    /// For an outgoing call, if the current task is in a trace.
    pub fn client(name: impl FnOnce() -> String) -> Span {
        match Context::map_current(Context::has_active_span) {
            true => Span::start(name, SpanKind::Client, Some(Context::current())),
            false => Span::default(),
        }
    }

    fn start(name: impl FnOnce() -> String, kind: SpanKind, parent: Option<Context>) -> Span {
        let Some(tracer) = TRACER.get() else { return Span(parent.map(Box::new)) };
        let (tracer, parent) = (tracer.read(), parent.unwrap_or_default());
        let span = tracer.span_builder(name()).with_kind(kind).start_with_context(&*tracer, &parent);
        Span(Some(Box::new(parent.with_span(span))))
    }

    /// The header value that makes the callee's span a child of this one.
    pub fn traceparent(&self) -> Option<String> {
        let (context, mut headers) = (self.0.as_ref()?, HashMap::new());
        TraceContextPropagator::new().inject_context(context, &mut headers);
        headers.remove(TRACEPARENT)
    }

    /// The trace's id, for log lines.
    pub fn trace_id(&self) -> Option<String> {
        Some(self.0.as_ref()?.span().span_context().trace_id().to_string())
    }

    /// Sets an attribute.
    pub fn set(&self, key: &'static str, value: impl Into<Value>) {
        if let Some(context) = &self.0 {
            context.span().set_attribute(KeyValue::new(key, value));
        }
    }

    /// Marks the operation as failed.
    pub fn fail(&self, why: &impl ToString) {
        if let Some(context) = &self.0 {
            context.span().set_status(Status::error(Cow::Owned(why.to_string())));
        }
    }

    /// Makes this span, and the call that the recorder knows, the parents of the calls that `work` makes.
    pub fn scope<F: Future>(&self, call: &Serving, work: F) -> impl Future<Output = F::Output> + use<F> {
        work.with_context(call.within(self.0.as_deref().cloned().unwrap_or_default()))
    }
}

impl Drop for Span {
    fn drop(&mut self) {
        // A spawned task may still hold the context.
        if let Some(context) = &self.0 {
            context.span().end();
        }
    }
}

/// Keeps work that is about to be spawned in the current trace.
pub fn in_current_trace<F: Future>(work: F) -> impl Future<Output = F::Output> {
    work.with_current_context()
}
