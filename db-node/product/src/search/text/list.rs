//! The items that have a word. Most words are rare, and a [`Posting`] takes hundreds of bytes however short it is.

use crate::search::members::{Members, Words, set};
use crate::search::posting::{NewestFirst, Posting, Tag, split};

const FEW_MAX: usize = 512;

/// A set of creation numbers.
#[derive(Debug, Default)]
pub enum List {
    #[default]
    Empty,
    One(u64),
    /// Ascending.
    Few(Vec<u64>),
    /// Its tags are unused.
    Many(Box<Posting>),
}

impl List {
    pub fn insert(&mut self, created: u64) {
        match self {
            List::Empty => *self = List::One(created),
            List::One(one) if *one == created => {}
            List::One(one) => *self = List::Few(vec![created.min(*one), created.max(*one)]),
            List::Few(few) => {
                if few.last() < Some(&created) {
                    few.push(created);
                } else if let Err(at) = few.binary_search(&created) {
                    few.insert(at, created);
                }
                if few.len() > FEW_MAX {
                    *self = List::Many(Posting::of_ascending(few.iter().map(|at| (*at, Tag::of(0)))).into());
                }
            }
            List::Many(many) => many.insert(created, Tag::of(0)),
        }
    }

    /// Returns whether the list is empty afterwards.
    pub fn remove(&mut self, created: u64) -> bool {
        match self {
            List::One(one) if *one == created => *self = List::Empty,
            List::Empty | List::One(_) => {}
            List::Few(few) => few.retain(|other| *other != created),
            List::Many(many) => many.remove(created, |_| Tag::of(0)),
        }
        match self.reader() {
            Reader::Few(few) => few.is_empty(),
            Reader::Many(chunks) => chunks.base().is_none(),
        }
    }

    pub fn reader(&self) -> Reader<'_> {
        match self {
            List::Empty => Reader::Few(&[]),
            List::One(one) => Reader::Few(std::slice::from_ref(one)),
            List::Few(few) => Reader::Few(few),
            List::Many(many) => Reader::Many(many.newest_first()),
        }
    }
}

/// Reads a list chunk by chunk, newest first.
pub enum Reader<'a> {
    Few(&'a [u64]),
    Many(NewestFirst<'a>),
}

impl Reader<'_> {
    /// Adds the members of a chunk to a bitmap, and returns whether there are any.
    pub fn add_to(&mut self, base: u64, bitmap: &mut Words) -> bool {
        match self {
            Reader::Few(few) => {
                let mut any = false;
                while let Some((last, older)) = few.split_last().filter(|(last, _)| split(**last).0 >= base) {
                    if split(*last).0 == base {
                        set(bitmap, &[split(*last).1]);
                        any = true;
                    }
                    *few = older;
                }
                any
            }
            Reader::Many(chunks) => {
                match chunks.at(base) {
                    None => return false,
                    Some(Members::Sorted(lows)) => set(bitmap, lows),
                    Some(Members::Bits { words, .. }) => {
                        bitmap.iter_mut().zip(words).for_each(|(to, from)| *to |= from)
                    }
                }
                true
            }
        }
    }
}
