//! The sellers' feeds, and the details that lines were bought with.

use std::sync::Arc;

use agora_machine::{EVENTS, History, IDENTITY, MemoryHistory};
use agora_proto::limits::{CART_LINES, EVENT_KEPT, IMAGE_URL_CHARS, TITLE_CHARS};
use agora_proto::v1::customer::list_events::Start;
use agora_proto::v1::customer::{
    self as v1, CompleteOrder, Event, EventCursor, EventPage, LineDetails, LineStatus, ListEvents,
};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::orders::{BUYER, OTHER_SELLER, SELLER, change, party};
use super::*;
use crate::limits::ms;

const DAY_MS: u64 = 24 * 60 * 60 * 1000;

fn body(response: &[u8]) -> Result<v1::response::Body, Code> {
    match v1::Response::decode(response).unwrap().body.unwrap() {
        v1::response::Body::Refusal(refusal) => Err(refusal.code()),
        body => Ok(body),
    }
}

fn coat(number: u64, title: &str) -> LineDetails {
    LineDetails { item: item(number), sku: format!("C-{number}"), title: title.into(), ..Default::default() }
}

fn complete_order(purchase: u8, lines: &[(u64, u32)], details: Vec<LineDetails>) -> CompleteOrder {
    let Change::CompletePurchase(complete) = complete(purchase, lines) else { unreachable!() };
    CompleteOrder { purchase: Some(complete), details, ..Default::default() }
}

impl Subject {
    fn ask_v1(&self, question: v1::query::Body) -> Result<v1::response::Body, Code> {
        let query = v1::Query::from(question).encode_to_vec();
        assert!(self.db.is_long(&query));
        body(&self.db.query(Timestamp(self.now), &query).unwrap())
    }

    fn complete_with(&mut self, order: CompleteOrder) -> Result<PurchaseState, Code> {
        let command = v1::Command::from(v1::command::Body::CompleteOrder(order)).encode_to_vec();
        assert!(self.db.command_reads_history(&command));
        match body(&self.db.apply(Timestamp(self.now), &command))? {
            v1::response::Body::Purchase(purchase) => Ok(purchase.state()),
            other => panic!("no purchase: {other:?}"),
        }
    }

    fn begin_with(&mut self, purchase: u8, lines: &[(u64, u32)]) {
        lines.iter().for_each(|(number, quantity)| drop(self.add(BUYER, *number, *quantity).unwrap()));
        self.run(begin(BUYER, purchase)).unwrap();
    }

    fn details_of(&self, purchase: u8) -> Vec<LineDetails> {
        match self
            .ask_v1(v1::query::Body::GetPurchaseDetails(GetPurchase { purchase_id: purchase_id(purchase) }))
        {
            Ok(v1::response::Body::PurchaseDetails(details)) => details.lines,
            other => panic!("no details: {other:?}"),
        }
    }

    fn list_events(&self, session: u8, start: Option<Start>, limit: u32) -> Result<v1::response::Body, Code> {
        self.ask_v1(v1::query::Body::ListEvents(ListEvents { token_hash: token(session), start, limit }))
    }

    /// The page, or why the cursor has expired.
    fn page(&self, after: Option<EventCursor>, limit: u32) -> Result<EventPage, String> {
        match self.list_events(SELLER, after.map(Start::After), limit).unwrap() {
            v1::response::Body::EventPage(page) => Ok(page),
            v1::response::Body::CursorExpired(expired) => Err(expired.why),
            other => panic!("no page: {other:?}"),
        }
    }

    fn feed(&self) -> Vec<Event> {
        self.page(None, 100).unwrap().events
    }

    /// Sweeps as an idle group does, and logs the seller and the buyer in again.
    fn idle(&mut self, span_ms: u64) {
        let end = self.now + span_ms;
        while self.now < end {
            self.now = end.min(self.now + 10 * 60_000);
            if let Some(sweep) = self.db.maintenance(Timestamp(self.now)) {
                self.db.apply(Timestamp(self.now), &sweep);
            }
        }
        self.run(login(Role::Seller, SELLER.into(), token(SELLER))).unwrap();
        self.login(1, BUYER).unwrap();
    }

    /// Installs a snapshot into a history store, and restarts from that.
    fn reinstall(&mut self) {
        let history = History::in_store(Arc::new(MemoryHistory::new(500)));
        let mut installed = CustomerDb::load_with(self.db.records(), &history).unwrap();
        installed.history_rows().into_iter().for_each(|rows| rows.flush());
        let reopened = CustomerDb::load_with(installed.live_records(), &history).unwrap();
        assert!(reopened.records().eq(self.db.records()) && reopened.records().map(|it| it.key).is_sorted());
        self.db = reopened;
    }
}

#[test]
fn a_follower_sees_each_change_once_and_in_order_whatever_is_repeated_or_restarted() {
    for seed in 0..20 {
        let (mut random, mut subject) = (StdRng::seed_from_u64(seed), Subject::shop(EVENTS));
        let (mut bought, mut expected, mut seen, mut cursor) = (0, Vec::new(), Vec::new(), None);
        for _ in 0..120 {
            subject.now += random.random_range(0..3);
            let (purchase, number) = (random.random_range(0..=bought), random.random_range(1..=2));
            match random.random_range(0..10) {
                0..2 => {
                    bought += 1;
                    subject.buy(bought);
                    expected.extend([1, 2].map(|number| (bought, number, LineStatus::Paid)));
                }
                2 => drop(subject.run(complete(purchase, &[(1, 2), (2, 2)]))),
                3..7 => {
                    let to = [LineStatus::Shipped, LineStatus::Cancelled, LineStatus::Refunded];
                    let to = to[random.random_range(0..3)];
                    let changed = subject.order(change(party(to), purchase, number, to));
                    expected.extend(changed.ok().map(|_| (purchase, number, to)));
                }
                7 => subject.reinstall(),
                _ => {
                    let page = subject.page(cursor, random.random_range(1..6)).unwrap();
                    seen.extend(page.events);
                    cursor = page.next;
                }
            }
        }
        while let Some(page) = subject.page(cursor, 100).ok().filter(|page| !page.events.is_empty()) {
            seen.extend(page.events);
            cursor = page.next;
        }
        let seen = seen.iter().map(|it| (it.purchase_id[0], it.item.unwrap().number, it.status()));
        assert_eq!(Vec::from_iter(seen), expected, "seed {seed}");
    }
}

#[test]
fn a_feed_is_only_its_sellers_and_starts_with_cluster_version_10() {
    let mut subject = Subject::shop(IDENTITY);
    subject.buy(1);
    subject.begin_with(2, &[(1, 1)]);
    assert_eq!(
        subject.complete_with(complete_order(2, &[(1, 1)], vec![coat(1, "Coat")])),
        Err(Code::Unavailable)
    );
    assert_eq!(subject.list_events(SELLER, None, 1), Err(Code::Unavailable));
    // An earlier release must be able to open all that was written.
    assert!(subject.db.take_changes().encoded().iter().all(|it| !(21..=23).contains(&it.key[0])));

    let mut subject = subject.at_version(EVENTS);
    let ship = change(SELLER, 1, 2, LineStatus::Shipped);
    assert_eq!(subject.order_as(key(1, 1), ship.clone()), subject.order_as(key(1, 1), ship));
    let feed = subject.feed();
    assert_eq!(
        Vec::from_iter(feed.iter().map(|it| (it.status(), it.quantity, it.price_cents))),
        [(LineStatus::Shipped, 2, 5)]
    );
    let empty = |next| Ok(v1::response::Body::EventPage(EventPage { next, ..Default::default() }));
    assert_eq!(subject.list_events(SELLER, Some(Start::Now(Default::default())), 9), empty(feed[0].cursor));
    assert_eq!(subject.list_events(OTHER_SELLER, None, 9), empty(Some(EventCursor::default())));
    let refused = [(BUYER, 9), (77, 9), (SELLER, 0), (SELLER, 101)]
        .map(|(who, limit)| subject.list_events(who, None, limit));
    assert_eq!(
        refused,
        [Code::WrongRole, Code::InvalidSession, Code::InvalidField, Code::InvalidField].map(Err)
    );
}

#[test]
fn events_stay_for_30_days_and_only_a_cursor_that_would_skip_one_expires() {
    let mut subject = Subject::shop(EVENTS);
    subject.buy(1);
    subject.idle(DAY_MS);
    subject.buy(2);
    let cursors = Vec::from_iter(subject.feed().into_iter().map(|event| event.cursor));
    subject.idle(ms(EVENT_KEPT) - DAY_MS);
    assert_eq!(subject.feed().len(), 4);

    subject.reinstall();
    subject.idle(DAY_MS / 2);
    assert_eq!(subject.page(cursors[1], 9).unwrap().events, subject.feed());
    assert_eq!(subject.feed().len(), 2);
    for expired in [Some(EventCursor::default()), cursors[0]] {
        assert!(subject.page(expired, 9).unwrap_err().contains("over 30 days old"));
    }

    subject.idle(DAY_MS);
    subject.reinstall();
    assert_eq!(subject.page(None, 9).unwrap(), EventPage { next: cursors[3], ..Default::default() });
    assert_eq!(subject.db.records().filter(|record| record.key[0] == 22).count(), 0);
    subject.buy(3);
    assert_eq!(subject.page(cursors[3], 9).unwrap().events.len(), 2, "a quiet seller's cursor stays valid");
}

#[test]
fn a_cursor_from_after_a_restored_backup_expires_even_once_its_number_is_reused() {
    let mut subject = Subject::shop(EVENTS);
    subject.buy(1);
    let (backup, before) = (subject.db.clone(), subject.page(None, 9).unwrap().next);
    subject.buy(2);
    let after = subject.page(None, 9).unwrap().next;
    (subject.db, subject.now) = (backup, subject.now + 1);
    for purchase in 2..5 {
        assert!(subject.page(after, 9).unwrap_err().contains("restored"));
        subject.buy(purchase);
    }
    assert_eq!(subject.page(before, 9).unwrap().events.len(), 6);
}

#[test]
fn the_news_names_the_sellers_who_got_an_event_or_lost_a_session() {
    let mut subject = Subject::shop(EVENTS);
    subject.buy(1);
    assert_eq!(subject.db.news(), [u64::from(SELLER); 2]);
    let log_out =
        |session| Change::CloseSession(CloseSession { token_hash: token(session), everywhere: false });
    let batch = [OTHER_SELLER, BUYER].map(|session| {
        let command = Command { body: Some(log_out(session)), ..Command::default() };
        (Timestamp(subject.now), command.encode_to_vec().into())
    });
    subject.db.apply_all(&batch);
    assert_eq!(subject.db.news(), [u64::from(OTHER_SELLER)]);
}

#[test]
fn an_order_keeps_the_details_that_it_was_completed_with() {
    let (mut subject, lines) = (Subject::shop(EVENTS), [(2, 1), (1, 1)]);
    subject.begin_with(1, &lines);
    let before = business_records(&subject.db);
    for wrong in [
        complete_order(1, &lines, vec![coat(1, "Coat"), coat(3, "Not in the cart")]),
        complete_order(1, &lines, vec![coat(1, &"x".repeat(TITLE_CHARS + 1))]),
        complete_order(1, &[(1, 1)], vec![coat(1, "Coat")]),
    ] {
        assert_eq!(subject.complete_with(wrong), Err(Code::InvalidField));
    }
    assert_eq!(business_records(&subject.db), before);

    let mut first = complete_order(1, &[], vec![coat(2, "Coat, 46")]);
    first.has_more = true;
    assert_eq!((subject.complete_with(first), subject.feed()), (Ok(PurchaseState::Started), vec![]));
    for title in ["Coat, 44", "Plastic spoon"] {
        let completed = subject.complete_with(complete_order(1, &lines, vec![coat(1, title)]));
        assert_eq!(completed, Ok(PurchaseState::Completed));
    }
    subject.reinstall();
    assert_eq!(subject.details_of(1), [coat(1, "Coat, 44"), coat(2, "Coat, 46")]);
    let events = subject.feed().into_iter().map(|event| event.title + " " + &event.sku);
    assert_eq!(Vec::from_iter(events), ["Coat, 44 C-1", "Coat, 46 C-2"]);
    subject.buy(2);
    assert_eq!(subject.details_of(2), []);
}

#[test]
fn an_aborted_purchase_leaves_neither_details_nor_events() {
    let mut subject = Subject::shop(EVENTS);
    subject.begin_with(1, &[(1, 1)]);
    let mut first = complete_order(1, &[], vec![coat(1, "Coat")]);
    first.has_more = true;
    subject.complete_with(first.clone()).unwrap();
    subject.run(abort(1)).unwrap();
    assert_eq!(subject.complete_with(first), Err(Code::PurchaseConflict));
    assert!(subject.db.records().all(|record| !(21..=23).contains(&record.key[0])));
}

#[test]
fn a_page_of_the_largest_orders_fits_into_a_message() {
    let (mut subject, lines) =
        (Subject::shop(EVENTS), Vec::from_iter((1..=CART_LINES as u64).map(|it| (it, 1))));
    for purchase in 1..=5 {
        subject.begin_with(purchase, &lines);
        for (number, _) in &lines {
            let details = LineDetails {
                item: item(*number),
                image_url: "🦀".repeat(IMAGE_URL_CHARS),
                ..Default::default()
            };
            let mut order = complete_order(purchase, &lines, vec![details]);
            order.has_more = *number < CART_LINES as u64;
            subject.complete_with(order).unwrap();
        }
    }
    let (mut after, mut sizes) = (None, Vec::new());
    while sizes.is_empty() || after.is_some() {
        let list = v1::query::Body::ListOrders(ListPurchases { token_hash: token(BUYER), limit: 100, after });
        let Ok(v1::response::Body::OrderPage(page)) = subject.ask_v1(list) else { panic!("no page") };
        assert!(page.encoded_len() < 2 << 20);
        sizes.push(page.orders.len());
        after = page.next;
    }
    assert_eq!(sizes, [2, 2, 1]);
}
