//! Tells followers what a replica has just applied. A slow follower never holds up the replica: it only learns that it
//! has missed something.

use std::sync::Arc;

use agora_proto::news::Notice;
use tokio::sync::broadcast;
use tokio::sync::broadcast::error::RecvError;

/// How many batches a follower may fall behind.
const BATCHES_MAX: usize = 256;

/// Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct News(broadcast::Sender<Arc<Notice>>);

impl Default for News {
    fn default() -> Self {
        News(broadcast::Sender::new(BATCHES_MAX))
    }
}

impl News {
    /// Reports the subjects of an applied batch.
    pub(crate) fn publish(&self, subjects: &[u64]) {
        if !subjects.is_empty() && self.0.receiver_count() > 0 {
            let mut subjects = subjects.to_vec();
            subjects.sort_unstable();
            subjects.dedup();
            drop(self.0.send(Notice { subjects, ..Default::default() }.into()));
        }
    }

    /// Reports that the whole state was replaced.
    pub(crate) fn publish_all(&self) {
        drop(self.0.send(about_all().into()));
    }

    pub(crate) fn follow(&self) -> NewsFollower {
        NewsFollower { notices: self.0.subscribe(), is_new: true }
    }
}

/// The notices of one replica.
pub struct NewsFollower {
    notices: broadcast::Receiver<Arc<Notice>>,
    is_new: bool,
}

impl NewsFollower {
    /// The first notice is about all, and so stands for whatever was applied before. `None` once the replica is gone.
    /// Cancel-safe.
    pub async fn next(&mut self) -> Option<Notice> {
        if std::mem::take(&mut self.is_new) {
            return Some(about_all());
        }
        match self.notices.recv().await {
            Ok(notice) => Some(Notice::clone(&notice)),
            Err(RecvError::Lagged(_)) => Some(about_all()),
            Err(RecvError::Closed) => None,
        }
    }
}

fn about_all() -> Notice {
    Notice { is_about_all: true, ..Default::default() }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn a_follower_that_is_new_or_falls_behind_is_told_that_anything_may_have_changed() {
        let news = News::default();
        let mut follower = news.follow();
        let mut next = || follower.next().now_or_never().flatten();
        assert_eq!([next(), next()], [Some(about_all()), None]);
        news.publish(&[]);
        news.publish(&[7, 3, 7]);
        assert_eq!([next(), next()], [Some(Notice { subjects: vec![3, 7], ..Default::default() }), None]);
        (0..=BATCHES_MAX as u64).for_each(|subject| news.publish(&[subject]));
        assert_eq!(next(), Some(about_all()));
    }
}
