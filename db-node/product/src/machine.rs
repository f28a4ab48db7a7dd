//! The [`StateMachine`] implementation: dispatch and deduplication.
//!
//! The deduplication table stores refusals with their text, so rewording one changes the state checksum.

use std::sync::Arc;

use agora_machine::{
    Call, Changes, CorruptRecord, Effect, History, HistoryRows, Lookup, Malformed, OnFullDisk, QueryRow,
    Reads, Record, Sender, StateMachine, Summary, System, Timestamp, merge_by_key,
};
use agora_proto::common::{Code, Refusal};
use agora_proto::v1::product::response::Body;
use agora_proto::v1::product::{Command, Done, Items, Query, ReservationState, Response, query};
use agora_proto::{CallMessage, shop};
use bytes::Bytes;
use prost::Message;

use crate::bounds::FORGET_ALONG;
use crate::calls::{Dedup, command_row, query_row};
use crate::listing::{Found, needs_text_index};
use crate::request::{self, Identity, Parsed, Request};
use crate::rows::details::View;
use crate::rows::item::ItemKey;
use crate::rows::reservation::PurchaseId;
use crate::state::ProductDb;
use crate::sweep::ANSWER_KEPT_MS;
use crate::validate;

/// The checksum covers the wire form of the searchable items among this many latest registrations. That is
/// redundant, but the last release includes it, and replicas must agree during a rolling upgrade.
const CHECKSUMMED_NEWEST: u64 = 1 << 16;

impl StateMachine for ProductDb {
    const RULES: u32 = 3;

    fn system(&self) -> Option<Summary> {
        Some(Summary { indexer: self.search.text.indexer(), ..self.system.summary(&self.answers) })
    }

    fn shop(&self) -> Option<&Arc<shop::State>> {
        Some(self.system.shop())
    }

    fn check(command: &[u8]) -> Result<(), Malformed> {
        request::command(command).map(|_| ())
    }

    fn is_write(command: &[u8]) -> bool {
        let call = Command::peek(command);
        call.is_some_and(|call| call.body.is_none_or(|body| command_row(&body).effect == Effect::Write))
    }

    fn command_sender(command: &[u8]) -> Sender {
        Command::peek(command)
            .and_then(|it| it.body)
            .map_or(Sender::Frontend, |body| command_row(&body).sender)
    }

    fn query_sender(query: &[u8]) -> Sender {
        peek_row(query).map_or(Sender::Frontend, |row| row.sender)
    }

    fn apply(&mut self, now: Timestamp, command: &[u8]) -> Bytes {
        let highest_number = || self.categories.iter().map(|(_, last)| *last).max().unwrap_or(0);
        if self.system.apply(now, command, highest_number) {
            return self.system.response(command).unwrap_or_else(|| encode(Body::Done(Done {})));
        }
        let now = self.system.uptime(now);
        let Parsed { identity, row, request } = match request::command(command) {
            Ok(command) => command,
            Err(Malformed(why)) => return refused(Refusal::new(Code::MalformedRequest, why)),
        };
        // Before deduplication: the build that logged this may not have known the command, and recorded nothing.
        if let Err(refusal) = self.system.require(row.since) {
            return refused(refusal);
        }
        self.system.note(row.effect);
        let Some(Identity { key, fingerprint }) = identity else {
            return self.execute(now, row.on_full_disk, &request).unwrap_or_else(refused);
        };
        let (Dedup::Key(owner) | Dedup::Inherent(owner)) = row.dedup;
        let header = System::header(command, || owner);
        self.execute_once(now, &Call { key, fingerprint, header }, row.on_full_disk, &request)
    }

    fn query(&self, local_now: Timestamp, query: &[u8]) -> Result<Bytes, Malformed> {
        Ok(self.answer(local_now, request::query(query)?))
    }

    fn maintenance(&self, local_now: Timestamp) -> Option<Bytes> {
        self.sweep_if_due(self.system.uptime(local_now))
    }

    fn take_changes(&mut self) -> Changes {
        self.changes()
    }

    fn records(&self) -> Box<dyn Iterator<Item = Record> + '_> {
        let history =
            self.reservations.history_records().chain(self.answers.records()).chain(self.returns.records());
        let history = history.chain(self.reservations.details.records());
        Box::new(merge_by_key(self.live_records(), history, |record| &record.key))
    }

    fn live_records(&self) -> Box<dyn Iterator<Item = Record> + '_> {
        let items = self.books.records().chain(self.categories.records()).chain(self.items.records());
        let ratings = self.sellers.records().chain(self.votes.records());
        let details = self.details.rows().records().chain(self.category_names.records());
        Box::new(
            items
                .chain(ratings)
                .chain(self.reservations.held.records())
                .chain(details)
                .chain(self.currency.records().chain(self.suspended.records()))
                .chain(self.system.records()),
        )
    }

    fn indexes(&self) -> Box<dyn Iterator<Item = Record> + '_> {
        let (index, cutoff) = (&self.search.keywords, self.books().items.saturating_sub(CHECKSUMMED_NEWEST));
        let newest = index.searchable().skip_while(move |(created, _)| *created <= cutoff);
        Box::new(index.records().chain(newest.filter_map(|(created, key)| {
            let value = self.items.get(key)?.to_proto(*key).encode_to_vec().into();
            Some(Record { key: created.to_be_bytes().to_vec().into(), value })
        })))
    }

    fn load(records: impl Iterator<Item = Record>) -> Result<Self, CorruptRecord> {
        crate::load::load(records, &History::default())
    }

    fn load_with(records: impl Iterator<Item = Record>, history: &History) -> Result<Self, CorruptRecord> {
        crate::load::load(records, history)
    }

    fn history_rows(&mut self) -> Vec<&mut HistoryRows> {
        let rows = self.answers.history_rows().into_iter().chain(self.reservations.history_rows());
        rows.chain([self.returns.rows()]).collect()
    }

    fn command_reads_history(&self, command: &[u8]) -> bool {
        request::command(command).is_ok_and(|Parsed { identity, row, .. }| {
            row.reads == Reads::History
                || identity.is_some() && self.system.dedup_reads_history(&self.answers, command)
        })
    }

    fn is_long(&self, query: &[u8]) -> bool {
        peek_row(query).is_some_and(|row| row.reads != Reads::Memory)
    }

    fn is_premature(&self, query: &[u8]) -> bool {
        self.search.text.is_building() && request::query(query).is_ok_and(|query| needs_text_index(&query))
    }
}

impl ProductDb {
    /// Executes a new command, or replays the stored response of a retry. Refusals are stored too, so that a
    /// delayed duplicate cannot succeed after the client saw a failure. `rate_limited` is not, since it asks
    /// for a retry.
    fn execute_once(
        &mut self,
        now: Timestamp,
        call: &Call,
        on_full_disk: OnFullDisk,
        request: &Request,
    ) -> Bytes {
        match self.system.look_up(&mut self.answers, now, call) {
            Lookup::Answered(response) => response,
            Lookup::Reused => {
                let detail = "the idempotency key was used for another request";
                refused(Refusal::new(Code::IdempotencyKeyReused, detail))
            }
            Lookup::Expired => refused(System::expired()),
            Lookup::Full if self.system.has_client_sessions() => refused(System::over_budget()),
            Lookup::Full => refused(validate::full("answers")),
            Lookup::New => {
                let answer = self.execute(now, on_full_disk, request);
                let full = answer.as_ref().is_err_and(|refusal| refusal.code() == Code::RateLimited);
                let response = answer.unwrap_or_else(refused);
                if !full {
                    self.system.record(&mut self.answers, now, call, &response);
                    self.answers.forget_older(now, ANSWER_KEPT_MS, FORGET_ALONG);
                }
                response
            }
        }
    }

    fn execute(
        &mut self,
        now: Timestamp,
        on_full_disk: OnFullDisk,
        request: &Request,
    ) -> Result<Bytes, Refusal> {
        if on_full_disk == OnFullDisk::Refused {
            self.system.check_disk_space()?;
        }
        let answer = match request {
            Request::Register(item) => self.register_item(item, None),
            Request::RegisterWithDetails(item) => self.register_with_details(item),
            Request::EditWithDetails { item, edit, changes } => {
                let item = self.edit_with_details(*item, edit, changes)?;
                return Ok(Response { described_item: Some(item), ..Default::default() }
                    .encode_to_vec()
                    .into());
            }
            Request::ChangePrice { seller, item, price_cents } => {
                return self.change_price(*seller, *item, *price_cents).map(|body| self.edited(*item, body));
            }
            Request::UpdateUnits { seller, item, delta } => self.update_units(*seller, *item, *delta),
            Request::Remove { seller, item } => self.remove_item(*seller, *item),
            Request::Feedback { buyer, item, vote } => self.give_feedback(*buyer, *item, *vote),
            Request::Reserve { id, buyer, lines, terms } => {
                let held = self.reserve(now, *id, *buyer, lines, terms.as_deref());
                return held.map(|body| self.reserved(*id, body));
            }
            Request::Commit { id, authorization_id } => {
                return self.commit_reservation(now, *id, authorization_id).map(|it| self.reserved(*id, it));
            }
            Request::Release(id) => {
                return self.release_reservation(now, *id).map(|it| self.reserved(*id, it));
            }
            Request::ForgetSold(ids) => self.forget_sold(now, ids),
            Request::Return { line, returned } => self.return_line(*line, *returned),
            Request::Edit { item, edit } => {
                return self.edit_item(*item, edit).map(|body| self.edited(*item, body));
            }
            Request::Withdraw { seller } => self.withdraw_items(*seller),
            Request::Suspend(suspend) => Ok(self.suspend_seller(suspend)),
            Request::Retract { buyer, item } => {
                self.set_vote(*buyer, *item, None);
                Ok(Body::Done(Done {}))
            }
            Request::AdoptCurrency(code) => self.adopt_currency(code),
            Request::ClaimKey => Ok(Body::Done(Done {})),
            Request::Sweep => {
                self.sweep(now);
                Ok(Body::Done(Done {}))
            }
        };
        answer.map(encode)
    }

    /// The response to an edit without details. An item that has details or a category name also comes described.
    fn edited(&self, key: ItemKey, body: Body) -> Bytes {
        let is_plain = self.details.get(key).is_none() && self.category_names.name(key.category).is_empty();
        let described_item =
            self.offered(key).filter(|_| !is_plain).map(|item| self.with_details(key, item, View::Full));
        Response { body: Some(body), described_item, ..Default::default() }.encode_to_vec().into()
    }

    /// The response to a step of a purchase. Whoever learns of the commit completes the purchase, and needs the details.
    fn reserved(&self, id: PurchaseId, body: Body) -> Bytes {
        let is_sold = matches!(&body, Body::Reservation(it) if it.state() == ReservationState::Committed);
        let details = if is_sold { self.reservations.details.get(&id) } else { None };
        let reserved_details = details.iter().flatten().map(|it| it.to_proto(View::Summary)).collect();
        Response { body: Some(body), reserved_details, ..Default::default() }.encode_to_vec().into()
    }

    fn answer(&self, local_now: Timestamp, query: query::Body) -> Bytes {
        if let Err(too_new) = self.system.require(query_row(&query).since) {
            return refused(too_new);
        }
        let page = |found| Body::ItemPage(self.page(found));
        let described = |found, view| Body::DescribedItemPage(self.page_with_details(found, view));
        let answer = match query {
            query::Body::GetItems(get) => {
                Found::of_ids(&get.ids).map(|found| Body::Items(Items { items: self.page(found).items }))
            }
            query::Body::Search(search) => self.search_keywords(&search).map(page),
            query::Body::TextSearch(search) => self.search_text(search).map(page),
            query::Body::ListItemsOfSeller(list) => self.items_of_seller(&list).map(page),
            query::Body::GetSellerRating(get) => Ok(self.seller_rating(get.seller_id)),
            query::Body::GetCurrency(_) => Ok(self.shop_currency()),
            query::Body::GetTotals(_) => Ok(Body::Totals(self.books().to_proto())),
            query::Body::ListSold(list) => self.list_sold(self.system.uptime(local_now), list.limit),
            query::Body::GetDescribedItems(get) => {
                // The descriptions of a whole cart might not fit into a response.
                let view = if get.ids.len() == 1 { View::Full } else { View::Summary };
                Found::of_ids(&get.ids).map(|found| described(found, view))
            }
            query::Body::SortedSearch(search) => {
                self.search_sorted(search).map(|found| described(found, View::Summary))
            }
            query::Body::ListDescribedItems(list) => self
                .items_of_seller(&list)
                .map(|found| Body::DescribedItemPage(self.with_descriptions(found))),
            query::Body::SearchItemsOfSeller(search) => {
                self.search_of_seller(search).map(|it| Body::DescribedItemPage(self.with_descriptions(it)))
            }
            query::Body::ListCategories(list) => {
                self.category_names.page(list.limit, list.after).map(Body::CategoryPage)
            }
        };
        answer.map_or_else(refused, encode)
    }
}

fn encode(body: Body) -> Bytes {
    Response::from(body).encode_to_vec().into()
}

fn refused(refusal: Refusal) -> Bytes {
    encode(Body::Refusal(refusal))
}

fn peek_row(query: &[u8]) -> Option<QueryRow> {
    Query::peek(query)?.body.as_ref().map(query_row)
}
