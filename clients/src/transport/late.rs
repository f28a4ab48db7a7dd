//! Attempts left in flight by a hedge. Their answers still count, so a false suspicion costs a
//! duplicate request but no error.

use std::pin::Pin;
use std::task::Poll;

use agora_proto::Currency;

use super::attempt::{Effect, Failed, Outcome};
use crate::error::Problem;

pub(super) type InFlight<'a> = Pin<Box<dyn Future<Output = Outcome> + Send + 'a>>;

/// A frontend's answer to one attempt.
pub(super) struct Reply {
    pub frontend: usize,
    pub status: u16,
    pub body: Vec<u8>,
    pub currency: Currency,
}

impl Reply {
    /// False if a concurrent attempt of the same call may have caused it, by ending the session.
    pub fn is_conclusive(&self) -> bool {
        self.status != 401 || Problem::read(&self.body).code != "invalid_session"
    }
}

#[derive(Default)]
pub(super) struct Late<'a> {
    in_flight: Vec<(usize, InFlight<'a>)>,
    /// Those that turned out to have had no effect.
    pub refused: Vec<Failed>,
}

impl<'a> Late<'a> {
    pub fn add(&mut self, frontend: usize, attempt: InFlight<'a>) {
        // One for each frontend bounds the connections of a call; the oldest is the likeliest to be answered.
        if self.in_flight.iter().all(|(other, _)| *other != frontend) {
            self.in_flight.push((frontend, attempt));
        }
    }

    /// The first conclusive reply, or None once no attempt is left.
    pub async fn reply(&mut self) -> Option<Reply> {
        std::future::poll_fn(|context| {
            let mut first = None;
            self.in_flight.retain_mut(|(frontend, attempt)| {
                let Poll::Ready(outcome) = attempt.as_mut().poll(context) else { return true };
                match outcome {
                    Outcome::Answered { status, body, currency } if first.is_none() => {
                        first = Some(Reply { frontend: *frontend, status, body, currency })
                            .filter(Reply::is_conclusive);
                    }
                    Outcome::Failed(failed) if failed.effect == Effect::None => self.refused.push(failed),
                    _ => {}
                }
                false
            });
            if first.is_some() || self.in_flight.is_empty() { Poll::Ready(first) } else { Poll::Pending }
        })
        .await
    }
}
