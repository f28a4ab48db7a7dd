//! Details, merging and search by price against a list of items, over random histories with restarts.

use agora_machine::StateMachine;
use agora_product::ProductDb;
use agora_proto::v1::product;
use agora_proto::v1::product::command::Body as Do;
use agora_proto::v1::product::*;
use rand::prelude::*;

use crate::common::described::register;
use crate::common::{Shop, Store, id, shoe};

/// DescribedItem `7-N` is at index N - 1.
struct Listed {
    details: Details,
    price_cents: u64,
    quantity: u64,
    is_offered: bool,
}

struct Pair {
    shop: Shop,
    store: Store,
    model: Vec<Listed>,
    random: StdRng,
}

impl Pair {
    fn pick(&mut self, pool: &[&str]) -> String {
        pool.choose(&mut self.random).unwrap().to_string()
    }

    fn details(&mut self) -> Details {
        Details {
            sku: self.pick(&["", "", "sku"]),
            title: self.pick(&["", "navy", "black"]),
            description: self.pick(&["", "", "warm\nwool"]),
            tags: Vec::from_iter(self.random.random_bool(0.2).then(|| "sale".to_owned())),
            ..Default::default()
        }
    }

    fn register(&mut self, details: Details, price_cents: u64) {
        let is_equal = |at: &usize| {
            let item = &self.model[*at];
            item.is_offered && item.price_cents == price_cents && item.details.sku == details.sku
        };
        let keeps_all = |at: &usize| {
            let own = &self.model[*at].details;
            (details.title.is_empty() || details.title == own.title)
                && (details.description.is_empty() || details.description == own.description)
                && (details.tags.is_empty() || details.tags == own.tags)
        };
        let equal = || (0..self.model.len()).filter(is_equal);
        let same = equal().find(|at| details != Details::default() && self.model[*at].details == details);
        let at = same.or(equal().next().filter(keeps_all)).unwrap_or(self.model.len());
        let item = product::RegisterItem { price_cents, quantity: 1, ..shoe() };
        let registered = match details == Details::default() {
            true => self.shop.register(item).id.unwrap(),
            false => self.shop.offer(register(item, details.clone(), "")).unwrap(),
        };
        assert_eq!(registered, id(7, at as u64 + 1));
        match self.model.get_mut(at) {
            Some(item) => item.quantity += 1,
            None => self.model.push(Listed { details, price_cents, quantity: 1, is_offered: true }),
        }
    }

    fn step(&mut self) {
        let (details, price_cents) = (self.details(), self.random.random_range(1..=3));
        let at = self.random.random_range(0..self.model.len() * 3 / 2 + 1);
        let Some(listed) = self.model.get_mut(at).filter(|item| item.is_offered) else {
            return self.register(details, price_cents);
        };
        let (seller_id, item) = (1, Some(id(7, at as u64 + 1)));
        let edit =
            product::EditItem { seller_id, item, price_cents: Some(price_cents), ..Default::default() };
        match self.random.random_range(0..6) {
            0 => {
                listed.price_cents = price_cents;
                self.shop.run(Do::ChangePrice(product::ChangePrice { seller_id, item, price_cents }));
            }
            1 => {
                listed.price_cents = price_cents;
                self.shop.run(Do::EditItem(edit));
            }
            2 => {
                let delta = if listed.quantity > 0 { -listed.quantity.cast_signed() } else { 2 };
                listed.quantity = listed.quantity.saturating_add_signed(delta);
                self.shop.run(Do::UpdateUnits(product::UpdateUnits { seller_id, item, delta }));
            }
            3 => {
                listed.is_offered = false;
                self.shop.run(Do::RemoveItem(product::RemoveItem { seller_id, item }));
            }
            _ => {
                let Details { sku, title, tags, .. } = details;
                (listed.details.sku, listed.details.title) = (sku.clone(), title.clone());
                (listed.details.tags, listed.price_cents) = (tags.clone(), price_cents);
                let tags = Some(product::KeywordList { words: tags });
                let edit = EditDescribedItem {
                    item: Some(edit),
                    sku: Some(sku),
                    title: Some(title),
                    tags,
                    ..Default::default()
                };
                self.shop.change(command::Body::EditDescribedItem(edit)).unwrap();
            }
        }
    }

    fn check(&mut self) {
        let text = self.pick(&["", "sku", "navy", "sale", "shoe", "wool"]);
        let offered = || self.model.iter().zip(1..).filter(|(item, _)| item.is_offered);
        let stored = self.shop.db.scan_item_details().map(|item| item.details.unwrap_or_default());
        assert!(stored.eq(offered().map(|(item, _)| item.details.clone())));
        let min_price_cents = self.random.random_range(0..=2);
        let matching = offered().filter(|(Listed { details, price_cents, quantity, .. }, _)| {
            let mut words =
                details.tags.iter().map(String::as_str).chain(["", "shoe", &details.sku, &details.title]);
            *quantity > 0 && *price_cents >= min_price_cents && words.any(|word| word == text)
        });
        let mut expected = Vec::from_iter(matching.map(|(item, number)| (item.price_cents, number)));
        expected.sort_unstable();
        let expected = Vec::from_iter(expected.iter().map(|(_, number)| id(7, *number)));
        let search = Some(product::Search { limit: self.random.random_range(1..5), ..Default::default() });
        let search = product::TextSearch { search, text, min_price_cents, ..Default::default() };
        assert_eq!(self.shop.sorted(search.clone(), Sort::PriceAscending), expected);
        assert!(self.shop.sorted(search, Sort::PriceDescending).iter().eq(expected.iter().rev()));
    }

    fn restart(&mut self) {
        self.shop.sweep();
        self.store.commit(&mut self.shop.db);
        assert!(ProductDb::load(self.store.records()).unwrap().records().eq(self.shop.db.records()));
        if self.random.random() { self.shop.reload() } else { self.shop.db = self.shop.db.clone() }
    }
}

#[test]
fn details_merges_and_price_order_match_the_model() {
    for seed in 0..30 {
        println!("seed {seed}");
        let random = StdRng::seed_from_u64(seed);
        let mut pair = Pair { shop: Shop::at_version(8), store: Store::default(), model: Vec::new(), random };
        for step in 1..=200 {
            pair.step();
            pair.check();
            if step % 40 == 0 {
                pair.restart();
            }
        }
    }
}
