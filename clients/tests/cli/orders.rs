//! Orders and item details: what is sent, and how the answers are shown.

use serde_json::{Value, json};

use super::{Home, code, stderr, stdout};
use crate::support::{Server, Step};

const CARD: &str = "Ada Example\n4111111111111111\n12/2099\n737\n";
const ESCAPE: &str = "\u{1b}[2J";

/// Runs a command that must succeed. Returns its request, as "METHOD path" and body, and its output.
async fn run(program: &str, args: &[&str], input: &str, answer: &Value) -> (String, Value, String) {
    let server = Server::playing([Step::ok(&answer.to_string())]).await;
    let output = Home::new().run_with_input(program, &server.url(), args, input).await;
    assert_eq!(code(&output), 0, "{args:?}: {}", stderr(&output));
    let seen = server.seen().remove(0);
    let body = serde_json::from_str(&seen.body).unwrap_or_default();
    (format!("{} {}", seen.method, seen.path), body, stdout(&output))
}

/// Checks that `--json` repeats the answer, and that the text has these words and no escape sequence.
async fn shows(program: &str, args: &[&str], answer: &Value, words: &[&str]) {
    let (.., json) = run(program, &[args, &["--json"]].concat(), "", answer).await;
    assert_eq!(serde_json::from_str::<Value>(&json).unwrap(), *answer);
    let (.., text) = run(program, args, "", answer).await;
    assert!(words.iter().all(|word| text.contains(word)) && !text.contains('\u{1b}'), "{text}");
}

fn address() -> Value {
    json!({ "name": "Ada", "street": "1 Main St", "city": "Leeds", "postal_code": "", "country": "UK" })
}

fn item() -> Value {
    json!({
        "item_id": "3-17", "seller_id": 4, "name": "Lamp", "category": 3, "keywords": [], "condition": "new",
        "price": "1.00", "quantity": 5, "thumbs_up": 0, "thumbs_down": 0, "sku": "LM-1", "tags": ["brass"],
        "title": format!("Brass lamp{ESCAPE}"), "description": format!("Heavy.{ESCAPE}\r\nBright."),
        "image_url": "https://example.com/1.png", "category_name": "Lighting",
    })
}

#[tokio::test]
async fn sell_and_edit_send_only_the_details_given() {
    let registered = json!({ "item_id": "3-17", "quantity": 1 });
    let sell = ["sell", "Lamp", "-p", "1", "--category-name", "Lighting", "--tag", "brass, desk lamp"];
    let expected = json!({
        "name": "Lamp", "keywords": [], "condition": "new", "price": "1.00", "quantity": 1,
        "category_name": "Lighting", "tags": ["brass", "desk lamp"],
    });
    assert_eq!(run("seller", &sell, "", &registered).await.1, expected);
    assert_eq!(run("seller", &[&sell[..], &["-c", "0"]].concat(), "", &registered).await.1["category"], 0);
    let (_, body, _) = run("seller", &["edit", "3-17", "--sku", "", "--tag", ""], "", &item()).await;
    assert_eq!(body, json!({ "sku": "", "tags": [] }));
}

#[tokio::test]
async fn details_are_shown_as_plain_text() {
    shows("buyer", &["item", "3-17"], &item(), &["Brass lamp", "Lighting", "\n  Heavy.", "\n  Bright."])
        .await;
    let page = json!({ "items": [item()], "next_cursor": null });
    shows("seller", &["items"], &page, &["Brass lamp", "LM-1"]).await;
    let line = json!({ "item_id": "3-17", "name": "L", "title": "Brass", "price": "1.00", "quantity": 1, "available": 5 });
    shows("buyer", &["cart"], &json!({ "lines": [line], "total": "1.00", "saved_version": 0 }), &["Brass"])
        .await;
    let categories = json!({ "categories": [{ "category": 3, "name": "Lighting" }], "next_cursor": null });
    shows("buyer", &["categories"], &categories, &["Lighting"]).await;
    let (request, ..) = run("buyer", &["search", "lamp", "--sort", "-price"], "", &page).await;
    assert_eq!(request, "GET /v1/items?keyword=lamp&sort=-price");
}

#[tokio::test]
async fn buy_prompts_for_the_missing_parts_of_an_address() {
    let bought = json!({ "purchase_id": "p-1", "lines": [], "total": "1.00" });
    let partial = ["buy", "--ship-name", " Ada ", "--ship-city", "Leeds"];
    for (args, input) in
        [(&partial[..], "1 Main St\nUK\n"), (&["buy", "--ship"], "Ada\n1 Main St\nLeeds\n\n\nUK\n\n")]
    {
        assert_eq!(run("buyer", args, &format!("{CARD}{input}"), &bought).await.1["ship_to"], address());
    }
}

#[tokio::test]
async fn both_parties_see_the_status_and_the_address() {
    let line = json!({
        "item_id": "3-17", "name": "Lamp", "price": "1.00", "quantity": 2,
        "status": "refunded", "tracking": format!("DHL 7{ESCAPE}"), "refund_pending": true,
    });
    let with = |fields: Value| {
        let mut all = line.clone();
        all.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        all
    };
    let words = ["p-1", "refunded (refund pending)", "DHL 7", "Ada, 1 Main St, Leeds, UK"];
    let lines = [with(json!({ "seller_id": 4 }))];
    let order =
        json!({ "purchase_id": "p-1", "at": "noon", "total": "2.00", "ship_to": address(), "lines": lines });
    let page = json!({ "purchases": [order], "next_cursor": null, "items_purchased": 2 });
    shows("buyer", &["purchases"], &page, &words).await;
    let sale = with(
        json!({ "purchase_id": "p-1", "at": "noon", "buyer_id": 7, "buyer_name": "A", "ship_to": address() }),
    );
    shows("seller", &["sale", "p-1", "3-17"], &sale, &words).await;
    let (request, body, _) =
        run("seller", &["correct", "p-1", "3-17", "--tracking", "DHL 7"], "", &sale).await;
    assert_eq!((&request[..], body), ("PATCH /v1/sales/p-1/3-17", json!({ "tracking": "DHL 7" })));
    let page = json!({ "sales": [sale], "next_cursor": null });
    shows("seller", &["sales"], &page, &words).await;
    assert_eq!(run("seller", &["sales", "--status", "paid"], "", &page).await.0, "GET /v1/sales?status=paid");
}

#[tokio::test]
async fn incomplete_commands_and_malformed_purchase_ids_send_nothing() {
    let server = Server::playing([Step::ok("{}")]).await;
    for (program, args, cause) in [
        ("buyer", &["cancel", "../cart", "3-17"][..], "is not a purchase id"),
        ("seller", &["ship", "..", "3-17"], "is not a purchase id"),
        ("seller", &["refund", "", "3-17"], "is not a purchase id"),
        ("seller", &["refund", "p?x", "3-17"], "is not a purchase id"),
        ("seller", &["sell", "Lamp", "-p", "1"], "--category"),
        ("seller", &["edit", "3-17"], "--title"),
        ("buyer", &["search", "--sort", "name"], "-price"),
        ("buyer", &["buy", "--ship-name", "Ada"], "street is missing"),
    ] {
        let output = Home::new().run_with_input(program, &server.url(), args, CARD).await;
        assert!(code(&output) == 2 && stderr(&output).contains(cause), "{args:?}: {}", stderr(&output));
    }
    assert_eq!(server.seen(), []);
}

#[tokio::test]
async fn refusals_have_hints() {
    let bad_field = r#"{"code":"invalid_field","detail":"too long","field":"ship_to.postal_code"}"#;
    for (step, hint) in [
        (Step::problem(409, "status_conflict", "no"), "Only a paid line can be cancelled"),
        (Step::problem(404, "purchase_not_found", "no"), "agora buyer purchases"),
        (Step::problem(403, "purchase_required", "no"), "items that you bought"),
        (Step::status(422, bad_field), "Fix --ship-postal-code"),
    ] {
        let server = Server::playing([step]).await;
        let output = Home::new().run("buyer", &server.url(), &["cancel", "p-1", "3-17"]).await;
        assert!(code(&output) == 1 && stderr(&output).contains(hint), "{}", stderr(&output));
    }
}

#[tokio::test]
async fn orders_show_the_title_and_sku_as_bought_and_what_was_paid_back() {
    let title = "Camelia Rever - Black/Red, Italian leather, 44";
    let shown = format!("{title} (SKU CR-44)");
    let line = |more: Value| {
        let mut line = json!({
            "item_id": "3-17", "name": "Camelia Rever - Black/Red, Itali", "price": "1.25", "quantity": 3,
            "title": title, "sku": "CR-44", "image_url": "https://example.com/44.png",
        });
        line.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        line
    };
    let bought = json!({ "purchase_id": "p-1", "total": "9.00", "lines": [line(json!({ "seller_id": 4 }))] });
    assert!(run("buyer", &["buy"], CARD, &bought).await.2.contains(&shown));
    let (.., receipt) = run("buyer", &["buy", "--json"], CARD, &bought).await;
    assert_eq!(serde_json::from_str::<Value>(&receipt).unwrap(), bought);

    let lines = [line(json!({ "seller_id": 4, "status": "cancelled" }))];
    let order = json!({ "purchase_id": "p-1", "total": "9.00", "refunded": "3.75", "lines": lines });
    let page = json!({ "purchases": [order], "next_cursor": null, "items_purchased": 0 });
    shows("buyer", &["purchases"], &page, &[&shown, "paid back", "3.75"]).await;
    let sale = json!({ "purchase_id": "p-1", "at": "noon", "buyer_id": 7, "buyer_name": "A", "status": "cancelled" });
    let page = json!({ "sales": [line(sale)], "next_cursor": null });
    shows("seller", &["sales"], &page, &[&shown, "paid back", "3.75"]).await;
}

#[tokio::test]
async fn a_search_of_own_items_reads_past_empty_pages() {
    for format in [&[][..], &["--csv"]] {
        let pages = [json!({ "items": [], "next_cursor": "3-9" }), json!({ "items": [item()] })];
        let server = Server::playing(pages.map(|page| Step::ok(&page.to_string()))).await;
        let args = [&["items", "--search", "bra la"][..], format].concat();
        let output = Home::new().run("seller", &server.url(), &args).await;
        assert!(stdout(&output).contains("LM-1"), "{}", stderr(&output));
        let last = server.seen().pop().unwrap().path;
        assert!(last.starts_with("/v1/items?q=bra+la&") && last.ends_with("cursor=3-9"), "{last}");
    }
}

#[tokio::test]
async fn a_typed_price_in_another_currency_is_not_sent() {
    for command in [&["price", "3-17"][..], &["edit", "3-17", "-p"], &["sell", "Lamp", "-c", "3", "-p"]] {
        for (price, shop, is_sent) in [
            ("47 BGN", "EUR", false),
            ("47 €", "EUR", true),
            ("47 BGN", "USD", false),
            ("47.000", "KWD", true),
        ] {
            let mut answer = item();
            answer["categories"] = json!([]);
            let server = Server::playing([Step::ok(&answer.to_string()).in_currency(shop)]).await;
            let output = Home::new().run("seller", &server.url(), &[command, &[price]].concat()).await;
            assert_eq!(server.seen().iter().any(|seen| seen.body.contains("47.00")), is_sent, "{price}");
            assert!(
                is_sent
                    || code(&output) == 2
                        && stderr(&output).contains(&format!("in BGN, but this shop sells in {shop}"))
            );
        }
    }
}

#[tokio::test]
async fn half_a_yen_is_not_sent() {
    let server = Server::playing([Step::ok(r#"{"categories":[]}"#).in_currency("JPY")]).await;
    let output = Home::new().run("seller", &server.url(), &["price", "3-17", "2980.5"]).await;
    assert!(code(&output) == 2 && stderr(&output).contains("JPY has no fractions"), "{}", stderr(&output));
    assert!(server.seen().iter().all(|seen| seen.method == "GET"));
}

#[tokio::test]
async fn a_typed_price_with_a_sign_is_not_sent_while_the_shops_currency_is_unknown() {
    let server = Server::playing([Step::problem(503, "unavailable", "no")]).await;
    let output =
        Home::new().run("seller", &server.url(), &["price", "3-17", "47 BGN", "--timeout", "3s"]).await;
    assert_eq!(code(&output), 3, "{}", stderr(&output));
    let retry = ["price", "3-17", "47 BGN", "--timeout", "1s", "--idempotency-key", "first-try"];
    let output = Home::new().run("seller", &server.url(), &retry).await;
    assert!(code(&output) == 3 && stderr(&output).contains("first-try"), "{}", stderr(&output));
    assert!(server.seen().iter().all(|seen| seen.method == "GET"));
}

#[tokio::test]
async fn a_buyers_amounts_are_read_in_the_shops_currency() {
    let nothing = r#"{"categories":[],"items":[],"next_cursor":null}"#;
    for (price, exit) in [("2,980", 0), ("$30", 2)] {
        let server = Server::playing([Step::ok(nothing).in_currency("JPY")]).await;
        let output = Home::new().run("buyer", &server.url(), &["search", "--max-price", price]).await;
        assert_eq!(code(&output), exit, "{}", stderr(&output));
        assert_eq!(server.seen().iter().any(|seen| seen.path.contains("max_price=2980.00")), exit == 0);
    }
}

#[tokio::test]
async fn every_amount_names_the_shops_currency_and_json_stays_as_it_is() {
    let line = json!({
        "item_id": "3-17", "name": "Tea", "price": "2980.50", "quantity": 2, "available": 5, "seller_id": 4,
        "status": "cancelled", "purchase_id": "p-1", "at": "noon", "buyer_id": 7, "buyer_name": "A",
        "category": 3, "keywords": [], "condition": "new", "thumbs_up": 0, "thumbs_down": 0,
    });
    let order = json!({ "purchase_id": "p-1", "total": "5961.00", "refunded": "5961.00", "saved_version": 0, "lines": [line] });
    let page = json!({ "items": [line], "sales": [line], "purchases": [order], "items_purchased": 0 });
    for (command, answer) in [
        ("buyer search", &page),
        ("buyer item 3-17", &line),
        ("buyer cart", &order),
        ("buyer add 3-17", &order),
        ("buyer remove 3-17", &order),
        ("buyer buy", &order),
        ("buyer purchases", &page),
        ("seller items", &page),
        ("seller item 3-17", &line),
        ("seller price 3-17 5", &line),
        ("seller edit 3-17 -p 5", &line),
        ("seller sales", &page),
    ] {
        let server = Server::playing([Step::ok(&answer.to_string()).in_currency("JPY")]).await;
        let words = Vec::from_iter(command.split(' '));
        let text = stdout(&Home::new().run_with_input(words[0], &server.url(), &words[1..], CARD).await);
        let amounts = text.matches("2980.50").count() + text.matches("5961.00").count();
        assert!(amounts > 0 && text.matches("0 JPY").count() == amounts, "{command}: {text}");

        let args = [&words[1..], &["--json"]].concat();
        let json = stdout(&Home::new().run_with_input(words[0], &server.url(), &args, CARD).await);
        assert_eq!(json, run(words[0], &args, CARD, answer).await.2);
    }
}
