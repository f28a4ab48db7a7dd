//! The client library against scripted frontends that refuse connections, hang, disconnect, fail or throttle.

mod events;

use std::sync::Arc;
use std::time::Duration;

use crate::support::{Refusing, Seen, Server, Step};
use agora_clients::model::{Card, Condition, NewItem, Page, Search, Vote};
use agora_clients::{BuyerClient, Cents, ClientOptions, Error, SellerClient, Start};
use agora_proto::Purpose;
use tokio::sync::Notify;
use tokio::time::Instant;

const CART: &str = r#"{"lines":[],"total":"0.00","saved_version":0}"#;
const EMPTY_PAGE: &str = r#"{"items":[],"next_cursor":null}"#;

/// Never reached, even if the machine stalls for seconds.
const LONG: Duration = Duration::from_secs(60);
/// A `Retry-After` beyond every deadline, which makes the client give up at once.
const TOO_LONG_S: u32 = 3_600;
const TICK: Duration = Duration::from_millis(5);

/// Long timeouts, so that a busy machine causes no retries. Tests shorten them as needed.
fn options() -> ClientOptions {
    ClientOptions {
        deadline: LONG,
        attempt_timeout: LONG,
        purchase_timeout: LONG,
        check_every: LONG,
        connect_timeout: LONG,
        retry_after_max: Duration::from_secs(TOO_LONG_S.into()),
        start: Start::At(0),
        ..ClientOptions::default()
    }
}

/// Advances virtual time by a tick once the client and the servers, which run on this thread, have had many turns.
/// So an exchange takes the same virtual time on any host.
///
/// Tokio's auto-advance would skip to the next timeout while bytes are in a socket. It is off while a task is runnable.
fn use_virtual_time() {
    const TURNS: usize = 20;
    tokio::time::pause();
    tokio::spawn(async {
        loop {
            for _ in 0..TURNS {
                tokio::task::yield_now().await;
            }
            // Lets the kernel deliver packets that it has deferred.
            std::thread::sleep(TICK / 10);
            tokio::time::advance(TICK).await;
        }
    });
}

fn buyer(servers: Vec<String>, options: ClientOptions) -> BuyerClient {
    let buyer = BuyerClient::new(servers, options).unwrap();
    buyer.set_token(Some("token-1".into()));
    buyer
}

/// Keys, tokens and bodies of all attempts, over several servers.
fn attempts(servers: &[&Server]) -> Vec<Seen> {
    servers.iter().flat_map(|server| server.seen()).collect()
}

fn assert_one_call(attempts: &[Seen], count: usize) {
    assert_eq!(attempts.len(), count, "{attempts:#?}");
    assert!(attempts[0].key.as_ref().is_some_and(|key| key.len() >= 16), "{attempts:#?}");
    assert_eq!(attempts[0].authorization.as_deref(), Some("Bearer token-1"));
    assert!(attempts.iter().all(|attempt| attempt == &attempts[0]), "attempts differ: {attempts:#?}");
}

#[tokio::test]
async fn a_refused_connection_moves_the_call_to_the_next_frontend() {
    let (refusing, healthy) = (Refusing::somewhere(), Server::playing([Step::ok(CART)]).await);
    let buyer = buyer(vec![refusing.url(), healthy.url()], options());
    buyer.add_to_cart("3-1".parse().unwrap(), 2).await.unwrap();
    assert_one_call(&healthy.seen(), 1);
    assert_eq!(buyer.server(), healthy.url(), "the client stays where it was served");
}

#[tokio::test]
async fn retries_keep_key_token_and_body() {
    use_virtual_time();
    let impatient = ClientOptions { attempt_timeout: Duration::from_millis(300), ..options() };
    let failures = [
        Step::Hang,
        Step::Close,
        Step::CloseMidAnswer,
        Step::problem(503, "unavailable", "starting"),
        Step::problem(504, "outcome_unknown", "no answer from the database"),
        Step::problem(502, "bad_gateway", "?"),
        Step::status(500, "a page that is no problem document"),
        Step::problem(429, "rate_limited", "slower").retry_after(0),
    ];
    for failure in failures {
        let name = format!("{failure:?}");
        let (failing, healthy) =
            (Server::playing([failure, Step::ok(CART)]).await, Server::playing([Step::ok(CART)]).await);
        let buyer = buyer(vec![failing.url(), healthy.url()], impatient.clone());
        buyer.add_to_cart("3-1".parse().unwrap(), 2).await.unwrap_or_else(|error| panic!("{name}: {error}"));
        assert_one_call(&attempts(&[&failing, &healthy]), 2);
    }
}

#[tokio::test]
async fn two_calls_have_two_keys_and_reads_have_none() {
    let server = Server::playing([Step::ok(CART)]).await;
    let buyer = buyer(vec![server.url()], options());
    buyer.add_to_cart("3-1".parse().unwrap(), 1).await.unwrap();
    buyer.add_to_cart("3-1".parse().unwrap(), 1).await.unwrap();
    buyer.with_key("mine").add_to_cart("3-1".parse().unwrap(), 1).await.unwrap();
    buyer.cart().await.unwrap();
    let keys: Vec<_> = server.seen().into_iter().map(|seen| seen.key).collect();
    assert!(keys[0].is_some() && keys[0] != keys[1]);
    assert_eq!(keys[2..], [Some("mine".to_owned()), None]);
}

#[tokio::test]
async fn refusal_is_not_retried() {
    let server = Server::playing([Step::problem(409, "insufficient_stock", "only 1 left")]).await;
    let other = Server::playing([Step::ok(CART)]).await;
    let buyer = buyer(vec![server.url(), other.url()], options());
    let error = buyer.add_to_cart("3-1".parse().unwrap(), 2).await.unwrap_err();
    let expected = Error::Refused {
        status: 409,
        code: "insufficient_stock".into(),
        detail: "only 1 left".into(),
        field: None,
        repeated: None,
    };
    assert_eq!(error, expected);
    assert_eq!((server.seen().len(), other.seen().len()), (1, 0));
}

#[tokio::test]
async fn only_a_definitive_refusal_resolves_a_lost_response() {
    for (status, code, in_doubt) in [
        (402, "payment_declined", false),
        (403, "not_owner", false),
        (404, "item_not_found", false),
        (409, "insufficient_stock", false),
        (401, "bad_credentials", false),
        (422, "idempotency_key_reused", false),
        (401, "invalid_session", true),
        (403, "wrong_role", true),
        (404, "not_found", true),
        (422, "invalid_field", true),
    ] {
        let server = Server::playing([Step::Close, Step::problem(status, code, "no")]).await;
        let client = buyer(vec![server.url()], options());
        let error = client.add_to_cart("3-1".parse().unwrap(), 2).await.unwrap_err();
        assert!(matches!(error, Error::Refused { repeated: Some(_), .. }), "{error:?}");
        assert_eq!(error.may_have_happened(), in_doubt, "{error:?}");
    }
}

#[tokio::test]
async fn retried_logout_succeeds_if_the_session_is_gone() {
    let server =
        Server::playing([Step::Close, Step::problem(401, "invalid_session", "no such session")]).await;
    let buyer = buyer(vec![server.url()], options());
    buyer.logout().await.unwrap();
    assert_eq!((server.seen().len(), buyer.token()), (2, None));
}

#[tokio::test]
async fn only_generated_keys_get_a_purpose_prefix() {
    let server =
        Server::playing((0..5).map(|_| Step::problem(401, "invalid_session", "no such session"))).await;
    let buyer = buyer(vec![server.url()], options());
    buyer.login("ada", "secret").await.unwrap_err();
    buyer.give_feedback("3-17".parse().unwrap(), Vote::Up).await.unwrap_err();
    buyer.logout().await.unwrap_err();
    buyer.logout_everywhere().await.unwrap_err();
    buyer.with_key("mine").logout().await.unwrap_err();
    let keys: Vec<String> = server.seen().into_iter().filter_map(|seen| seen.key).collect();
    let purposes: Vec<_> = keys.iter().map(|key| Purpose::of_key(key.as_bytes())).collect();
    assert_eq!(purposes, [Some(Purpose::Login), Some(Purpose::Feedback), Some(Purpose::Logout), None, None]);
    assert_eq!(keys[4], "mine");
}

#[tokio::test]
async fn retried_logout_everywhere_fails_if_the_session_is_gone() {
    let server =
        Server::playing([Step::Close, Step::problem(401, "invalid_session", "no such session")]).await;
    let error = buyer(vec![server.url()], options()).logout_everywhere().await.unwrap_err();
    assert!(matches!(error, Error::Refused { repeated: Some(_), .. }), "{error:?}");
}

#[tokio::test]
async fn when_the_deadline_passes_the_outcome_is_unknown_if_any_attempt_may_have_arrived() {
    let server = Server::playing([
        Step::problem(504, "outcome_unknown", "?"),
        Step::problem(503, "unavailable", "?"),
        Step::problem(503, "unavailable", "?").retry_after(TOO_LONG_S),
    ])
    .await;
    let error = buyer(vec![server.url()], options()).clear_cart().await.unwrap_err();
    let Error::OutcomeUnknown(failure) = error else { panic!("{error:?}") };
    assert_eq!(failure.key, server.seen()[0].key, "the caller can repeat it");
    assert_eq!((failure.attempts, server.seen().len()), (3, 3));
}

#[tokio::test]
async fn call_without_possible_effect_is_unavailable() {
    use_virtual_time();
    let busy = Server::playing([
        Step::problem(503, "unavailable", "starting"),
        Step::problem(429, "rate_limited", "slower").retry_after(TOO_LONG_S),
    ])
    .await;
    let refusing = Refusing::somewhere();
    let error = buyer(vec![refusing.url(), busy.url()], options()).clear_cart().await.unwrap_err();
    assert!(matches!(&error, Error::Unavailable(failure) if failure.attempts >= 3), "{error:?}");
    assert!(!error.may_have_happened());
    // A read that hangs has no effect either.
    let hung = Server::playing([Step::Hang]).await;
    let short = ClientOptions { deadline: Duration::from_millis(400), ..options() };
    let started = Instant::now();
    let error = buyer(vec![hung.url()], short).cart().await.unwrap_err();
    assert!(matches!(error, Error::Unavailable(_)), "{error:?}");
    assert!(started.elapsed() < Duration::from_millis(450), "the deadline is hard");
}

#[tokio::test]
async fn purchase_uses_the_longer_timeout() {
    const MADE: &str = r#"{"purchase_id":"8f6b0d63-6d3c-4d55-a1a1-6a2a4a0d4c11","lines":[],"total":"0.00"}"#;
    let default = ClientOptions::default();
    let at_the_frontend = Duration::from_millis(10_500);
    assert!(default.purchase_timeout > at_the_frontend && default.deadline > 2 * default.purchase_timeout);

    use_virtual_time();
    let paid = Arc::new(Notify::new());
    let slow = Server::playing([Step::When(Arc::clone(&paid), Box::new(Step::status(201, MADE)))]).await;
    let other = Server::playing([Step::status(201, MADE)]).await;
    let impatient = ClientOptions { attempt_timeout: Duration::from_millis(50), ..options() };
    let buyer = buyer(vec![slow.url(), other.url()], impatient.clone());
    let bought = tokio::spawn({
        let buyer = buyer.clone();
        let card = Card {
            name: "Ada".into(),
            number: "4111111111111111".into(),
            expiry: "12/2099".into(),
            security_code: "737".into(),
        };
        async move { buyer.purchase(&card).await }
    });
    slow.wait_for_request().await;
    // Meanwhile, attempts of other calls time out repeatedly.
    let hung = Server::playing([Step::Hang]).await;
    let reader = BuyerClient::new(vec![hung.url()], impatient).unwrap();
    let given_up = reader.with_deadline(Duration::from_millis(400)).cart().await.unwrap_err();
    assert!(matches!(&given_up, Error::Unavailable(failure) if failure.attempts >= 2), "{given_up:?}");
    paid.notify_one();
    bought.await.unwrap().unwrap();
    assert_eq!((slow.seen().len(), other.seen().len()), (1, 0), "one attempt, and the frontend is healthy");
    assert_eq!(buyer.server(), slow.url());
}

#[tokio::test]
async fn frozen_frontend_is_abandoned_before_the_attempt_timeout() {
    use_virtual_time();
    let watchful = ClientOptions { check_every: Duration::from_millis(200), ..options() };
    let (frozen, healthy) = (Server::playing([Step::Freeze]).await, Server::playing([Step::ok(CART)]).await);
    let started = Instant::now();
    let client = buyer(vec![frozen.url(), healthy.url()], watchful.clone());
    client.add_to_cart("3-1".parse().unwrap(), 2).await.unwrap();
    assert!(started.elapsed() < Duration::from_secs(1), "{:?} of virtual time", started.elapsed());
    assert_one_call(&attempts(&[&frozen, &healthy]), 2);

    let client = buyer(vec![frozen.url()], ClientOptions { deadline: Duration::from_secs(1), ..watchful });
    let error = client.clear_cart().await.unwrap_err();
    assert!(matches!(error, Error::OutcomeUnknown(_)), "{error:?}");
}

#[tokio::test]
async fn slow_or_draining_frontend_is_not_abandoned() {
    use_virtual_time();
    let watchful = ClientOptions { check_every: Duration::from_millis(200), ..options() };
    for ends in [false, true] {
        let done = Arc::new(Notify::new());
        let slow = Server::playing([Step::When(Arc::clone(&done), Box::new(Step::ok(CART)))]).await;
        let client = buyer(vec![slow.url()], watchful.clone());
        let call = tokio::spawn(async move { client.clear_cart().await });
        slow.wait_for_request().await;
        if ends {
            slow.drain();
        }
        while slow.probes() < 2 {
            assert!(!call.is_finished(), "{:?}", call.await);
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        done.notify_one();
        call.await.unwrap().unwrap();
        assert_eq!(slow.seen().len(), 1, "one attempt");
    }
}

#[tokio::test]
async fn retry_after_is_honoured_and_bounded() {
    use_virtual_time();
    let bounded = ClientOptions { retry_after_max: Duration::from_millis(400), ..options() };
    let steps = [Step::problem(503, "unavailable", "starting").retry_after(TOO_LONG_S), Step::ok(CART)];
    let server = Server::playing(steps).await;
    let started = Instant::now();
    buyer(vec![server.url()], bounded).cart().await.unwrap();
    let waited = started.elapsed();
    assert!((400..500).contains(&waited.as_millis()), "{waited:?}");
}

#[tokio::test]
async fn retry_after_applies_to_later_calls() {
    let busy = Server::playing([Step::problem(503, "unavailable", "starting").retry_after(TOO_LONG_S)]).await;
    let healthy = Server::playing([Step::ok(CART)]).await;
    let first = buyer(vec![busy.url(), healthy.url()], options());
    for _ in 0..3 {
        first.cart().await.unwrap();
    }
    // A sibling prefers the busy frontend, but shares its health state.
    let second = first.sibling();
    second.cart().await.unwrap();
    assert_eq!((busy.seen().len(), healthy.seen().len()), (1, 4));
}

#[tokio::test]
async fn every_call_gets_one_attempt() {
    let steps = [Step::problem(503, "unavailable", "starting").retry_after(TOO_LONG_S), Step::ok(CART)];
    let server = Server::playing(steps).await;
    let client = buyer(vec![server.url()], options());
    let first = client.cart().await.unwrap_err();
    assert!(matches!(&first, Error::Unavailable(failure) if failure.attempts == 1), "{first:?}");
    client.cart().await.unwrap();
}

#[tokio::test]
async fn budget_limits_retries() {
    use_virtual_time();
    let tight = ClientOptions {
        deadline: Duration::from_millis(1_000),
        retry_burst: 2,
        retry_rate: 4.0,
        backoff_first: Duration::from_millis(1),
        backoff_max: Duration::from_millis(1),
        ..options()
    };
    let server = Server::playing([Step::problem(429, "rate_limited", "slower").retry_after(0)]).await;
    let client = buyer(vec![server.url()], tight);
    let calls = (0..10).map(|_| {
        let client = client.clone();
        tokio::spawn(async move { client.cart().await })
    });
    for call in calls.collect::<Vec<_>>() {
        assert!(matches!(call.await.unwrap(), Err(Error::Unavailable(_))));
    }
    let retries = server.seen().len() - 10;
    assert!((1..=7).contains(&retries), "2 at once and 4 a second, not ten times as many: {retries}");
}

#[tokio::test]
async fn first_failover_needs_no_retry_budget() {
    use_virtual_time();
    let tight = ClientOptions { retry_burst: 1, retry_rate: 0.1, ..options() };
    let dead = Server::playing([Step::Close]).await;
    let healthy = Server::playing([Step::ok(CART)]).await;
    let client = buyer(vec![dead.url(), healthy.url()], tight);
    let calls = (0..50).map(|_| {
        let client = client.clone();
        tokio::spawn(async move { client.cart().await })
    });
    for call in calls.collect::<Vec<_>>() {
        call.await.unwrap().unwrap();
    }
    assert_eq!(healthy.seen().len(), 50);
}

#[tokio::test]
async fn malformed_response_is_an_error() {
    for answer in ["", "{}", "[1]", "{\"lines\":[],\"total\":-1,\"saved_version\":0}", "\u{0}\u{1}"] {
        let server = Server::playing([Step::ok(answer)]).await;
        let error = buyer(vec![server.url()], options()).cart().await.unwrap_err();
        assert!(matches!(error, Error::BadAnswer(_)), "{answer:?}: {error:?}");
    }
}

#[tokio::test]
async fn response_from_a_foreign_server_is_not_a_refusal() {
    use_virtual_time();
    let foreign = || Server::playing([Step::status(404, "<html>not here</html>")]);
    let (there, healthy) = (foreign().await, Server::playing([Step::ok(CART)]).await);
    let client = buyer(vec![there.url(), healthy.url()], options());
    client.add_to_cart("3-1".parse().unwrap(), 2).await.unwrap();
    assert_one_call(&attempts(&[&there, &healthy]), 2);
    assert_eq!(client.server(), healthy.url());
    // With no other frontend, the caller gets the key to retry with.
    let only = foreign().await;
    let error = buyer(vec![only.url()], options()).clear_cart().await.unwrap_err();
    assert!(matches!(&error, Error::OutcomeUnknown(failure) if failure.key.is_some()), "{error:?}");
}

#[tokio::test]
async fn login_opens_a_session_that_later_calls_carry_to_any_frontend() {
    let first = Server::playing([
        Step::status(201, r#"{"token":"t-9","seller_id":7,"idle_timeout_s":300}"#),
        Step::Close,
    ])
    .await;
    let second = Server::playing([Step::ok(EMPTY_PAGE)]).await;
    let seller = SellerClient::new(vec![first.url(), second.url()], options()).unwrap();
    assert_eq!(seller.login("ada", "secret").await.unwrap().user_id, 7);
    seller.items(&Page::default()).await.unwrap();
    assert_eq!(first.seen()[0].authorization, None);
    assert_eq!(second.seen()[0].authorization.as_deref(), Some("Bearer t-9"));
}

#[tokio::test]
async fn requests_match_the_rest_api() {
    let server =
        Server::playing([Step::ok(EMPTY_PAGE), Step::status(201, r#"{"item_id":"3-1","quantity":5}"#)]).await;
    let search = Search {
        category: Some(3),
        keywords: vec!["a b".into(), "é&".into()],
        page: Page { limit: Some(2), cursor: None },
    };
    buyer(vec![server.url()], options()).search(&search).await.unwrap();
    let seller = SellerClient::new(vec![server.url()], options()).unwrap();
    let item = NewItem {
        name: "Lamp".into(),
        category: 3,
        keywords: vec!["desk".into()],
        condition: Condition::New,
        price: Cents(1999),
        quantity: 5,
    };
    let registered = seller.register_item(&item).await.unwrap();
    assert_eq!((registered.item_id.to_string().as_str(), registered.merged), ("3-1", false));
    let seen = server.seen();
    assert_eq!(
        (seen[0].method.as_str(), seen[0].path.as_str()),
        ("GET", "/v1/items?category=3&keyword=a+b&keyword=%C3%A9%26&limit=2")
    );
    assert_eq!((seen[1].method.as_str(), seen[1].path.as_str()), ("POST", "/v1/items"));
    let body =
        r#"{"name":"Lamp","category":3,"keywords":["desk"],"condition":"new","price":"19.99","quantity":5}"#;
    assert_eq!(seen[1].body, body);
}

fn probing() -> ClientOptions {
    ClientOptions { check_every: ClientOptions::default().check_every, ..options() }
}

/// A frontend that stalls at its first request.
async fn pausing(seconds: u64) -> Server {
    Server::playing([Step::Pause(Duration::from_secs(seconds), Box::new(Step::ok(CART))), Step::ok(CART)])
        .await
}

#[tokio::test]
async fn a_silent_frontend_is_left_early_and_avoided_until_it_answers_a_probe() {
    use_virtual_time();
    let (silent, healthy) = (pausing(4).await, Server::playing([Step::ok(CART)]).await);
    let (client, started) = (buyer(vec![silent.url(), healthy.url()], probing()), Instant::now());
    client.clear_cart().await.unwrap();
    assert!(started.elapsed() < Duration::from_secs(1), "{:?} of virtual time", started.elapsed());
    // Each sibling prefers the silent one.
    while silent.seen().len() == 1 {
        assert!(started.elapsed() < LONG, "it is never called again");
        client.sibling().cart().await.unwrap();
        tokio::time::sleep(10 * TICK).await;
    }
    assert!(started.elapsed() >= Duration::from_secs(4));
    assert_eq!(silent.probes(), 1);
}

#[tokio::test]
async fn a_failed_hedge_does_not_fail_a_call_that_the_first_frontend_still_answers() {
    use_virtual_time();
    for hedge in [
        Step::Hang,
        Step::problem(429, "rate_limited", "slower").retry_after(TOO_LONG_S),
        Step::problem(401, "invalid_session", "the first attempt ended it"),
    ] {
        let (slow, other) = (pausing(1).await, Server::playing([hedge]).await);
        buyer(vec![slow.url(), other.url()], probing()).clear_cart().await.unwrap();
        assert_one_call(&attempts(&[&slow, &other]), 2);
    }
}

#[tokio::test]
async fn when_all_frontends_stall_calls_share_a_probe_and_reach_each_only_once() {
    use_virtual_time();
    let servers = [pausing(2).await, pausing(2).await];
    let client = buyer(servers.iter().map(Server::url).collect(), probing());
    let call = |client: BuyerClient| async move { client.clear_cart().await.unwrap() };
    (0..20).map(|_| call(client.clone())).collect::<tokio::task::JoinSet<_>>().join_all().await;
    assert_eq!(servers.each_ref().map(Server::probes), [1, 1]);
    assert_eq!(servers.each_ref().map(|server| server.seen().len()), [20, 20]);
}

fn defaults() -> ClientOptions {
    ClientOptions { start: Start::At(0), ..ClientOptions::default() }
}

#[tokio::test]
async fn a_stalled_request_is_hedged_although_its_frontend_answers_probes() {
    use_virtual_time();
    for frontends in [1, 2] {
        let stalled = Server::playing([Step::Hang, Step::ok(CART)]).await;
        let (other, started) = (Server::playing([Step::ok(CART)]).await, Instant::now());
        buyer([stalled.url(), other.url()][..frontends].to_vec(), defaults()).clear_cart().await.unwrap();
        assert!(started.elapsed() < Duration::from_secs(2), "{:?} of virtual time", started.elapsed());
        assert_one_call(&attempts(&[&stalled, &other]), 2);
        assert_eq!(other.seen().len(), frontends - 1);
    }
}

#[tokio::test]
async fn a_login_is_hedged_only_after_the_longest_wait_for_a_hash() {
    use_virtual_time();
    let session = r#"{"token":"t","buyer_id":7,"idle_timeout_s":300}"#;
    let (stalled, other) = (Server::playing([Step::Hang]).await, Server::playing([Step::ok(session)]).await);
    let started = Instant::now();
    buyer(vec![stalled.url(), other.url()], defaults()).login("ada", "secret").await.unwrap();
    assert!(started.elapsed() >= Duration::from_secs(4), "{:?} of virtual time", started.elapsed());
    assert_one_call(&attempts(&[&stalled, &other]), 2);
}

#[tokio::test]
async fn when_all_frontends_are_slow_only_a_few_calls_are_hedged() {
    use_virtual_time();
    let servers = [Server::playing([Step::Hang]).await, Server::playing([Step::Hang]).await];
    let client = buyer(servers.iter().map(Server::url).collect(), defaults());
    let call = |client: BuyerClient| async move { client.clear_cart().await };
    let _calls: tokio::task::JoinSet<_> = (0..40).map(|_| call(client.sibling())).collect();
    tokio::time::sleep(Duration::from_millis(1400)).await;
    assert_eq!(attempts(&servers.each_ref()).len(), 48);
    let _ = client.sibling().with_deadline(Duration::from_millis(300)).cart().await;
    assert_eq!(servers[0].seen().len(), 41, "a slow frontend is not avoided");
}

#[tokio::test]
async fn hedged_call_is_unavailable_once_every_attempt_was_refused() {
    use_virtual_time();
    let refusal = Step::problem(429, "rate_limited", "slower").retry_after(TOO_LONG_S);
    let slow = Server::playing([Step::Pause(Duration::from_secs(1), Box::new(refusal.clone()))]).await;
    let other = Server::playing([refusal]).await;
    let error = buyer(vec![slow.url(), other.url()], probing()).clear_cart().await.unwrap_err();
    assert!(matches!(error, Error::Unavailable(_)), "{error:?}");
    assert_one_call(&attempts(&[&slow, &other]), 2);
}
