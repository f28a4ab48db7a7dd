//! The driver's command and query queues, drained in bounded batches.

use std::collections::VecDeque;

use agora_group_replica::handle::{Command, Query};
use agora_group_replica::pacer::ENOUGH_CALLS;
use bytes::Bytes;
use tokio::sync::mpsc;

use crate::pending::Responders;

/// Bounds of one request. A single command may exceed the byte limit.
const COMMANDS: usize = 1024;
const COMMAND_BYTES: usize = 512 << 10;
/// Queries that share one read.
const QUERIES: usize = 4096;

pub(crate) type Commands = Intake<Command>;
pub(crate) type Queries = Intake<Query>;

pub(crate) struct Intake<T> {
    queue: mpsc::Receiver<T>,
    /// Received from the queue, but not yet taken. At most [`ENOUGH_CALLS`].
    next: VecDeque<T>,
}

impl<T> Intake<T> {
    pub(crate) fn new(queue: mpsc::Receiver<T>) -> Self {
        Intake { queue, next: VecDeque::new() }
    }

    /// Waits for a further call. It waits forever once the pacer has enough, or if the queue is closed. Cancel safe.
    pub(crate) async fn arrival(&mut self) {
        if self.next.len() < ENOUGH_CALLS
            && let Some(call) = self.queue.recv().await
        {
            return self.next.push_back(call);
        }
        std::future::pending().await
    }

    pub(crate) fn waiting(&self) -> usize {
        self.next.len() + self.queue.len()
    }

    fn pop(&mut self) -> Option<T> {
        self.next.pop_front().or_else(|| self.queue.try_recv().ok())
    }

    /// Closes the queue and returns all remaining calls.
    pub(crate) fn close(&mut self) -> impl Iterator<Item = T> {
        self.queue.close();
        std::iter::from_fn(|| self.pop())
    }
}

impl Commands {
    /// Takes the next batch and its responders, skipping commands whose clients gave up.
    pub(crate) fn take(&mut self) -> (Vec<Bytes>, Responders) {
        let (mut commands, mut responders, mut bytes) = (Vec::new(), Vec::new(), 0);
        while commands.len() < COMMANDS
            && let Some(Command { command, answer }) = self.pop()
        {
            if answer.is_closed() {
                continue;
            }
            if bytes + command.len() > COMMAND_BYTES && bytes > 0 {
                self.next.push_front(Command { command, answer });
                break;
            }
            bytes += command.len();
            commands.push(command);
            responders.push(answer);
        }
        (commands, responders)
    }
}

impl Queries {
    /// As [`Commands::take`].
    pub(crate) fn take(&mut self) -> Vec<Query> {
        let mut queries = Vec::new();
        while queries.len() < QUERIES
            && let Some(query) = self.pop()
        {
            if !query.answer.is_closed() {
                queries.push(query);
            }
        }
        queries
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    type Answered = oneshot::Receiver<Result<Bytes, agora_group_replica::handle::Failure>>;

    fn command(bytes: usize) -> (Command, Answered) {
        let (answer, answered) = oneshot::channel();
        (Command { command: vec![7; bytes].into(), answer }, answered)
    }

    #[tokio::test]
    async fn batches_are_bounded_and_lose_no_command() {
        let (sender, queue) = mpsc::channel(10);
        let mut commands = Commands::new(queue);
        let mut answered = Vec::new();
        for bytes in [10, COMMAND_BYTES - 10, 1, COMMAND_BYTES + 1] {
            let (command, answer) = command(bytes);
            sender.try_send(command).unwrap();
            answered.push(answer);
        }
        commands.arrival().await;
        commands.arrival().await;
        assert_eq!([commands.take().0.len(), commands.take().0.len(), commands.take().0.len()], [2, 1, 1]);
        assert!(commands.take().0.is_empty());
    }

    #[tokio::test]
    async fn commands_whose_clients_gave_up_are_left_out() {
        let (sender, queue) = mpsc::channel(10);
        let mut commands = Commands::new(queue);
        let ((kept, _answered), (given_up, gone)) = (command(1), command(1));
        drop(gone);
        sender.try_send(given_up).unwrap();
        sender.try_send(kept).unwrap();
        assert_eq!(commands.take().0.len(), 1);
    }
}
