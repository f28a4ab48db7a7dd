//! The cluster file's settings for the frontends' users: `[accounts]`, `[shop]`, CORS origins and the TCP API.

use std::collections::BTreeSet;

use agora_proto::Currency;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{ClusterConfig, Endpoint, Role, is_default};

const ORIGINS_MAX: usize = 256;

/// The password policy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Accounts {
    /// In characters, for new passwords only.
    pub min_password_length: usize,
}

impl Default for Accounts {
    fn default() -> Self {
        Accounts { min_password_length: 1 }
    }
}

/// The shop's currency, and what buyers may do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Shop {
    /// Items, categories and ratings can be read without a session.
    pub public_catalog: bool,
    /// A buyer can vote only on items that they bought.
    pub feedback_needs_purchase: bool,
    /// What all amounts are in. The default is not written, because older processes refuse the key.
    #[serde(deserialize_with = "read_currency", serialize_with = "write_currency")]
    #[serde(skip_serializing_if = "is_default")]
    pub currency: Currency,
}

fn read_currency<'de, D: Deserializer<'de>>(value: D) -> Result<Currency, D::Error> {
    let code = String::deserialize(value)?;
    let why = || format!("`shop.currency` must be an ISO 4217 code such as \"USD\" or \"EUR\", not {code:?}");
    Currency::from_code(&code).ok_or_else(|| D::Error::custom(why()))
}

fn write_currency<S: Serializer>(currency: &Currency, value: S) -> Result<S::Ok, S::Error> {
    value.serialize_str(currency.code())
}

impl ClusterConfig {
    pub(super) fn validate_frontends(&self) -> Result<(), String> {
        if !(1..=128).contains(&self.accounts.min_password_length) {
            return Err("`accounts.min_password_length` must be 1 to 128".into());
        }
        if self.http.cors_origins.len() > ORIGINS_MAX {
            return Err(format!("`http.cors_origins` may have {ORIGINS_MAX} entries at most"));
        }
        if let Some(wrong) = self.http.cors_origins.iter().find(|origin| *origin != "*" && !is_origin(origin))
        {
            return Err(format!("`http.cors_origins`: {wrong:?} is neither * nor like https://shop.example"));
        }
        if let Some(node) =
            Role::GROUPS.iter().flat_map(|role| self.endpoints(*role)).find(|it| it.tcp.is_some())
        {
            return Err(format!("\"{}\" has `tcp`, but only a frontend serves the TCP API", node.name));
        }
        let mut taken: BTreeSet<_> = self.processes().map(|(.., address)| address).collect();
        for Endpoint { name, tcp, .. } in self.buyer.iter().chain(&self.seller) {
            let Some(address) = tcp else { continue };
            // Frontends on different machines may all bind 0.0.0.0.
            if address.port() == 0 || !(address.is_unspecified() || taken.insert(address)) {
                return Err(format!("`tcp` of \"{name}\" needs a port of its own, not {address}"));
            }
        }
        Ok(())
    }
}

fn is_origin(text: &str) -> bool {
    let is_plain = |part: &str| {
        !part.is_empty() && part.chars().all(|c| c.is_ascii_alphanumeric() || ".-_:[]".contains(c))
    };
    text.trim_end_matches('/')
        .split_once("://")
        .is_some_and(|(scheme, host)| is_plain(scheme) && is_plain(host))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::tests::cluster;

    #[test]
    fn only_a_frontend_takes_a_tcp_address_and_only_a_free_one() {
        let file = cluster();
        let with = |name: &str, port: u16| {
            let text = file.to_toml().unwrap().replace(name, &format!("{name}\"\ntcp = \"127.0.0.1:{port}"));
            toml::from_str::<ClusterConfig>(&text).ok().filter(|file| file.validate().is_ok())
        };
        assert_eq!(with("buyer-2", 99).unwrap().buyer[1].tcp.as_ref().unwrap().port(), 99);
        assert_eq!((with("buyer-2", 7001), with("product-1", 99)), (None, None));
    }

    #[test]
    fn shop_settings_are_off_by_default_and_survive_a_rewrite() {
        let file = cluster();
        let text = file.to_toml().unwrap();
        assert!(file.shop == Shop::default() && !text.contains("[shop]"));
        let file: ClusterConfig = toml::from_str(&(text + "[shop]\npublic_catalog = true\n")).unwrap();
        file.validate().unwrap();
        let again: ClusterConfig = toml::from_str(&file.to_toml().unwrap()).unwrap();
        assert_eq!(
            again.shop,
            Shop { public_catalog: true, feedback_needs_purchase: false, ..Shop::default() }
        );
        assert!(again.shop.currency.code() == "USD" && !again.to_toml().unwrap().contains("currency"));
    }

    #[test]
    fn the_currency_is_an_iso_code_in_either_case_and_survives_a_rewrite() {
        let text = cluster().to_toml().unwrap();
        let with = |code| toml::from_str::<ClusterConfig>(&format!("{text}[shop]\ncurrency = \"{code}\"\n"));
        assert!(with("jpy").unwrap().to_toml().unwrap().contains("currency = \"JPY\""));
        for wrong in ["EUO", "euro", "€", ""] {
            let error = with(wrong).unwrap_err().to_string();
            assert!(error.contains("`shop.currency` must be an ISO 4217 code"), "{error}");
        }
    }

    #[test]
    fn an_origin_has_a_scheme_and_no_path() {
        let origins = ["https://a.example/", "http://[::1]:80", "a.example", "https://a.example/b"];
        assert_eq!(origins.map(is_origin), [true, true, false, false]);
    }
}
