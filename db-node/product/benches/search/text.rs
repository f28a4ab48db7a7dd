//! Text search against keyword search, on the same words and between 1,000 writes a second.

use std::time::{Duration, Instant};

use agora_machine::{StateMachine, Timestamp};
use agora_product::ProductDb;
use agora_proto::v1::product::{Query, Search, TextSearch, query};
use hdrhistogram::Histogram;
use prost::Message;
use rand::Rng;
use rand::rngs::StdRng;

use crate::fill::{self, Market};

const PAGE: u32 = 20;
const DURATION: Duration = Duration::from_secs(10);
const KINDS: [&str; 4] =
    ["keywords", "text", "text, last word cut to 3 letters", "text, a tenth of the prices"];

pub fn compare(db: &mut ProductDb, market: &Market, first_key: u64, random: &mut StdRng) {
    let mut latencies = KINDS.map(|_| Histogram::<u64>::new(3).expect("3 digits"));
    let (start, mut writes) = (Instant::now(), 0);
    while start.elapsed() < DURATION {
        while u128::from(writes) < start.elapsed().as_millis() {
            let key = first_key + writes;
            let write =
                if random.random() { market.register(key, random) } else { market.change(key, db, random) };
            db.apply(Timestamp(1), &write);
            db.take_changes();
            writes += 1;
        }
        // New words for each, so that none finds its lists in the CPU's cache.
        for (kind, latency) in latencies.iter_mut().enumerate() {
            let (query, asked) = (&queries(market, random)[kind], Instant::now());
            let answer = db.query(Timestamp(0), query).expect("a search");
            latency.record(asked.elapsed().as_nanos() as u64).expect("it grows");
            fill::page(&answer);
        }
    }
    println!("\n{:<44} {:>7} {:>7}", format!("1 to 3 words beside {writes} writes, µs"), "p50", "p99");
    for (kind, latency) in KINDS.iter().zip(latencies) {
        let [p50, p99] = [0.5, 0.99].map(|at| latency.value_at_quantile(at) as f64 / 1000.0);
        println!("{kind:<44} {p50:>7.1} {p99:>7.1}");
    }
}

fn queries(market: &Market, random: &mut StdRng) -> [Vec<u8>; KINDS.len()] {
    let keywords: Vec<_> = (0..random.random_range(1..=3)).map(|_| market.word(random)).collect();
    let words = keywords.join(" ");
    [
        fill::query(&Search { keywords, limit: PAGE, ..Search::default() }),
        query(&words, None),
        query(words.trim_end_matches(char::is_numeric), None),
        query(&words, Some(10_000)),
    ]
}

pub fn query(text: &str, max_price_cents: Option<u64>) -> Vec<u8> {
    let search = Some(Search { limit: PAGE, ..Search::default() });
    let search = TextSearch { search, text: text.into(), max_price_cents, ..TextSearch::default() };
    Query { body: Some(query::Body::TextSearch(search)) }.encode_to_vec()
}
