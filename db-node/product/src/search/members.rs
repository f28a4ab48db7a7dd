//! The members of one chunk of a posting list: which of 65,536 consecutive creation numbers it has.
//!
//! Few are a sorted array and many a bitmap, as in Roaring bitmaps (Chambi, Lemire, Kaser & Godin, 2016). The posting list keeps them.

/// Creation numbers per chunk.
pub const CHUNK: u64 = 1 << 16;
/// Words of a chunk's bitmap.
pub const WORDS: usize = (CHUNK / 64) as usize;

/// One bit per creation number of a chunk.
pub type Words = [u64; WORDS];

/// A set of `u16`, to be read.
#[derive(Clone, Copy, Debug)]
pub enum Members<'a> {
    Sorted(&'a [u16]),
    Bits { len: usize, words: &'a Words },
}

impl<'a> Members<'a> {
    pub fn len(self) -> usize {
        match self {
            Members::Sorted(values) => values.len(),
            Members::Bits { len, .. } => len,
        }
    }

    /// The members in ascending order, unless they are kept as a bitmap.
    pub fn sorted(self) -> Option<&'a [u16]> {
        match self {
            Members::Sorted(values) => Some(values),
            Members::Bits { .. } => None,
        }
    }

    pub fn contains(self, low: u16) -> bool {
        match self {
            Members::Sorted(values) => values.binary_search(&low).is_ok(),
            Members::Bits { words, .. } => has(words, low),
        }
    }

    /// Calls `visit` for each member below `before` from the highest on, until it returns false. Whether it never did.
    pub fn descend(self, before: Option<u16>, mut visit: impl FnMut(u16) -> bool) -> bool {
        let sorted = match self {
            Members::Sorted(values) => values,
            Members::Bits { words, .. } => return descend(words, before, visit),
        };
        let below = before.map_or(sorted.len(), |before| sorted.partition_point(|low| *low < before));
        sorted[..below].iter().rev().all(|low| visit(*low))
    }

    /// The bitmap of the members: their own, or this one, filled.
    pub fn words(self, scratch: &'a mut Words) -> &'a Words {
        match self {
            Members::Bits { words, .. } => words,
            Members::Sorted(values) => {
                scratch.fill(0);
                set(scratch, values);
                scratch
            }
        }
    }
}

pub fn descend(words: &Words, before: Option<u16>, mut visit: impl FnMut(u16) -> bool) -> bool {
    let (first, mask) = before.map_or((WORDS - 1, u64::MAX), |before| (word(before), bit(before) - 1));
    let mut rest = words[first] & mask;
    let mut at = first;
    loop {
        while rest != 0 {
            let highest = 63 - rest.leading_zeros();
            rest &= !(1 << highest);
            if !visit((at * 64) as u16 + highest as u16) {
                return false;
            }
        }
        if at == 0 {
            return true;
        }
        at -= 1;
        rest = words[at];
    }
}

/// Whether a bitmap has this member.
pub fn has(words: &Words, low: u16) -> bool {
    words[word(low)] & bit(low) != 0
}

/// Puts these members into a bitmap.
pub fn set(words: &mut Words, lows: &[u16]) {
    lows.iter().for_each(|low| words[word(*low)] |= bit(*low));
}

/// Which word of a bitmap has this member.
pub fn word(low: u16) -> usize {
    usize::from(low) / 64
}

/// Its bit in that word.
pub fn bit(low: u16) -> u64 {
    1 << (low % 64)
}
