//! JWT keys across rotations and restores, with two buyer frontends that keep running.

use agora_clients::BuyerClient;
use agora_runtime::{ClusterConfig, Endpoint, FreePorts};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::runtime::Runtime;

use crate::common::*;
use crate::market::{PASSWORD, sign_up};

struct Shop {
    stores: Vec<Background>,
    frontends: Vec<Background>,
    file: ClusterConfig,
    runtime: Runtime,
    home: TempDir,
    _ports: FreePorts,
}

impl Shop {
    fn start() -> Shop {
        let (home, mut ports) = (tempfile::tempdir().unwrap(), FreePorts::claim(1).unwrap());
        let mut file = small_cluster(&home.path().join("data"));
        file.buyer.push(Endpoint {
            tcp: None,
            name: "buyer-2".into(),
            address: ports.next().unwrap().into(),
        });
        write(&file, home.path());
        let runtime = Runtime::new().unwrap();
        let mut shop = Shop { stores: Vec::new(), frontends: Vec::new(), file, runtime, home, _ports: ports };
        shop.frontends = shop.serve(["buyer-1", "buyer-2", "seller-1"]);
        shop.start_stores();
        let _: BuyerClient = shop.runtime.block_on(sign_up(&shop.file.buyer, "ada"));
        shop
    }

    fn serve(&self, names: [&str; 3]) -> Vec<Background> {
        let serve = |name| command_in(self.home.path(), &format!("serve {name} --config small.toml")).spawn();
        names.map(|name| Background(serve(name).unwrap())).into()
    }

    fn start_stores(&mut self) {
        self.stores = self.serve(["customer-1", "product-1", "financial"]);
        until("healthy", || run_in(self.home.path(), "health --config small.toml").0 == 0);
        let version = format!("\"cluster_version\":{}", agora_machine::CLUSTER_VERSION);
        until(&version, || self.run("status --json").matches(&version).count() == 2);
    }

    fn run(&self, words: &str) -> String {
        let (code, output) = run_in(self.home.path(), &format!("{words} --config small.toml"));
        assert_eq!(code, 0, "{words}: {output}");
        output
    }

    fn call(
        &self,
        frontend: usize,
        request: impl Fn(reqwest::Client, String) -> reqwest::RequestBuilder,
    ) -> Value {
        let http = reqwest::Client::builder().no_proxy().build().unwrap();
        let request = request(http, self.file.url(&self.file.buyer[frontend].address));
        self.runtime.block_on(async { answered(request).await.json().await }).unwrap()
    }

    fn log_in(&self, frontend: usize, key: &str) -> String {
        let login = json!({"username": "ada", "password": PASSWORD, "token_format": "jwt"});
        let session = self.call(frontend, |http, url| {
            http.post(url + "/v1/sessions").header("idempotency-key", key).json(&login)
        });
        session["token"].as_str().unwrap_or_else(|| panic!("{session}")).into()
    }

    fn accepted_by(&self, token: &str) -> [bool; 2] {
        [0, 1].map(|frontend| {
            let cart = self.call(frontend, |http, url| http.get(url + "/v1/cart").bearer_auth(token));
            assert!(cart["lines"].is_array() || cart["code"] == "invalid_session", "{cart}");
            cart["lines"].is_array()
        })
    }

    fn published_keys(&self) -> usize {
        self.call(0, |http, url| http.get(url + "/.well-known/jwks.json"))["keys"].as_array().unwrap().len()
    }
}

#[test]
fn a_rotated_key_verifies_until_its_overlap_ends() {
    let mut shop = Shop::start();
    let old = shop.log_in(0, "old");
    assert_eq!(shop.accepted_by(&old), [true; 2]);
    let claims =
        base64::Engine::decode(&base64::prelude::BASE64_URL_SAFE_NO_PAD, old.split('.').nth(1).unwrap());
    let claims: serde_json::Map<String, Value> = serde_json::from_slice(&claims.unwrap()).unwrap();
    for claim in claims.values().filter_map(Value::as_str) {
        // Also with the version of an opaque token.
        let as_opaque: String =
            claim.char_indices().map(|(at, it)| if at == 14 { '8' } else { it }).collect();
        assert_eq!([claim, &as_opaque].map(|token| shop.accepted_by(token)), [[false; 2]; 2], "{claim}");
    }
    shop.run("rotate-jwt-key");
    let new = shop.log_in(0, "new");
    assert_ne!(old.split('.').next(), new.split('.').next(), "the header names the key");
    assert_eq!([&new, &old].map(|token| shop.accepted_by(token)), [[true; 2]; 2]);
    assert_eq!(shop.log_in(1, "old"), old, "a retry gets the first response");
    shop.stores.clear();
    shop.start_stores();
    until("both keys are published", || shop.published_keys() == 2);

    shop.run("rotate-jwt-key --overlap 0s");
    // A frontend publishes its cached keys if the database is late.
    until("only the newest key is published", || shop.published_keys() == 1);
    until("both are refused", || [&new, &old].map(|token| shop.accepted_by(token)) == [[false; 2]; 2]);
    assert_eq!(shop.accepted_by(&shop.log_in(1, "newest")), [true; 2]);
}

#[test]
fn frontends_that_outlive_a_restore_accept_each_others_tokens() {
    let mut shop = Shop::start();
    shop.run("backup without-key.bak");
    shop.log_in(0, "lost");
    shop.stores.clear();
    std::fs::remove_dir_all(&shop.file.data).unwrap();
    shop.run("restore without-key.bak --data data");
    shop.start_stores();
    for (frontend, key) in [(0, "first"), (1, "second")] {
        assert_eq!(shop.accepted_by(&shop.log_in(frontend, key)), [true; 2]);
    }
}
