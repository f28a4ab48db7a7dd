//! The feed of order events: long polls, and a stream without gaps or repeats.

use agora_clients::EventStream;
use agora_clients::model::EventStart;
use serde_json::json;

use super::*;
use crate::support::feed::{event, page, queries};

fn seller(servers: &[&Server], options: ClientOptions) -> SellerClient {
    SellerClient::new(servers.iter().map(|server| server.url()).collect(), options).unwrap()
}

async fn next_ids(stream: &mut EventStream, count: usize) -> Vec<String> {
    let mut ids = Vec::new();
    for _ in 0..count {
        ids.push(stream.next().await.unwrap().id);
    }
    ids
}

#[tokio::test]
async fn a_stream_continues_elsewhere_when_its_frontend_dies_or_freezes_in_a_wait() {
    use_virtual_time();
    for failure in [Step::CloseMidAnswer, Step::Freeze] {
        let first = Server::playing([page(&[event(1), event(2)], "c2"), failure]).await;
        let second = Server::playing([page(&[event(3)], "c3"), page(&[event(4)], "c4")]).await;
        let options = ClientOptions { check_every: Duration::from_millis(50), ..options() };
        let mut stream = seller(&[&first, &second], options).follow_events(EventStart::Oldest);
        let began = Instant::now();
        assert_eq!(next_ids(&mut stream, 4).await, ["c1", "c2", "c3", "c4"]);
        assert!(began.elapsed() < Duration::from_secs(25), "it did not sit out the wait");
        assert_eq!(queries(&first), ["limit=100&wait=25", "limit=100&cursor=c2&wait=25"]);
        assert_eq!(queries(&second), ["limit=100&cursor=c2", "limit=100&cursor=c3&wait=25"]);
    }
}

#[tokio::test]
async fn a_wait_outlasts_all_timeouts_without_a_hedge_and_with_few_probes() {
    use_virtual_time();
    let arrived = Arc::new(Notify::new());
    let waiting =
        Server::playing([Step::When(Arc::clone(&arrived), Box::new(page(&[event(1)], "c1")))]).await;
    let other = Server::playing([Step::Close]).await;
    let short = Duration::from_millis(100);
    let options = ClientOptions { deadline: short, attempt_timeout: short, check_every: short, ..options() };
    let seller = seller(&[&waiting, &other], options);
    let arrive = async {
        tokio::time::sleep(15 * short).await;
        arrived.notify_one();
    };
    let (found, ()) = tokio::join!(seller.events(&EventStart::Oldest, None, Duration::MAX), arrive);
    assert_eq!(found.unwrap().next_cursor, "c1");
    assert_eq!(queries(&waiting), ["wait=30"]);
    assert_eq!((waiting.probes(), other.seen().len()), (1, 0));
}

#[tokio::test]
async fn now_becomes_a_cursor_before_any_wait() {
    let server = Server::playing([page(&[], "c7"), Step::Close, page(&[event(8)], "c8")]).await;
    let wait = Duration::from_millis(1);
    let found = seller(&[&server], options()).events(&EventStart::Now, None, wait).await.unwrap();
    assert_eq!(found.events[0].id, "c8");
    assert_eq!(queries(&server), ["cursor=now", "cursor=c7&wait=1", "cursor=c7"]);
}

#[tokio::test]
async fn a_stream_keeps_its_place_when_it_is_cancelled_or_fails() {
    let expired = Step::problem(410, "cursor_expired", "too old");
    let server = Server::playing([page(&[], "c7"), Step::Hang, expired, page(&[event(8)], "c8")]).await;
    let mut stream = seller(&[&server], options()).follow_events(EventStart::Now);
    let is_waiting = async {
        while server.seen().len() < 2 {
            tokio::time::sleep(TICK).await;
        }
    };
    tokio::select! {
        event = stream.next() => panic!("{event:?}"),
        () = is_waiting => {}
    }
    assert_eq!(stream.next().await.unwrap_err().code(), Some("cursor_expired"));
    assert_eq!(next_ids(&mut stream, 1).await, ["c8"]);
    assert_eq!(queries(&server)[1..], ["limit=100&cursor=c7&wait=25"; 3]);
}

#[tokio::test]
async fn waits_that_end_at_once_are_paced() {
    use_virtual_time();
    let server = Server::playing([page(&[], "c0"), page(&[event(1)], "c1")]).await;
    let began = Instant::now();
    seller(&[&server], options()).follow_events(EventStart::Oldest).next().await.unwrap();
    assert!(began.elapsed() >= Duration::from_millis(500));
}

#[tokio::test]
async fn unknown_event_types_are_skipped_but_malformed_events_are_not() {
    let unknown = || json!({ "id": "c1", "type": "sale.returned" });
    let malformed = json!({ "id": "c4", "type": "sale.paid" });
    let pages = [page(&[unknown()], "c1"), page(&[event(2), unknown()], "c3"), page(&[malformed], "c4")];
    let server = Server::playing(pages).await;
    let seller = seller(&[&server], options());
    let found = seller.events(&EventStart::Oldest, None, Duration::ZERO).await.unwrap();
    assert_eq!((json!(found.events), &*found.next_cursor), (json!([event(2)]), "c3"));
    let next = seller.events(&EventStart::After(found.next_cursor), None, Duration::ZERO).await;
    assert!(matches!(next, Err(Error::BadAnswer(_))), "{next:?}");
}
