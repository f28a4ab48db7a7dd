//! The clients on a pseudo-terminal: prompts, completion and history.

use std::fs::File;
use std::io::{Read, Write};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use crate::support::{Server, Step};
use nix::pty::{Winsize, openpty};

const LOGIN: &str = r#"{"token":"t-9","buyer_id":7,"idle_timeout_s":300}"#;
const CART: &str = r#"{"lines":[{"item_id":"3-17","name":"Lamp","price":"19.99","quantity":2,"available":5}],
    "total":"39.98","saved_version":4,"quote":"4-0123456789abcdef0123456789abcdef"}"#;
const BOUGHT: &str = r#"{"purchase_id":"p-1","lines":[{"item_id":"3-17","name":"Lamp","seller_id":12,"price":"19.99","quantity":2}],
    "total":"39.98"}"#;
const EXPECTED: &str = r#""quote":"4-0123456789abcdef0123456789abcdef""#;
/// Generous: the machine may be busy.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A child process on its own pseudo-terminal.
struct Terminal {
    child: Child,
    keyboard: File,
    screen: Arc<Mutex<Vec<u8>>>,
    /// Bytes of `screen` already matched.
    matched: usize,
}

impl Terminal {
    fn buyers_shell(state: &Path, server: &str) -> Terminal {
        let mut command = Command::new(env!("CARGO_BIN_EXE_buyer"));
        command.arg("shell").env_clear().env("AGORA_BUYER_SERVERS", server);
        Terminal::running(command, state)
    }

    fn running(mut command: Command, state: &Path) -> Terminal {
        let size = Winsize { ws_row: 40, ws_col: 160, ws_xpixel: 0, ws_ypixel: 0 };
        let pty = openpty(Some(&size), None).unwrap();
        let line = || Stdio::from(pty.slave.try_clone().unwrap());
        command.env("TERM", "xterm").env("XDG_STATE_HOME", state);
        command.stdin(line()).stdout(line()).stderr(line());
        let child = command.spawn().unwrap();
        let keyboard = File::from(pty.master);
        let (mut output, screen) = (keyboard.try_clone().unwrap(), Arc::<Mutex<Vec<u8>>>::default());
        let shown = Arc::clone(&screen);
        // The read fails once the child's end is closed.
        std::thread::spawn(move || {
            let mut bytes = [0; 4096];
            while let Ok(read @ 1..) = output.read(&mut bytes) {
                shown.lock().unwrap().extend_from_slice(&bytes[..read]);
            }
        });
        Terminal { child, keyboard, screen, matched: 0 }
    }

    fn types(&mut self, keys: &str) {
        self.keyboard.write_all(keys.as_bytes()).unwrap();
    }

    /// Waits for `text` to appear after the previous match.
    #[track_caller]
    fn shows(&mut self, text: &str) {
        let until = Instant::now() + TIMEOUT;
        loop {
            let screen = self.screen.lock().unwrap().clone();
            let new = &screen[self.matched..];
            if let Some(at) = new.windows(text.len()).position(|window| window == text.as_bytes()) {
                self.matched += at + text.len();
                return;
            }
            assert!(Instant::now() < until, "no {text:?} in {:?}", String::from_utf8_lossy(new));
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    /// Waits for a successful exit, and returns all output.
    fn ends(mut self) -> String {
        assert_eq!(self.child.wait().unwrap().code(), Some(0));
        String::from_utf8_lossy(&self.screen.lock().unwrap()).into_owned()
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        // It may have ended already.
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_shell_prompts_completes_and_remembers_no_secrets() {
    let server = Server::playing([
        Step::status(201, LOGIN),
        Step::ok(CART),
        Step::ok(CART),
        Step::ok(r#"{"thumbs_up":0,"thumbs_down":1}"#),
        Step::ok(CART),
        Step::status(201, BOUGHT),
        Step::status(201, BOUGHT),
        Step::status(201, LOGIN),
        Step::ok(CART),
    ])
    .await;
    let state = tempfile::tempdir().unwrap();
    let mut shell = Terminal::buyers_shell(state.path(), &server.url());
    shell.shows("buyer (not logged in)> ");
    shell.types("logi\t");
    shell.shows("login ");
    shell.types("ada\r");
    shell.shows("password: ");
    shell.types("s3cret\r");
    shell.shows("Logged in as ada");
    shell.shows("buyer ada> ");
    shell.types("cart\r");
    shell.shows("39.98");
    shell.shows("buyer ada> ");
    shell.types("feedback 3\t");
    shell.shows("feedback 3-17 ");
    shell.types("d\t");
    shell.shows("feedback 3-17 down ");
    shell.types("\r");
    shell.shows("+0 -1");
    shell.shows("buyer ada> ");
    // A retry shows no cart, which may be empty by then.
    for (command, shown_first) in [("buyer buy", "Total 39.98"), ("buy --idempotency-key k", "-key k")] {
        shell.types(&format!("{command}\r"));
        shell.shows(shown_first);
        for (asked, answer) in [
            ("name on the card: ", "Ada Example"),
            ("card number: ", "4111111111111111"),
            ("expiry (MM/YYYY): ", "13/99"),
            ("expiry (MM/YYYY): ", "12/2099"),
            ("security code: ", "7"),
            ("security code: ", "737"),
        ] {
            shell.shows(asked);
            shell.types(&format!("{answer}\r"));
            // Skips the redraws of this prompt: keys typed before the next one would be echoed.
            shell.shows("\n");
        }
        shell.shows("Bought for 39.98");
        shell.shows("buyer ada> ");
    }
    shell.types("login ada --password hunter2\r");
    shell.shows("Logged in as ada");
    shell.shows("buyer ada> ");
    shell.types("buy --ship-street 'Elm Row'\r");
    shell.shows("name on the card: ");
    shell.types("\x03");
    shell.shows("buyer ada> ");
    shell.types("exit\r");
    let screen = shell.ends();
    assert!(!screen.contains("s3cret") && !screen.contains("4111") && !screen.contains("737"), "{screen:?}");

    let bodies: Vec<String> = server.seen().into_iter().map(|seen| seen.body).collect();
    assert!(
        bodies[0].contains("s3cret") && bodies[5..7].iter().all(|body| body.contains("4111111111111111")),
        "{bodies:?}"
    );
    assert_eq!(bodies[3], r#"{"vote":"down"}"#);
    let expects = |body: &String| body.contains(EXPECTED);
    assert_eq!((expects(&bodies[5]), expects(&bodies[6])), (true, false), "it was shown once: {bodies:?}");
    let history = std::fs::read_to_string(state.path().join("agora/buyer-history")).unwrap();
    for line in ["login ada", "cart", "feedback 3-17 down", "buyer buy", "exit"] {
        assert!(history.lines().any(|kept| kept.trim_end() == line), "no {line:?} in {history}");
    }
    for secret in ["s3cret", "hunter2", "Ada Example", "4111", "12/2099", "737", "Elm Row"] {
        assert!(!history.contains(secret), "{secret} in {history}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupt_ends_a_call_and_not_the_shell() {
    let server = Server::playing([Step::Hang]).await;
    let state = tempfile::tempdir().unwrap();
    let mut shell = Terminal::buyers_shell(state.path(), &server.url());
    shell.shows("buyer (not logged in)> ");
    shell.types("clear\r");
    server.wait_for_request().await;
    let pid = nix::unistd::Pid::from_raw(shell.child.id().try_into().unwrap());
    nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGINT).unwrap();
    shell.shows("interrupted");
    // Only now, or a hedge of the first call could be answered.
    server.go_on_with(Step::ok(CART));
    shell.shows("buyer (not logged in)> ");
    shell.types("cart\r");
    shell.shows("39.98");
    shell.shows("buyer (not logged in)> ");
    shell.types("exit\r");
    shell.ends();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_key_of_an_interrupted_purchase_repeats_it_for_the_cart_that_was_shown() {
    let steps = [
        Step::status(201, LOGIN),
        Step::ok(r#"{"lines":[],"total":"0.00","saved_version":0}"#),
        Step::ok(CART),
        Step::Hang,
    ];
    let (server, state) = (Server::playing(steps).await, tempfile::tempdir().unwrap());
    let mut login = Command::new(env!("CARGO_BIN_EXE_buyer"));
    login.args(["login", "ada", "--password", "secret"]).env_clear().env("AGORA_BUYER_SERVERS", server.url());
    Terminal::running(login, state.path()).ends();
    let buy = |more: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_buyer"));
        command.args([
            "buy",
            "--card-number",
            "4111111111111111",
            "--expiry",
            "12/2099",
            "--security-code",
            "737",
        ]);
        command.args(more).env_clear().env("AGORA_BUYER_SERVERS", server.url());
        let mut terminal = Terminal::running(command, state.path());
        terminal.shows("name on the card: ");
        terminal.types("Ada\r");
        terminal
    };
    let mut first = buy(&[]);
    while server.seen().len() < 4 {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let pid = nix::unistd::Pid::from_raw(first.child.id().try_into().unwrap());
    nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGINT).unwrap();
    first.shows("exactly once");
    let screen = String::from_utf8_lossy(&first.screen.lock().unwrap()).into_owned();
    let key = screen.split_whitespace().skip_while(|word| *word != "--idempotency-key").nth(1).unwrap();
    server.go_on_with(Step::status(201, BOUGHT));
    buy(&["--idempotency-key", key]).ends();
    let seen = server.seen();
    let (sent, again) = (&seen[3], seen.last().unwrap());
    assert!(sent.body.contains(EXPECTED), "{}", sent.body);
    assert_eq!((&again.key, &again.body), (&sent.key, &sent.body));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_asks_for_the_stock_that_its_file_lacks() {
    let (server, state) = (Server::playing([Step::ok("{}")]).await, tempfile::tempdir().unwrap());
    let file = state.path().join("items.csv");
    std::fs::write(&file, "Title,Price\nMug,5\nJug,9\n").unwrap();
    let asking = || {
        let mut command = Command::new(env!("CARGO_BIN_EXE_seller"));
        command.arg("import").arg(&file).args(["--dry-run", "--server", &server.url()]).env_clear();
        let mut terminal = Terminal::running(command, state.path());
        terminal.shows("default quantity: ");
        terminal
    };
    let mut answered = asking();
    answered.types("many\r");
    answered.shows("not a whole number");
    answered.shows("default quantity: ");
    answered.types("7\r");
    answered.shows("Items: 2, units: 14.");
    answered.ends();

    let mut declined = asking();
    declined.types("\r");
    declined.shows("--default-quantity");
    assert_eq!(declined.child.wait().unwrap().code(), Some(2));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_update_asks_before_it_replaces_the_stock() {
    let listing = r#"{"items":[{"item_id":"3-1","seller_id":4,"name":"Mug","category":3,"keywords":[],
        "condition":"new","price":"5.00","quantity":2,"thumbs_up":0,"thumbs_down":0,"sku":"M"}]}"#;
    let (server, state) = (Server::playing([Step::ok(listing)]).await, tempfile::tempdir().unwrap());
    let file = state.path().join("items.csv");
    std::fs::write(&file, "sku,quantity\nM,5\n").unwrap();
    for (answer, report) in [("keep\r", "Items to update: 0."), ("set\r", "Items to update: 1.")] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_seller"));
        command
            .arg("import")
            .arg(&file)
            .args(["--update", "--dry-run", "--server", &server.url()])
            .env_clear();
        let mut terminal = Terminal::running(command, state.path());
        terminal.shows("stock (keep or set): ");
        terminal.types(answer);
        terminal.shows(report);
        terminal.ends();
    }
}
