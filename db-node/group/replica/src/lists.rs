//! Counts the lists in a protobuf message before it is decoded.
//!
//! An empty element takes two bytes on the wire and up to a hundred in memory, so a limit on a message's size alone
//! would let one message take gigabytes.

const MALFORMED: &str = "the message is no valid protobuf";

/// The limit of a list with one element for each member. It is generous, and leaves the exact checks to the decoder.
pub const MEMBERS_MAX: usize = 1024;

/// A repeated field, and how many elements it may have in the whole message.
#[derive(Clone, Copy, Debug)]
pub struct List {
    name: &'static str,
    path: &'static [usize],
    max: usize,
    is_packed: bool,
}

impl List {
    /// A list of messages, strings or bytes. `path` has the field numbers that lead to it, its own last.
    pub const fn new(name: &'static str, path: &'static [usize], max: usize) -> List {
        List { name, path, max, is_packed: false }
    }

    /// A list of varints, of which one field may hold many.
    pub const fn packed(name: &'static str, path: &'static [usize], max: usize) -> List {
        List { name, path, max, is_packed: true }
    }

    /// Sums over every occurrence of each field on the path, because a decoder merges them. `None` if it is malformed.
    fn count(&self, mut message: &[u8], path: &[usize]) -> Option<usize> {
        let ((wanted, rest), mut count) = (path.split_first()?, 0);
        while !message.is_empty() {
            count += match field(&mut message)? {
                (number, _) if number != *wanted => 0,
                (_, value) if !rest.is_empty() => self.count(value, rest)?,
                (_, value) if self.is_packed => value.iter().filter(|byte| **byte < 0x80).count(),
                _ => 1,
            };
        }
        Some(count)
    }
}

/// Takes the next field's number and value. Groups, which proto3 lacks, count as malformed.
fn field<'a>(message: &mut &'a [u8]) -> Option<(usize, &'a [u8])> {
    let key = prost::decode_length_delimiter(&mut *message).ok()?;
    let length = match key & 7 {
        0 => message.iter().position(|byte| *byte < 0x80)? + 1,
        1 => 8,
        2 => prost::decode_length_delimiter(&mut *message).ok()?,
        5 => 4,
        _ => return None,
    };
    Some((key >> 3, message.split_off(..length)?))
}

/// Checks that no list exceeds its limit, without allocating.
pub fn check_lists(message: &[u8], lists: &[List]) -> Result<(), String> {
    // An element takes at least a byte, so most messages need no look.
    for list in lists.iter().filter(|list| message.len() > list.max) {
        if list.count(message, list.path).ok_or(MALFORMED)? > list.max {
            return Err(format!("more than {} {} at a time", list.max, list.name));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use agora_proto::raft::{Member, Membership, StoredMembership, Voters};
    use prost::Message;
    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};

    use super::*;

    fn sample(random: &mut StdRng) -> Vec<u8> {
        let [members, voters, configs] = [(); 3].map(|()| random.random_range(0..5));
        let node = random.random::<u64>() >> random.random_range(0..64);
        let members = vec![Member { node, ..Member::default() }; members];
        let configs = vec![Voters { nodes: vec![node; voters] }; configs];
        StoredMembership { log_id: None, membership: Some(Membership { configs, members }) }.encode_to_vec()
    }

    #[test]
    fn no_message_decodes_to_more_than_was_counted_even_if_merged_or_corrupt() {
        let mut random = StdRng::seed_from_u64(1);
        for round in 0..5000 {
            let (mut bytes, is_intact) =
                ([sample(&mut random), sample(&mut random)].concat(), round % 4 == 0);
            for _ in 0..round % 4 {
                let at = random.random_range(0..bytes.len());
                bytes[at] ^= 1 << random.random_range(0..8);
            }
            let lists = [List::new("members", &[2, 2], 0), List::packed("voters", &[2, 1, 1], 0)];
            let admits = |list, max| check_lists(&bytes, &[List { max, ..list }]).is_ok();
            // Whatever the decoder rejects must not cause a panic here.
            let decoded =
                StoredMembership::decode(&*bytes).unwrap_or_default().membership.unwrap_or_default();
            let voters = decoded.configs.iter().map(|voters| voters.nodes.len()).sum();
            for (list, count) in lists.into_iter().zip([decoded.members.len(), voters]) {
                assert!(admits(list, count) || !is_intact, "{bytes:?}");
                assert!(count == 0 || !admits(list, count - 1), "{bytes:?}");
            }
        }
    }
}
