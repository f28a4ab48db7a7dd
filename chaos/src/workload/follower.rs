//! A client that reads a seller's feed of order events from its start, as a warehouse would.

use std::time::Duration;

use agora_checker::history::Action;
use agora_checker::history::feed::{self, PageSeen};
use agora_clients::Seller;
use agora_clients::model::EventStart;
use anyhow::{Result, ensure};
use async_trait::async_trait;
use rand::Rng;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::account::{Actor, User};

/// Shorter than many faults, so that some polls run out.
const WAIT: Duration = Duration::from_secs(2);
/// The longest pause at the end of the feed or after a failure. It keeps a follower to about ten calls a second.
const REST_MAX: Duration = Duration::from_millis(200);
/// Small, so that some pages end in the middle of a purchase.
const POLL_LIMIT_MAX: u32 = 20;
const FINAL_LIMIT: u32 = 100;
/// The chance that a follower takes its cursor to a new session before a poll.
const NEW_SESSION: f64 = 0.005;

#[derive(Debug)]
pub(super) struct Follower {
    user: User<Seller>,
    start: EventStart,
    /// Abandons the final reads.
    give_up: CancellationToken,
}

/// Where a read leaves the follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Position {
    Behind,
    AtEnd,
    /// The read failed, and may be repeated.
    Unmoved,
    /// The cursor was refused. That is a violation, so there is no use in going on.
    Lost,
}

#[async_trait]
impl Actor for Follower {
    async fn run(&mut self, stop: &CancellationToken) {
        while self.user.next_turn(stop).await {
            if self.user.driver.rng.random_bool(NEW_SESSION) {
                self.user.log_out().await;
                self.user.log_in().await;
                continue;
            }
            let limit = self.user.driver.rng.random_range(1..=POLL_LIMIT_MAX);
            match self.read(limit, WAIT, stop).await {
                Position::Behind => {}
                Position::AtEnd | Position::Unmoved => self.rest(stop).await,
                Position::Lost => return,
            }
        }
    }

    /// Reads the rest of the feed. The caller limits the time.
    async fn look_back(&mut self) {
        let give_up = self.give_up.clone();
        while !give_up.is_cancelled() {
            match self.read(FINAL_LIMIT, Duration::ZERO, &give_up).await {
                Position::Behind => {}
                Position::Unmoved => self.rest(&give_up).await,
                Position::AtEnd | Position::Lost => return,
            }
        }
    }
}

impl Follower {
    /// It logs in with its first read.
    pub fn new(user: User<Seller>, give_up: CancellationToken) -> Self {
        Follower { user, start: EventStart::Oldest, give_up }
    }

    /// Reads the empty feed. Once that has succeeded, the cluster version is in force that gives every sale its events.
    pub async fn set_up(mut self) -> Result<Self> {
        let position = self.read(FINAL_LIMIT, Duration::ZERO, &self.give_up.clone()).await;
        ensure!(position == Position::AtEnd, "{} can't read its events", self.user.person.username);
        Ok(self)
    }

    /// Reads the next page, unless `stop` comes first.
    async fn read(&mut self, limit: u32, wait: Duration, stop: &CancellationToken) -> Position {
        if self.user.driver.session.is_none() && !self.user.log_in().await {
            return Position::Unmoved;
        }
        let Follower { user: User { person, driver, client, .. }, start, .. } = self;
        let resumes_from_id: bool = driver.rng.random();
        let (mut position, mut has_ended) = (Position::Unmoved, false);
        let call = async {
            let page =
                client.events(start, Some(limit), wait).await.inspect_err(|error| match error.code() {
                    Some("invalid_session") => has_ended = true,
                    Some("cursor_expired" | "invalid_field") => position = Position::Lost,
                    _ => {}
                })?;
            let seen = PageSeen::new(&page.events, limit);
            position = if seen.is_end() { Position::AtEnd } else { Position::Behind };
            // An event's id is a cursor too, and must do as well as the page's.
            let last = page.events.last().filter(|_| resumes_from_id);
            *start = EventStart::After(last.map_or(page.next_cursor, |event| event.id.clone()));
            Ok(seen.answer())
        };
        driver.read_until(stop, Action::GetKeyword, feed::key(person.user_id), call).await;
        if has_ended {
            driver.session = None;
        }
        position
    }

    async fn rest(&mut self, stop: &CancellationToken) {
        let pause = REST_MAX.mul_f64(self.user.driver.rng.random());
        stop.run_until_cancelled(sleep(pause)).await;
    }
}
