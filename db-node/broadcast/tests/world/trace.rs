//! Optional human-readable traces.

use std::time::Duration;

#[allow(unused_imports, reason = "only the scenarios use it")]
pub use agora_broadcast::describe::reason;
use agora_broadcast::describe::{entries, list_change, message};
use agora_broadcast::{Body, Delivery, MemberId, Message, Request, Write};
use bytes::Bytes;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Detail {
    #[default]
    Nothing,
    /// Sends, writes and deliveries, without heartbeats.
    Protocol,
    /// Also heartbeats, arrivals and fsyncs.
    Everything,
}

/// Where the lines go.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum To {
    /// Buffered until `take`.
    #[default]
    Memory,
    /// Printed immediately, so that they survive a panic.
    Stdout,
}

#[derive(Default)]
pub struct Trace {
    pub detail: Detail,
    pub to: To,
    lines: Vec<String>,
}

impl Trace {
    #[allow(dead_code, reason = "the simulator prints its traces")]
    pub fn take(&mut self) -> Vec<String> {
        std::mem::take(&mut self.lines)
    }

    fn add(&mut self, now: Duration, line: &str) {
        let now = now - Duration::from_secs(1);
        let line = format!("{:>9.3} ms  {line}", now.as_secs_f64() * 1e3);
        match self.to {
            To::Memory => self.lines.push(line),
            To::Stdout => println!("{line}"),
        }
    }

    pub fn note(&mut self, now: Duration, line: impl FnOnce() -> String) {
        if self.detail >= Detail::Protocol {
            self.add(now, &line());
        }
    }

    pub fn note_quietly(&mut self, now: Duration, line: impl FnOnce() -> String) {
        if self.detail >= Detail::Everything {
            self.add(now, &line());
        }
    }

    pub fn sends(&mut self, now: Duration, from: MemberId, to: Option<MemberId>, message: &Message) {
        if self.detail < Detail::Everything && is_routine(&message.body) {
            return;
        }
        let to = to.map_or("all".to_owned(), |to| to.to_string());
        self.note(now, || format!("{from} → {to}: {}", describe(message)));
    }

    pub fn arrives(&mut self, now: Duration, from: MemberId, to: MemberId, message: &Message) {
        self.note_quietly(now, || format!("{to} gets from {from}: {}", describe(message)));
    }

    pub fn persists(&mut self, now: Duration, id: MemberId, writes: &[Write], patience: Duration) {
        self.note(now, || {
            let writes: Vec<String> = writes.iter().map(write).collect();
            let when = if patience.is_zero() { "" } else { "lazily" };
            format!("{id} writes {} {when}", writes.join(", ")).trim_end().to_owned()
        });
    }

    pub fn delivers(&mut self, now: Duration, id: MemberId, delivery: &Delivery) {
        self.note(now, || {
            let requests = delivery.requests.iter().map(|request| body(request));
            let requests: Vec<String> = requests.chain(delivery.change.map(list_change)).collect();
            format!("{id} delivers slot {}: {}", delivery.slot, requests.join(", "))
        });
    }
}

fn is_routine(body: &Body) -> bool {
    matches!(body, Body::Heartbeat { .. })
}

pub fn commands(commands: &[Bytes]) -> String {
    let command = |command: &Bytes| match command.len() {
        ..=20 => String::from_utf8_lossy(command).into_owned(),
        bytes => format!("({bytes} bytes)"),
    };
    commands.iter().map(command).collect::<Vec<_>>().join(" ")
}

fn body(request: &Request) -> String {
    format!("{} ‹{}›", request.id, commands(&request.commands))
}

fn write(write: &Write) -> String {
    match write {
        Write::Promise(epoch) => format!("promise {epoch}"),
        Write::Accept { epoch, roster } => {
            let roster: Vec<String> =
                roster.iter().map(|entry| format!("{}/{}", entry.member, entry.incarnation.0)).collect();
            format!("accept {epoch} with roster {}", roster.join(" "))
        }
        Write::Bind(disk) => format!("binding to disk {disk}"),
        Write::Incarnation(incarnation) => format!("incarnation {}", incarnation.0),
        Write::Append(appended) => entries(appended),
        Write::TruncateAfter(slot) => format!("truncation after {slot}"),
        Write::Purge(base) => format!("purge up to {}", base.slot),
    }
}

pub fn describe(sent: &Message) -> String {
    message(sent, body)
}
