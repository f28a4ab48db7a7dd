//! The grant that lets a damaged member replace its data.
//!
//! A member gets it when a majority of the voters, not counting itself, have backed it in one round, and no other member
//! holds it. It is a lease: it ends when it expires, or when its holder is sound again and backs another member.

use std::time::Duration;

use agora_proto::repair::{Backing, Entry, Grant, Round, State, entry};
use bytes::Bytes;
use prost::Message;

use crate::time::Timestamp;

/// How long a grant lasts without a renewal. It is part of the state machine, so a change needs a new cluster version.
pub const GRANT_LASTS: Duration = Duration::from_secs(30);
/// More than a group has members. Beyond it the oldest round is dropped, which can only be that of a removed member.
const ROUNDS_MAX: usize = 16;
/// Starts the entry. As with a control entry, `check` refuses it from clients.
const PREFIX: &[u8] = b"\0repair";

/// The log entry for a backing or a renewal.
pub fn repair_command(body: entry::Body) -> Bytes {
    [PREFIX, &Entry { body: Some(body) }.encode_to_vec()].concat().into()
}

pub(super) fn parse(command: &[u8]) -> Option<entry::Body> {
    Entry::decode(command.strip_prefix(PREFIX)?).ok()?.body
}

pub(super) fn apply(state: &mut State, now: Timestamp, entry: &entry::Body) {
    state.grant.take_if(|grant| grant.expires_ms <= now.0);
    let (member, round) = match entry {
        entry::Body::Backing(backing) => {
            state.grant.take_if(|grant| grant.member == backing.backer);
            if !completes_majority(&mut state.rounds, backing) {
                return;
            }
            (backing.member, backing.round)
        }
        // The member has given up its data already, so it takes back a grant that has lapsed.
        entry::Body::Renewal(member) => (*member, 0),
    };
    if state.grant.is_none_or(|grant| grant.member == member) {
        let expires_ms = now.0.saturating_add(GRANT_LASTS.as_millis() as u64);
        state.grant = Some(Grant { member, round, expires_ms });
    }
}

/// Adds a backing to its round, which replaces any other round of that member.
fn completes_majority(rounds: &mut Vec<Round>, backing: &Backing) -> bool {
    let Backing { member, round: id, backer, ref voters, .. } = *backing;
    let earlier = rounds.extract_if(.., |round| round.member == member).find(|round| round.id == id);
    let mut backers = earlier.map(|round| round.backers).unwrap_or_default();
    backers.retain(|other| *other != backer);
    backers.push(backer);
    backers.retain(|backer| *backer != member && voters.contains(backer));
    let is_majority = 2 * backers.len() > voters.len();
    rounds.push(Round { member, id, backers });
    rounds.drain(..rounds.len().saturating_sub(ROUNDS_MAX));
    is_majority
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};

    use super::*;

    const LASTS_MS: u64 = GRANT_LASTS.as_millis() as u64;

    /// Has these members of a group of five back `member`. Returns the holder of the grant.
    fn back(state: &mut State, at_ms: u64, member: u64, round: u64, backers: &[u64]) -> Option<u64> {
        for &backer in backers {
            let backing = Backing { member, round, backer, voters: (0..5).collect() };
            let command = repair_command(entry::Body::Backing(backing));
            apply(state, Timestamp(at_ms), &parse(&command).unwrap());
        }
        state.grant.map(|grant| grant.member)
    }

    #[test]
    fn only_distinct_other_voters_of_one_round_make_a_majority() {
        let mut state = State::default();
        assert_eq!(back(&mut state, 0, 0, 1, &[0, 1, 1, 2, 7]), None);
        assert_eq!(back(&mut state, 0, 0, 2, &[3, 4]), None);
        assert_eq!(back(&mut state, 0, 0, 2, &[1]), Some(0));
    }

    #[test]
    fn a_second_member_waits_until_the_holder_is_sound_again() {
        let mut state = State::default();
        assert_eq!(back(&mut state, 0, 0, 1, &[2, 3, 4]), Some(0));
        assert_eq!(back(&mut state, 1, 1, 2, &[2, 3, 4]), Some(0));
        assert_eq!(back(&mut state, 2, 1, 3, &[2, 3, 4, 0]), Some(1));
    }

    #[test]
    fn a_grant_lapses_unless_it_is_renewed() {
        let mut state = State::default();
        back(&mut state, 0, 0, 1, &[2, 3, 4]);
        apply(&mut state, Timestamp(LASTS_MS - 1), &entry::Body::Renewal(0));
        assert_eq!(back(&mut state, 2 * LASTS_MS - 2, 1, 2, &[2, 3, 4]), Some(0));
        assert_eq!(back(&mut state, 2 * LASTS_MS - 1, 1, 3, &[2, 3, 4]), Some(1));
        apply(&mut state, Timestamp(2 * LASTS_MS), &entry::Body::Renewal(0));
        assert_eq!(state.grant.map(|grant| grant.member), Some(1), "a late renewal displaces nobody");
    }

    #[test]
    fn in_any_order_of_entries_a_grant_has_its_majority_and_displaces_no_live_one() {
        let (mut random, mut state) = (StdRng::seed_from_u64(1), State::default());
        let (mut now, mut backings, mut grants) = (0, BTreeSet::new(), 0);
        for step in 0..20_000 {
            now += random.random_range(0..LASTS_MS / 20);
            let (member, backer) = (random.random_range(0..3), random.random_range(0..6));
            // Some entries arrive after the next round has begun.
            let (round, before) = (1 + (step + random.random_range(0..5)) / 25, state.grant);
            backings.insert((member, round, backer));
            back(&mut state, now, member, round, &[backer]);
            let Some(grant) = state.grant.filter(|grant| Some(*grant) != before) else { continue };
            let backs = |voter: &u64| *voter != member && backings.contains(&(member, round, *voter));
            assert!((grant.member, grant.round) == (member, round) && (0..5).filter(backs).count() >= 3);
            assert!(before.is_none_or(|it| [member, backer].contains(&it.member) || it.expires_ms <= now));
            grants += 1;
        }
        assert!(grants > 100, "{grants}");
    }

    #[test]
    fn the_rounds_are_bounded() {
        let mut state = State::default();
        (10..99).for_each(|member| _ = back(&mut state, 0, member, 1, &[1]));
        assert_eq!(state.rounds.len(), ROUNDS_MAX);
    }
}
