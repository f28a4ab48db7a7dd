use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::*;

/// The orders are the whole process's.
static TURN: Mutex<()> = Mutex::const_new(());
const LONG: Duration = Duration::from_secs(3600);

fn order(change: impl FnOnce(&mut Faults)) {
    let names = [("b:1", "b"), ("c:1", "c")].map(|(address, name)| (address.into(), name.into())).into();
    let mut orders = Orders { me: "a".into(), names, faults: Faults::default() };
    change(&mut orders.faults);
    obey(orders);
}

fn set(names: &str) -> BTreeSet<String> {
    names.split(' ').map(Into::into).collect()
}

/// A connection to a server that echoes.
fn dial(address: &str) -> Wire<DuplexStream> {
    let (near, far) = duplex(4096);
    let (mut from, mut to) = tokio::io::split(far);
    tokio::spawn(async move { tokio::io::copy(&mut from, &mut to).await.map(drop).and(to.shutdown().await) });
    Wire::new(near, address.into())
}

/// In milliseconds; `None` if no echo comes.
async fn round_trip(wire: &mut Wire<DuplexStream>) -> Option<u128> {
    let began = Instant::now();
    wire.write_u8(7).await.unwrap();
    assert_eq!(timeout(LONG, wire.read_u8()).await.ok()?.unwrap(), 7);
    Some(began.elapsed().as_millis())
}

#[test]
fn sides_are_disjoint_and_each_can_be_undone() {
    let mut faults = Faults::default();
    faults.partition(set("a b c"));
    faults.partition(set("c d"));
    let reached = |faults: &Faults, from| {
        String::from_iter(["a", "b", "c", "d", "e", "f"].into_iter().filter(|to| faults.connects(from, to)))
    };
    assert_eq!(["a", "c", "e"].map(|from| reached(&faults, from)), ["ab", "cd", "ef"]);
    faults.delay("f".into(), 30);
    let words = Vec::from_iter(faults.describe().into_iter().map(|(_, words)| words));
    let cut = "cut off from the other processes";
    assert_eq!(words, [format!("a, b: {cut}"), format!("c, d: {cut}"), "f: sending 30 ms late".into()]);
    assert_eq!(reached(&Faults { bystanders: set("f"), ..faults.clone() }, "a"), "abf");
    faults.reconnect("d");
    assert_eq!(reached(&faults, "c"), "cdef");
    faults.reconnect("e");
    faults.delay("f".into(), 0);
    faults.partition(set("g"));
    faults.delay("g".into(), 5);
    faults.forget("g");
    assert_eq!(faults, Faults::default());
}

#[tokio::test(start_paused = true)]
async fn a_cut_holds_the_bytes_of_its_links_until_it_heals() {
    let _turn = TURN.lock().await;
    let (mut to_b, mut to_c) = (dial("b:1"), dial("c:1"));
    for side in ["b", "a c"] {
        order(|faults| faults.partition(set(side)));
        assert_eq!((round_trip(&mut to_b).await, round_trip(&mut to_c).await), (None, Some(0)));
        assert!(timeout(LONG, cross("b:1", Direction::Out)).await.is_err());
        order(|_| ());
        assert_eq!(to_b.read_u8().await.unwrap(), 7);
        assert_eq!(round_trip(&mut to_b).await, Some(0));
    }
}

#[tokio::test(start_paused = true)]
async fn a_delay_is_its_senders_and_keeps_order_and_bandwidth() {
    let _turn = TURN.lock().await;
    order(|faults| [("a", 100), ("b", 30)].into_iter().for_each(|(name, ms)| faults.delay(name.into(), ms)));
    assert_eq!(
        [round_trip(&mut dial("b:1")).await, round_trip(&mut dial("c:1")).await],
        [Some(130), Some(100)]
    );

    // More than a line holds.
    let (sent, began) = ((0..=250).collect::<Vec<u8>>().repeat(80_000), Instant::now());
    let ((mut from, mut to), mut echoed) = (tokio::io::split(dial("b:1")), Vec::new());
    let send = async { to.write_all(&sent).await.and(to.shutdown().await) };
    tokio::try_join!(send, from.read_to_end(&mut echoed)).unwrap();
    assert!(echoed == sent && began.elapsed() < Duration::from_secs(1), "{:?}", began.elapsed());
    order(|_| ());
}

#[tokio::test]
async fn messages_meet_the_files_faults_and_the_launchers() {
    let _turn = TURN.lock().await;
    let draw = |faults, has_data| {
        let mut injector = Injector::new(faults, 0, 1);
        Vec::from_iter((0..10_000).map(|_| Vec::from_iter(injector.copies(has_data))))
    };
    let count = |draws: &[Vec<Duration>], copies| draws.iter().filter(|it| it.len() == copies).count();
    let (none, some) =
        (LinkFaults::default(), LinkFaults { loss: 0.2, duplication: 0.1, delay_ms_max: 20, seed: 7 });
    let draws = draw(some, false);
    assert!((1_800..2_200).contains(&count(&draws, 0)) && (600..1_000).contains(&count(&draws, 2)));
    assert!(draws.iter().flatten().all(|delay| delay.as_millis() <= 20));
    assert!(draws == draw(some, false), "the same seed, the same faults");

    order(|faults| faults.messages = [("a".into(), some)].into());
    assert!((3_800..4_200).contains(&count(&draw(some, false), 0)));
    order(|faults| faults.lose_once = set("a"));
    assert_eq!([false, true, true].map(|has_data| count(&draw(none, has_data), 0)), [0, 1, 0]);
    order(|faults| (faults.messages, faults.lose_once) = ([("b".into(), some)].into(), set("b")));
    assert_eq!(count(&draw(none, true), 1), 10_000);
    order(|_| ());
    assert!(!Injector::new(none, 0, 1).is_active());
}
