//! Scripted pages of the feed of order events. Event `n` has the id `cn`.

use serde_json::{Value, json};

use super::{Server, Step};

pub fn event(number: u32) -> Value {
    json!({
        "id": format!("c{number}"), "type": "sale.paid", "at": "noon", "purchase_id": "p-1", "item_id": "3-17",
        "quantity": 2, "price": "1.00", "title": "Brass lamp", "sku": "LM-1",
    })
}

pub fn page(events: &[Value], next_cursor: &str) -> Step {
    Step::ok(&json!({ "events": events, "next_cursor": next_cursor }).to_string())
}

/// The query of each request that the server has seen.
pub fn queries(server: &Server) -> Vec<String> {
    server.seen().iter().map(|seen| seen.path.replace("/v1/events?", "")).collect()
}
