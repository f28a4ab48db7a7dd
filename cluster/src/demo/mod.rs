//! The demo: a short shopping story during which processes are killed, followed by a check of the guarantees.
//!
//! - `narrator`: prints each step and its duration;
//! - `cast`: two sellers and three buyers;
//! - `books`: the expected state;
//! - `story`: the chapters;
//! - `guarantees`: the final check against the databases and the ledger;
//! - `goods`: what `demo --web` sells.

mod books;
mod cast;
mod goods;
mod guarantees;
mod narrator;
mod story;

pub(crate) use goods::furnish;
pub(crate) use narrator::Narrator;

use agora_launcher::Cluster;

/// Plays the story and checks the guarantees. A failed step is printed before it is returned.
pub(crate) async fn play(cluster: &Cluster, narrator: &mut Narrator) -> anyhow::Result<()> {
    let mut story = story::Story::new(cluster, narrator)?;
    story.open_the_market().await?;
    story.go_shopping().await?;
    story.lose_frontends().await?;
    story.buy().await?;
    story.lose_the_product_leader().await?;
    story.lose_the_customer_sequencer().await?;
    story.race_for_the_last_one().await?;
    story.give_feedback().await?;
    story.bring_everyone_back().await?;
    story.lose_all_databases().await?;
    let (books, cast) = story.end();
    guarantees::check(cluster, narrator, &books, &cast).await
}
