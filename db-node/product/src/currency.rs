//! The currency of all the shop's amounts. It is final once an item was listed, since every order has an item.

use agora_proto::common::Refusal;
use agora_proto::v1::product::{ShopCurrency, response::Body};

use crate::state::ProductDb;

impl ProductDb {
    pub(crate) fn adopt_currency(&mut self, code: &str) -> Result<Body, Refusal> {
        // Not the list of codes, which may differ between builds.
        if code.len() != 3 || !code.bytes().all(|byte| byte.is_ascii_uppercase()) {
            return Err(Refusal::field("code", "must be three capital letters"));
        }
        if self.books().items == 0 || !self.currency.contains_key(&()) {
            self.currency.insert((), code.to_owned());
        }
        Ok(self.shop_currency())
    }

    pub(crate) fn shop_currency(&self) -> Body {
        let code = self.currency.get(&()).cloned().unwrap_or_default();
        Body::Currency(ShopCurrency { code, has_items: self.books().items > 0 })
    }
}
