//! The `buyer` and `seller` binaries against scripted servers: exit codes, output, the stored session and the
//! shell.

mod events;
mod orders;

use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::process::{Output, Stdio};

use crate::support::{Refusing, Server, Step};
use serde_json::Value;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::{Child, Command};

const CART: &str = r#"{"lines":[{"item_id":"3-17","name":"Lamp","price":"19.99","quantity":2,"available":5}],
    "total":"39.98","saved_version":4}"#;
const UNSAVED_CART: &str = r#"{"lines":[{"item_id":"3-17","name":"Lamp","price":"19.99","quantity":2,"available":5}],
    "total":"39.98","saved_version":0}"#;
const LOGIN: &str = r#"{"token":"t-9","buyer_id":7,"idle_timeout_s":300}"#;
/// For calls that must fail, but only after a first response, even if the machine stalls for seconds.
const TIMEOUT_S: &str = "4";
/// Clients cap this at 2 s, and give up at once when less time is left.
const RETRY_AFTER_S: u32 = 60;

/// A test's own state directory.
struct Home {
    directory: TempDir,
}

impl Home {
    fn new() -> Home {
        Home { directory: tempfile::tempdir().unwrap() }
    }

    fn session(&self, program: &str) -> PathBuf {
        self.directory.path().join(format!("state/agora/{program}-session.json"))
    }

    async fn run(&self, program: &str, server: &str, args: &[&str]) -> Output {
        self.run_with_input(program, server, args, "").await
    }

    fn start(&self, program: &str, server: &str, args: &[&str]) -> Child {
        self.command(program, server, args).spawn().unwrap()
    }

    fn command(&self, program: &str, server: &str, args: &[&str]) -> Command {
        let path = match program {
            "buyer" => env!("CARGO_BIN_EXE_buyer"),
            _ => env!("CARGO_BIN_EXE_seller"),
        };
        self.join_cluster(program, server);
        let mut command = Command::new(path);
        command.args(args).env_clear();
        command.env("XDG_STATE_HOME", self.directory.path().join("state"));
        command.env(format!("AGORA_{}_SERVERS", program.to_uppercase()), server);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        command
    }

    /// Each scripted server stands for a further frontend of the session's cluster.
    fn join_cluster(&self, program: &str, servers: &str) {
        let read = std::fs::read(self.session(program)).ok().and_then(|it| serde_json::from_slice(&it).ok());
        let Some::<Value>(mut session) = read else { return };
        if let Some(known) = session["servers"].as_array_mut() {
            known.extend(servers.split(',').map(Value::from));
            std::fs::write(self.session(program), session.to_string()).unwrap();
        }
    }

    async fn run_with_input(&self, program: &str, server: &str, args: &[&str], input: &str) -> Output {
        let mut child = self.start(program, server, args);
        let mut stdin = child.stdin.take().unwrap();
        // A command that reads no input may have exited already.
        drop(stdin.write_all(input.as_bytes()).await);
        drop(stdin);
        child.wait_with_output().await.unwrap()
    }

    async fn logged_in() -> Home {
        let home = Home::new();
        let server = Server::playing([Step::status(201, LOGIN), Step::ok(CART)]).await;
        let output = home.run("buyer", &server.url(), &["login", "ada", "--password", "secret"]).await;
        assert_eq!(code(&output), 0, "{}", stderr(&output));
        home
    }
}

fn code(output: &Output) -> i32 {
    output.status.code().unwrap()
}

fn stdout(output: &Output) -> String {
    String::from_utf8(output.stdout.clone()).unwrap()
}

fn stderr(output: &Output) -> String {
    String::from_utf8(output.stderr.clone()).unwrap()
}

#[tokio::test]
async fn done_is_0_refused_is_1_usage_is_2_unavailable_is_3() {
    let home = Home::new();
    let healthy = Server::playing([Step::ok(CART)]).await;
    assert_eq!(code(&home.run("buyer", &healthy.url(), &["cart"]).await), 0);

    let refuses = Server::playing([Step::problem(404, "item_not_found", "there is no item 3-99")]).await;
    let output = home.run("buyer", &refuses.url(), &["item", "3-99"]).await;
    assert_eq!(code(&output), 1);
    assert!(
        stderr(&output).contains("there is no item 3-99") && stderr(&output).contains("agora buyer search")
    );

    for wrong in [
        &["item"][..],
        &["item", "3"],
        &["add", "3-1", "0"],
        &["nonsense"],
        &[],
        &["--server", "ftp://x", "cart"],
        &["--server", "nonsense", "cart"],
        &["--server", "nobody.invalid:8201", "cart"],
    ] {
        assert_eq!(code(&home.run("buyer", &healthy.url(), wrong).await), 2, "{wrong:?}");
    }

    let output = home.run("buyer", &Refusing::somewhere().url(), &["--timeout", "1", "cart"]).await;
    assert_eq!(code(&output), 3);
    assert!(
        stderr(&output).contains("Nothing was done") && stderr(&output).contains("--server"),
        "{}",
        stderr(&output)
    );
}

#[tokio::test]
async fn reports_why_a_frontend_is_unavailable() {
    let home = Home::new();
    let refusal = Step::problem(429, "rate_limited", "too many calls").retry_after(RETRY_AFTER_S);
    let server = Server::playing([refusal]).await;
    let output = home.run("buyer", &server.url(), &["--json", "--timeout", TIMEOUT_S, "cart"]).await;
    let error: Value = serde_json::from_str(&stderr(&output)).unwrap();
    assert_eq!((code(&output), &error["error"]["code"]), (3, &"rate_limited".into()));
    assert!(error["error"]["detail"].as_str().unwrap().contains("too many calls"), "{error}");
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn unwritable_output_exits_with_4() {
    let home = Home::new();
    let server = Server::playing([Step::ok(CART)]).await;
    let full = std::fs::File::create("/dev/full").unwrap();
    let status = home.command("buyer", &server.url(), &["cart", "--json"]).stdout(full).status().await;
    assert_eq!(status.unwrap().code(), Some(4));
}

#[tokio::test]
async fn unknown_outcome_prints_a_key_to_retry_with() {
    let home = Home::logged_in().await;
    let unanswered = Step::problem(504, "outcome_unknown", "?").retry_after(RETRY_AFTER_S);
    let unknown = Server::playing([unanswered]).await;
    let output = home.run("buyer", &unknown.url(), &["--json", "--timeout", TIMEOUT_S, "clear"]).await;
    assert_eq!(code(&output), 3);
    let error: Value = serde_json::from_str(&stderr(&output)).unwrap();
    assert_eq!(error["error"]["code"], "outcome_unknown");
    let key = error["error"]["idempotency_key"].as_str().unwrap();
    assert_eq!(unknown.seen()[0].key.as_deref(), Some(key));

    // A retry without effect leaves the first call's outcome unknown.
    let away = Server::playing([Step::problem(503, "unavailable", "?").retry_after(RETRY_AFTER_S)]).await;
    let again = ["--json", "--timeout", TIMEOUT_S, "clear", "--idempotency-key", key];
    let output = home.run("buyer", &away.url(), &again).await;
    let error: Value = serde_json::from_str(&stderr(&output)).unwrap();
    assert_eq!((code(&output), &error["error"]["code"]), (3, &"outcome_unknown".into()), "{error}");
    assert_eq!(error["error"]["idempotency_key"], key);

    let healthy = Server::playing([Step::status(204, "")]).await;
    let output = home.run("buyer", &healthy.url(), &["clear", "--idempotency-key", key]).await;
    assert_eq!((code(&output), healthy.seen()[0].key.as_deref()), (0, Some(key)));
}

#[tokio::test]
async fn inconclusive_refusal_of_a_retry_is_an_unknown_outcome() {
    let home = Home::logged_in().await;
    let ended = Step::problem(401, "invalid_session", "no such session");
    let server = Server::playing([Step::Close, ended]).await;
    let output = home.run("buyer", &server.url(), &["clear"]).await;
    let key = server.seen()[0].key.clone().unwrap();
    let message = stderr(&output);
    assert_eq!(code(&output), 3, "{message}");
    assert!(
        message.contains("agora buyer login USERNAME")
            && message.contains(&format!("--idempotency-key {key}")),
        "{message}"
    );

    // So does a manual retry after the session has ended.
    let home = Home::logged_in().await;
    let server = Server::playing([Step::problem(401, "invalid_session", "no such session")]).await;
    let output = home.run("buyer", &server.url(), &["clear", "--idempotency-key", &key]).await;
    let message = stderr(&output);
    assert!(code(&output) == 3 && message.contains(&format!("--idempotency-key {key}")), "{message}");
}

#[tokio::test]
async fn the_session_is_kept_in_a_file_that_only_its_owner_can_read() {
    let home = Home::logged_in().await;
    assert_eq!(std::fs::metadata(home.session("buyer")).unwrap().mode() & 0o777, 0o600);

    let server = Server::playing([Step::ok(CART), Step::status(204, "")]).await;
    home.run("buyer", &server.url(), &["cart"]).await;
    let output = home.run("buyer", &server.url(), &["logout"]).await;
    assert_eq!(code(&output), 0, "{}", stderr(&output));
    assert!(server.seen().iter().all(|seen| seen.authorization.as_deref() == Some("Bearer t-9")));
    assert!(!home.session("buyer").exists());
    let output = home.run("buyer", &server.url(), &["whoami"]).await;
    assert!(code(&output) == 1 && stderr(&output).contains("agora buyer login USERNAME"));
}

#[tokio::test]
async fn every_command_reports_a_missing_login_alike() {
    let home = Home::new();
    let detail = "log in, and send the header Authorization";
    let server = Server::playing([Step::problem(401, "missing_token", detail)]).await;
    for command in ["cart", "clear", "logout", "whoami", "purchases"] {
        let output = home.run("buyer", &server.url(), &[command]).await;
        let message = "error: not logged in\n  Log in first: agora buyer login USERNAME\n";
        assert_eq!((code(&output), stderr(&output).as_str()), (1, message), "{command}");
        let output = home.run("buyer", &server.url(), &[command, "--json"]).await;
        let error: Value = serde_json::from_str(&stderr(&output)).unwrap();
        assert_eq!(error["error"]["code"], "missing_token", "{command}");
    }
}

#[tokio::test]
async fn detects_a_frontend_of_the_other_role() {
    let home = Home::new();
    let other = Server::playing([
        Step::problem(404, "not_found", "there is nothing at this path"),
        Step::status(201, r#"{"token":"t-9","seller_id":7,"idle_timeout_s":300}"#),
        Step::problem(403, "wrong_role", "this frontend serves sellers"),
    ])
    .await;
    for command in [&["create-account", "ada"][..], &["login", "ada"], &["search"]] {
        let output = home
            .run(
                "buyer",
                &other.url(),
                &[command, &["--password", "p"][..usize::from(command.len() > 1) * 2]].concat(),
            )
            .await;
        assert!(code(&output) != 0 && stderr(&output).contains("buyer frontend"), "{}", stderr(&output));
    }
    assert!(!home.session("buyer").exists());
}

#[tokio::test]
async fn a_negative_number_is_a_wrong_value_and_not_an_unknown_option() {
    let home = Home::new();
    let sell = ["sell", "Lamp", "--category", "1", "--price", "2"];
    for (program, wrong) in [
        ("seller", [&sell[..4], &["--price", "-1"]].concat()),
        ("seller", [&sell[..], &["--quantity", "-1"]].concat()),
        ("seller", ["sell", "Lamp", "--price", "1", "--category", "-1"].to_vec()),
        ("seller", ["price", "3-17", "-1"].to_vec()),
        ("buyer", ["add", "3-17", "-1"].to_vec()),
        ("buyer", ["search", "--limit", "-1"].to_vec()),
        ("buyer", ["rating", "-1"].to_vec()),
    ] {
        let output = home.run(program, "127.0.0.1:1", &wrong).await;
        let message = stderr(&output);
        assert!(code(&output) == 2 && message.contains("invalid value '-1' for"), "{wrong:?}: {message}");
    }
}

#[tokio::test]
async fn usage_errors_honor_json() {
    let home = Home::new();
    for (wrong, named) in [
        (&["item", "--json"][..], "<ITEM_ID>"),
        (&["--json", "add", "3-1", "0"], "'0'"),
        (&["--json", "carts"], "'cart'"),
        (&["--json"], "requires a subcommand"),
        (&["cart", "--json", "--limit", "1"], "'--limit'"),
    ] {
        let output = home.run("buyer", "127.0.0.1:1", wrong).await;
        let error: Value = serde_json::from_str(&stderr(&output)).unwrap();
        let (error, detail) = (&error["error"], error["error"]["detail"].as_str().unwrap());
        assert_eq!((code(&output), &error["code"], &error["exit_code"]), (2, &"usage".into(), &2.into()));
        assert!(detail.contains(named) && !detail.contains("Usage"), "{wrong:?}: {detail}");
    }
    let output = home.run_with_input("buyer", "127.0.0.1:1", &["shell", "--json"], "carts\nadd \"\n").await;
    assert_eq!(code(&output), 2);
    assert!(stderr(&output).lines().all(|line| serde_json::from_str::<Value>(line).is_ok()), "{output:?}");
    let help = home.run("buyer", "127.0.0.1:1", &["cart", "--json", "--help"]).await;
    assert!(code(&help) == 0 && stdout(&help).contains("Usage: buyer cart"), "{help:?}");
}

#[tokio::test]
async fn a_command_begins_at_the_frontend_that_answered_the_last_one() {
    let home = Home::new();
    // A refusal fails a command that begins there. After a hedge, the first frontend's answer still wins.
    let refuses = Server::playing([Step::problem(409, "cart_empty", "this is the wrong frontend")]).await;
    let healthy = Server::playing([Step::ok(CART)]).await;
    assert_eq!(code(&home.run("buyer", &healthy.url(), &["cart"]).await), 0);
    let both = format!("{},{}", refuses.url(), healthy.url());
    for _ in 0..6 {
        assert_eq!(code(&home.run("buyer", &both, &["cart"]).await), 0);
    }
    // The cached frontend is used only if it is still configured.
    assert_eq!(code(&home.run("buyer", &refuses.url(), &["cart"]).await), 1);
}

#[tokio::test]
async fn a_token_goes_only_to_the_frontends_of_its_login() {
    let home = Home::new();
    let sibling =
        Server::playing([Step::ok(CART), Step::problem(401, "invalid_session", "no such session")]).await;
    let login = LOGIN.replace('}', &format!(r#","frontends":["{}"]}}"#, sibling.url()));
    let own = Server::playing([Step::status(201, &login)]).await;
    let other = Server::playing([Step::problem(401, "missing_token", "log in")]).await;
    assert_eq!(code(&home.run("buyer", &own.url(), &["login", "ada", "--password", "secret"]).await), 0);
    for command in ["cart", "logout"] {
        let output = home.run("buyer", "", &[command, "--server", &other.url()]).await;
        let refusal = format!("not logged in at {}", other.url());
        assert!(code(&output) == 1 && stderr(&output).contains(&refusal), "{}", stderr(&output));
    }
    assert!(other.seen().iter().all(|request| request.authorization.is_none()));
    for (exit_code, is_kept) in [(0, true), (1, false)] {
        assert_eq!(code(&home.run("buyer", "", &["cart", "--server", &sibling.url()]).await), exit_code);
        assert_eq!(home.session("buyer").exists(), is_kept);
    }
    assert_eq!(sibling.seen()[0].authorization.as_deref(), Some("Bearer t-9"));
}

#[tokio::test]
async fn expired_session_satisfies_logout_but_not_logout_everywhere() {
    for (args, done) in [(&["logout"][..], true), (&["logout", "--everywhere"], false)] {
        let home = Home::new();
        let ended = Step::problem(401, "invalid_session", "no such session");
        let server = Server::playing([Step::status(201, LOGIN), ended]).await;
        home.run("buyer", &server.url(), &["login", "ada", "--password", "secret"]).await;
        let output = home.run("buyer", &server.url(), args).await;
        assert_eq!(
            (code(&output) == 0, stdout(&output).contains("had ended already")),
            (done, done),
            "{output:?}"
        );
        assert!(!home.session("buyer").exists());
    }
}

#[tokio::test]
async fn a_password_can_come_from_standard_input_and_is_shown_nowhere() {
    let home = Home::new();
    let server = Server::playing([Step::status(201, r#"{"seller_id":12}"#)]).await;
    let args = ["create-account", "bert", "--display-name", "Bert's Lamps", "--verbose"];
    let output = home.run_with_input("seller", &server.url(), &args, "s3cret\n").await;
    assert_eq!(code(&output), 0, "{}", stderr(&output));
    assert_eq!(
        server.seen()[0].body,
        r#"{"username":"bert","password":"s3cret","display_name":"Bert's Lamps"}"#
    );
    assert!(!stdout(&output).contains("s3cret") && !stderr(&output).contains("s3cret"));
    assert!(stdout(&output).contains("12"));
}

#[tokio::test]
async fn prints_a_table_or_one_line_of_json() {
    let home = Home::new();
    let server = Server::playing([Step::ok(CART)]).await;
    let table = stdout(&home.run("buyer", &server.url(), &["cart"]).await);
    assert!(table.contains("Lamp") && table.contains("39.98") && table.contains('─'), "{table}");
    let json = stdout(&home.run("buyer", &server.url(), &["cart", "--json"]).await);
    let cart: Value = serde_json::from_str(&json).unwrap();
    assert_eq!((&cart["lines"][0]["item_id"], &cart["total"]), (&"3-17".into(), &"39.98".into()));
    assert_eq!(json.lines().count(), 1);
}

#[tokio::test]
async fn all_pages_are_fetched_one_after_the_other() {
    let page = |n: u64, next: &str| {
        let item = format!(
            r#"{{"item_id":"3-{n}","seller_id":1,"name":"Lamp {n}","category":3,"keywords":[],"condition":"new","price":"1.00",
            "quantity":1,"thumbs_up":0,"thumbs_down":0}}"#
        );
        Step::ok(&format!(r#"{{"items":[{item}],"next_cursor":{next}}}"#))
    };
    let home = Home::new();
    let server = Server::playing([page(1, "\"c1\""), page(2, "null")]).await;
    let output = home.run("buyer", &server.url(), &["search", "--category", "3", "--all", "--json"]).await;
    let found: Value = serde_json::from_str(&stdout(&output)).unwrap();
    assert_eq!(found["items"].as_array().unwrap().len(), 2);
    assert_eq!(server.seen()[1].path, "/v1/items?category=3&limit=100&cursor=c1");

    let server = Server::playing([page(1, "\"c1\"")]).await;
    let output = home.run("buyer", &server.url(), &["search", "--limit", "1"]).await;
    assert!(stdout(&output).contains("--cursor c1"), "{}", stdout(&output));
}

#[tokio::test]
async fn buy_reads_the_card_and_prints_the_purchase() {
    let home = Home::logged_in().await;
    let bought = r#"{"purchase_id":"p-1","lines":[{"item_id":"3-17","name":"Lamp","seller_id":12,"price":"19.99","quantity":2}],"total":"39.98"}"#;
    let server = Server::playing([Step::status(201, bought)]).await;
    let input = "Ada Example\n4111 1111 1111 1111\n12/2031\n737\n";
    let output = home.run_with_input("buyer", &server.url(), &["buy"], input).await;
    assert_eq!(code(&output), 0, "{}", stderr(&output));
    let card = r#"{"card":{"name":"Ada Example","number":"4111111111111111","expiry":"12/2031","security_code":"737"}}"#;
    assert_eq!(server.seen()[0].body, card);
    let shown = stdout(&output);
    assert!(shown.contains("p-1") && shown.contains("12") && !shown.contains(" at "), "{shown}");
    assert!(!shown.contains("4111"));
    let json = home.run_with_input("buyer", &server.url(), &["buy", "--json"], input).await;
    let json: Value = serde_json::from_str(&stdout(&json)).unwrap();
    assert_eq!(json["lines"][0]["seller_id"], 12);
}

#[tokio::test]
async fn a_login_that_could_not_show_the_cart_leaves_a_quote_that_matches_none() {
    let home = Home::new();
    let down = Server::playing([Step::status(201, LOGIN), Step::problem(503, "unavailable", "down")]).await;
    let output = home.run("buyer", &down.url(), &["login", "ada", "--password", "secret"]).await;
    assert!(code(&output) == 0 && stdout(&output).contains("See your cart before you buy"), "{output:?}");
    let server = Server::playing([Step::problem(409, "price_changed", "no")]).await;
    home.run_with_input("buyer", &server.url(), &["buy"], "Ada\n4111111111111111\n12/2099\n737\n").await;
    assert!(server.seen()[0].body.ends_with(&format!(r#""quote":"0-{:032}"}}"#, 0)), "{:?}", server.seen());
}

#[tokio::test]
async fn retried_purchase_expects_the_same_total() {
    let home = Home::logged_in().await;
    let card = "--card-name Ada --card-number 4111111111111111 --expiry 12/2099 --security-code 737";
    let buy: Vec<&str> =
        ["buy", "--json", "--timeout", TIMEOUT_S].into_iter().chain(card.split(' ')).collect();
    let unanswered = Step::problem(504, "outcome_unknown", "?").retry_after(RETRY_AFTER_S);
    let server = Server::playing([unanswered]).await;
    let output = home.run("buyer", &server.url(), &[&buy[..], &["--expected-total", "39.98"]].concat()).await;
    let error: Value = serde_json::from_str(&stderr(&output)).unwrap();
    let key = error["error"]["idempotency_key"].as_str().unwrap();
    let tried = server.seen();
    assert!(tried[0].body.ends_with(r#","expected_total":"39.98"}"#), "{tried:?}");
    let bought = r#"{"purchase_id":"p-1","lines":[],"total":"39.98"}"#;
    let healthy = Server::playing([Step::status(201, bought)]).await;
    home.run(
        "buyer",
        &healthy.url(),
        &[&buy[..], &["--expected-total", "39.98", "--idempotency-key", key]].concat(),
    )
    .await;
    assert_eq!(healthy.seen().first(), tried.first());
}

#[tokio::test]
async fn units_accepts_a_negative_delta() {
    let home = Home::new();
    let server = Server::playing([Step::ok(r#"{"item_id":"3-17","quantity":4}"#)]).await;
    let output = home.run("seller", &server.url(), &["units", "3-17", "-3"]).await;
    assert_eq!(code(&output), 0, "{}", stderr(&output));
    assert_eq!(
        (server.seen()[0].path.as_str(), server.seen()[0].body.as_str()),
        ("/v1/items/3-17/units", r#"{"delta":-3}"#)
    );
}

#[tokio::test]
async fn shell_continues_after_errors() {
    let home = Home::new();
    let steps = [
        Step::status(201, LOGIN),
        Step::ok(CART),
        Step::problem(409, "not_in_cart", "3-1 is not in the cart"),
        Step::ok(CART),
    ];
    let server = Server::playing(steps).await;
    let script = "help\nnonsense\n\nlogin ada --password secret\nremove 3-1 \"\n  remove 3-1\ncart --json\nwhoami\nexit\ncart\n";
    let output = home.run_with_input("buyer", &server.url(), &["shell"], script).await;
    // Without a terminal, the exit code is that of the first failure: `nonsense`.
    assert_eq!(code(&output), 2, "{}", stderr(&output));
    let (out, err) = (stdout(&output), stderr(&output));
    assert!(
        out.contains("create-account") && out.contains("ada (buyer 7)") && out.contains(r#""total":"39.98""#),
        "{out}"
    );
    assert!(
        err.contains("nonsense") && err.contains("quotation mark") && err.contains("not_in_cart"),
        "{err}"
    );
    assert_eq!(server.seen().len(), 4, "nothing is done after `exit`");
    let history = home.session("buyer").with_file_name("buyer-history");
    assert!(!history.exists(), "a script leaves no history");
}

#[tokio::test]
async fn add_mentions_no_saved_cart_if_there_is_none() {
    let server = Server::playing([Step::ok(UNSAVED_CART)]).await;
    let output = Home::logged_in().await.run("buyer", &server.url(), &["add", "3-17", "2"]).await;
    assert!(stdout(&output).ends_with("Total 39.98.\n"), "{output:?}");
}

#[tokio::test]
async fn the_shell_accepts_a_pasted_program_name() {
    let home = Home::logged_in().await;
    for (line, expected) in [("agora buyer cart\n", 0), ("buyer cart\n", 0), ("agora seller cart\n", 2)] {
        let server = Server::playing([Step::ok(CART)]).await;
        let output = home.run_with_input("buyer", &server.url(), &["shell"], line).await;
        assert_eq!(code(&output), expected, "{line}{output:?}");
    }
}

#[tokio::test]
async fn script_exits_with_0_only_if_every_command_succeeds() {
    let home = Home::new();
    let server = Server::playing([Step::ok(CART)]).await;
    let output = home.run_with_input("buyer", &server.url(), &["shell"], "help\ncart\n# done\n").await;
    assert_eq!(code(&output), 0, "{}", stderr(&output));
    let refuses =
        Server::playing([Step::problem(409, "cart_empty", "the cart is empty"), Step::ok(CART)]).await;
    let output = home.run_with_input("buyer", &refuses.url(), &["shell"], "clear\ncart\n").await;
    assert_eq!(code(&output), 1, "{}", stderr(&output));
}

#[tokio::test]
async fn interrupt_prints_the_retry_key_and_aborts_the_script() {
    let home = Home::new();
    let server = Server::playing([Step::Hang]).await;
    let mut child = home.start("buyer", &server.url(), &["shell"]);
    let mut stdin = child.stdin.take().unwrap();
    stdin.write_all(b"clear\n").await.unwrap();
    server.wait_for_request().await;
    let pid = nix::unistd::Pid::from_raw(child.id().unwrap().try_into().unwrap());
    nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGINT).unwrap();
    // It may have exited already.
    drop(stdin.write_all(b"cart --json\n").await);
    let output = child.wait_with_output().await.unwrap();
    assert_eq!(code(&output), 130, "{}", stderr(&output));
    // The stalled request may have been hedged.
    let asked = server.seen();
    assert!(asked.iter().all(|again| *again == asked[0]), "{asked:?}");
    let key = asked[0].key.clone().unwrap();
    assert!(
        stderr(&output).contains("interrupted")
            && stderr(&output).contains(&format!("--idempotency-key {key}"))
    );
}

#[tokio::test]
async fn an_interrupt_ends_a_scripted_shell_also_between_two_commands() {
    let home = Home::new();
    let server = Server::playing([Step::ok(CART)]).await;
    let mut child = home.start("buyer", &server.url(), &["shell"]);
    let mut stdin = child.stdin.take().unwrap();
    stdin.write_all(b"cart\n").await.unwrap();
    // Once it has printed the cart, it waits for the next command.
    let mut shown = [0; 1];
    child.stdout.as_mut().unwrap().read_exact(&mut shown).await.unwrap();
    let pid = nix::unistd::Pid::from_raw(child.id().unwrap().try_into().unwrap());
    nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGINT).unwrap();
    assert_eq!(child.wait().await.unwrap().code(), Some(130));
}

#[tokio::test]
async fn help_lists_examples_environment_and_exit_codes() {
    let home = Home::new();
    for program in ["buyer", "seller"] {
        let output = home.run(program, "127.0.0.1:1", &["--help"]).await;
        let help = stdout(&output);
        for part in ["Examples:", "AGORA_PASSWORD", "Exit codes:", "shell", "_SERVERS"] {
            assert!(help.contains(part), "{program}: {part}");
        }
        assert_eq!(code(&output), 0);
    }
}

#[tokio::test]
async fn help_lists_global_options_last() {
    let home = Home::new();
    for (program, command, own) in [("buyer", "search", "--all"), ("seller", "sell", "--quantity")] {
        let help = stdout(&home.run(program, "127.0.0.1:1", &[command, "--help"]).await);
        let at = |text: &str| help.find(text).unwrap_or_else(|| panic!("no {text}: {help}"));
        let common = at("Options for all commands:");
        assert!(at(own) < common && at("-h, --help") < common, "{help}");
        for option in ["--server", "--json", "--idempotency-key", "--session-file", "--timeout", "--verbose"]
        {
            assert!(common < at(option), "{option}: {help}");
        }
    }
}

#[tokio::test]
async fn a_purchase_says_that_payments_are_down() {
    let home = Home::logged_in().await;
    let down =
        Step::status(503, r#"{"code":"unavailable","detail":"nothing was bought","service":"financial"}"#);
    let buy = "buy --card-name Ada --card-number 4111111111111111 --expiry 12/2099 --security-code 123";
    let buy: Vec<_> = ["--timeout", TIMEOUT_S].into_iter().chain(buy.split(' ')).collect();
    let says = async |steps: Vec<Step>, wanted: &str| {
        let server = Server::playing(steps).await;
        let output = home.run("buyer", &server.url(), &buy).await;
        assert!(code(&output) == 3 && stderr(&output).contains(wanted), "{}", stderr(&output));
    };
    says(vec![down.clone(), Step::Hang], "Payments are down. It may or may not").await;
    says(vec![down.retry_after(RETRY_AFTER_S)], "Payments are down. Nothing was bought").await;
    let of = |service| {
        let body = format!(r#"{{"code":"unavailable","detail":"other words","service":{service}}}"#);
        Step::status(503, &body).retry_after(RETRY_AFTER_S)
    };
    says(vec![of("null")], "`agora status` shows what is down").await;
}

#[tokio::test]
async fn a_response_that_mentions_tls_errors_is_not_one() {
    let detail = "invalid peer certificate, invalid HTTP version";
    let server = Server::playing([Step::problem(500, "internal", detail)]).await;
    let output = Home::new().run("buyer", &server.url(), &["cart"]).await;
    let text = stderr(&output);
    assert!(code(&output) == 3 && text.contains(detail) && text.contains("Is the cluster up"), "{text}");
    assert!(!text.contains("--ca-cert") && !text.contains("try https://"), "{text}");
}

#[tokio::test]
#[allow(deprecated, reason = "ring is the only provider in this build")]
async fn an_untrusted_certificate_and_a_wrong_scheme_get_their_hints() {
    let signed = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let config = rustls::ServerConfig::builder().with_no_client_auth();
    let config = config.with_single_cert(vec![signed.cert.into()], signed.signing_key.into()).unwrap();
    let acceptor = tokio_rustls::TlsAcceptor::from(std::sync::Arc::new(config));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((tcp, _)) = listener.accept().await {
            tokio::spawn(acceptor.accept(tcp));
        }
    });
    let home = Home::new();
    for (scheme, flag, wanted) in [
        ("https", "--verbose", "give a private CA with --ca-cert"),
        ("https", "--json", r#""code":"unavailable""#),
        ("http", "--verbose", "try https://"),
    ] {
        let output = home
            .run("buyer", &format!("{scheme}://{address}"), &["--timeout", TIMEOUT_S, flag, "cart"])
            .await;
        assert!(code(&output) == 3 && stderr(&output).contains(wanted), "{}", stderr(&output));
    }
}

#[tokio::test]
async fn a_ca_with_a_plain_server_warns() {
    for (args, warns) in [
        (&["cart", "--ca-cert", "ca.pem"][..], true),
        (&["cart", "--ca-cert", "ca.pem", "--json"], true),
        (&["cart"], false),
    ] {
        let server = Server::playing([Step::status(200, CART)]).await;
        let output = Home::logged_in().await.run("buyer", &server.url(), args).await;
        assert_eq!((code(&output), stderr(&output).contains("is not encrypted")), (0, warns), "{output:?}");
    }
    let server = Server::playing([Step::problem(401, "invalid_session", "log in")]).await;
    let output = Home::new().run("buyer", &server.url(), &["cart", "--ca-cert", "ca.pem", "--json"]).await;
    assert!(serde_json::from_slice::<Value>(&output.stderr).is_ok(), "{output:?}");
}
