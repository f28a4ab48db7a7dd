//! Calls and their responses: REST, SOAP, and a frontend's calls to a database.
//!
//! A call's key is a random number that travels with it. Its response has the complement.

use std::fmt::Display;
use std::sync::Arc;

use agora_proto::call_name;
use agora_proto::database::{Call, call};
use agora_proto::trace::{Event, Record};
use bytes::Bytes;
use opentelemetry::Context;
use parking_lot::Mutex;

use crate::recorder::{Class, Label, To, command_ids, is_on, label, publish, received, sent};

/// The HTTP header that carries a SOAP call's key, while its sender is traced.
pub const KEY_HEADER: &str = "agora-call";

/// Names a call to a database, and says nothing of its arguments.
pub fn database_label(database: &str, call: &Call) -> Option<Label> {
    let mut body = call.body.clone()?;
    let (call::Body::Command(bytes) | call::Body::Query(bytes)) = &mut body;
    agora_proto::traceparent::strip(bytes);
    let name = call_name(database, &body).unwrap_or("Call");
    Some(match &body {
        call::Body::Query(_) => label(if call.routine { Class::Routine } else { Class::Query }, name, ""),
        call::Body::Command(command) => {
            Label { commands: command_ids([command]), ..label(Class::Call, name, "") }
        }
    })
}

/// Records a call that has no id of its own. Returns its key, if anybody follows.
#[inline]
pub fn calling(name: &str, to: impl FnOnce() -> Option<To>) -> Option<u64> {
    is_on().then(rand::random).inspect(|key| sent(*key, to(), label(Class::Call, name, "")))
}

/// Records the receipt of a call's response.
#[inline]
pub fn answered(key: u64) {
    received(|| !key);
}

/// The key of the call that the current task serves, or 0.
pub(super) fn current() -> u64 {
    Context::map_current(|context| context.get::<Arc<Served>>().map_or(0, |served| served.key))
}

/// Notes the command that the current task submits for the call that it serves.
#[inline]
pub fn submitting(command: &Bytes) {
    if is_on()
        && let Some(served) = Context::current().get::<Arc<Served>>()
    {
        served.label.lock().commands = command_ids([command]);
    }
}

struct Served {
    key: u64,
    label: Mutex<Label>,
}

/// A call that this process has received. Small, because each call in flight holds one.
#[derive(Default)]
pub struct Serving(Option<Arc<Served>>);

impl Serving {
    /// The caller may be outside the cluster, so this receipt has a label, and perhaps no key.
    #[inline]
    pub fn begin(describe: impl FnOnce() -> Option<(Option<u64>, Label)>) -> Serving {
        Serving(is_on().then(describe).flatten().map(|(key, label)| {
            let key = key.unwrap_or_else(rand::random);
            publish(Record {
                event: Event::Received.into(),
                key,
                label: Some(label.clone()),
                ..Default::default()
            });
            Arc::new(Served { key, label: Mutex::new(label) })
        }))
    }

    /// Makes this the call that the tasks of a context serve.
    pub(crate) fn within(&self, context: Context) -> Context {
        self.0.iter().fold(context, |context, served| context.with_value(Arc::clone(served)))
    }

    /// Records the response, which names the call's command.
    #[inline]
    pub fn respond(self, outcome: impl Display) {
        if let Some(served) = self.0 {
            let call = served.label.lock().clone();
            let class = if call.class() == Class::Routine { Class::Routine } else { Class::Response };
            let response = label(class, "Response", format_args!(" to {}: {outcome}", call.summary));
            sent(!served.key, None, Label { commands: call.commands, ..response });
        }
    }
}
