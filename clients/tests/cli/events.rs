//! `seller events`: its lines, its cursor file, and how it ends.

use std::fs;
use std::io::BufRead;
use std::os::fd::OwnedFd;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::process::Child;

use super::{Home, RETRY_AFTER_S, code, stderr, stdout};
use crate::support::feed::{event, page, queries};
use crate::support::{Server, Step};

fn home_and_cursor_file() -> (Home, String) {
    let home = Home::new();
    let file = home.directory.path().join("cursor").to_str().unwrap().to_owned();
    (home, file)
}

fn lines(text: &str) -> Vec<Value> {
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

fn interrupt(child: &Child) {
    kill(Pid::from_raw(child.id().unwrap().try_into().unwrap()), Signal::SIGINT).unwrap();
}

async fn until_saved(file: &str, content: &str) {
    while fs::read_to_string(file).ok().as_deref() != Some(content) {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test]
async fn all_pages_are_printed_and_an_edited_cursor_file_wins_over_now() {
    let (home, file) = home_and_cursor_file();
    fs::write(&file, "\u{feff} c0 \r\n").unwrap();
    let server = Server::playing([page(&[event(1)], "c1"), page(&[event(2)], "c2"), page(&[], "c3")]).await;
    let args = ["events", "--cursor", "now", "--cursor-file", &file, "--json"];
    let output = home.run("seller", &server.url(), &args).await;
    assert_eq!((code(&output), lines(&stdout(&output))), (0, vec![event(1), event(2)]));
    assert_eq!(queries(&server)[..2], ["limit=100&cursor=c0", "limit=100&cursor=c1"]);
    assert_eq!(fs::read_to_string(&file).unwrap(), "c3\n");
}

#[tokio::test]
async fn an_unusable_cursor_file_fails_before_any_call() {
    let (home, file) = home_and_cursor_file();
    let server = Server::playing([page(&[], "c1")]).await;
    let fails = async |file: &str, cause: &str| {
        let output = home.run("seller", &server.url(), &["events", "--cursor-file", file]).await;
        assert!(code(&output) == 2 && stderr(&output).contains(cause), "{cause}: {}", stderr(&output));
    };
    for content in ["", "\r\n", "now", "c1 c2", "\0\0\0"] {
        fs::write(&file, content).unwrap();
        fails(&file, "holds no cursor").await;
    }
    fs::set_permissions(&file, fs::Permissions::from_mode(0o444)).unwrap();
    fails(&file, "is read-only").await;
    fails(&format!("{file}.missing/cursor"), "can't be written").await;
    fails(home.directory.path().to_str().unwrap(), "is not a regular file").await;
    assert_eq!(server.seen(), []);
}

#[tokio::test]
async fn a_closed_pipe_does_not_advance_the_cursor() {
    let (home, file) = home_and_cursor_file();
    fs::write(&file, "c0\n").unwrap();
    let server = Server::playing([page(&[event(1)], "c1")]).await;
    let (reader, mut writer) = std::io::pipe().unwrap();
    drop(reader);
    // A process that another test is starting may hold the reading end for a moment.
    while std::io::Write::write(&mut writer, b"\n").is_ok() {}
    let mut command = home.command("seller", &server.url(), &["events", "--follow", "--cursor-file", &file]);
    assert_eq!(command.stdout(writer).spawn().unwrap().wait().await.unwrap().code(), Some(0));
    assert_eq!(fs::read_to_string(&file).unwrap(), "c0\n");
}

#[tokio::test]
async fn a_follower_ends_with_its_reader_before_the_next_event() {
    let (pipe, socket) = (std::io::pipe().unwrap(), UnixStream::pair().unwrap());
    let ends: [(OwnedFd, OwnedFd); 2] = [(pipe.0.into(), pipe.1.into()), (socket.0.into(), socket.1.into())];
    for (reader, writer) in ends {
        let (home, file) = home_and_cursor_file();
        let server = Server::playing([page(&[event(1)], "c1"), Step::Hang]).await;
        let args = ["events", "--follow", "--cursor-file", &file];
        let mut follower = home.command("seller", &server.url(), &args).stdout(writer).spawn().unwrap();
        let head = move || std::io::BufReader::new(fs::File::from(reader)).lines().next().unwrap().unwrap();
        assert_eq!(lines(&tokio::task::spawn_blocking(head).await.unwrap()), [event(1)]);
        let ended = tokio::time::timeout(Duration::from_secs(90), follower.wait()).await.expect("it runs on");
        assert_eq!((ended.unwrap().code(), &*fs::read_to_string(&file).unwrap()), (Some(0), "c1\n"));
    }
}

#[tokio::test]
async fn a_follower_that_writes_to_a_file_goes_on() {
    let (home, file) = home_and_cursor_file();
    let server = Server::playing([page(&[], "c0"), page(&[event(1)], "c1"), Step::Hang]).await;
    let output = home.directory.path().join("events");
    let mut command = home.command("seller", &server.url(), &["events", "--follow", "--cursor-file", &file]);
    let _follower = command.stdout(fs::File::create(&output).unwrap()).spawn().unwrap();
    until_saved(&file, "c1\n").await;
    assert_eq!(lines(&fs::read_to_string(output).unwrap()), [event(1)]);
}

#[tokio::test]
async fn a_follower_saves_now_at_once_locks_its_file_and_ends_on_ctrl_c_in_a_shell() {
    let (home, file) = home_and_cursor_file();
    let server = Server::playing([page(&[], "c7"), Step::Hang]).await;
    let mut shell = home.start("seller", &server.url(), &["shell"]);
    let line = format!("events --follow --cursor now --cursor-file '{file}'\n");
    shell.stdin.as_mut().unwrap().write_all(line.as_bytes()).await.unwrap();
    until_saved(&file, "c7\n").await;
    let second = home.run("seller", &server.url(), &["events", "--cursor-file", &file]).await;
    assert!(code(&second) == 2 && stderr(&second).contains("is in use"), "{}", stderr(&second));
    interrupt(&shell);
    assert_eq!(shell.wait().await.unwrap().code(), Some(130));
}

#[tokio::test]
async fn ctrl_c_ends_a_follower_whose_reader_is_stuck() {
    let mut large = event(1);
    large["title"] = "x".repeat(2 << 20).into();
    let (server, home) = (Server::playing([page(&[large], "c1")]).await, Home::new());
    let mut follower = home.start("seller", &server.url(), &["events", "--follow"]);
    follower.stdout.as_mut().unwrap().read_exact(&mut [0]).await.unwrap();
    interrupt(&follower);
    assert_eq!(follower.wait().await.unwrap().code(), Some(130));
}

#[tokio::test]
async fn a_follower_reports_an_outage_and_outlasts_it() {
    let down = Step::problem(503, "unavailable", "no quorum").retry_after(RETRY_AFTER_S);
    let (server, home) = (Server::playing([down, page(&[event(1)], "c1"), Step::Hang]).await, Home::new());
    let mut follower = home.start("seller", &server.url(), &["events", "--follow", "--timeout", "1"]);
    let line = BufReader::new(follower.stdout.take().unwrap()).lines().next_line().await.unwrap().unwrap();
    assert_eq!(lines(&line), [event(1)]);
    interrupt(&follower);
    let notes = stderr(&follower.wait_with_output().await.unwrap());
    assert!(notes.contains("no quorum") && notes.contains("following again"), "{notes}");
}

#[tokio::test]
async fn an_ended_session_or_an_expired_cursor_ends_a_follower_with_the_remedy() {
    for (status, refusal, remedy) in
        [(401, "invalid_session", "agora seller login"), (410, "cursor_expired", "--cursor now")]
    {
        let server = Server::playing([Step::problem(status, refusal, "no")]).await;
        let output = Home::new().run("seller", &server.url(), &["events", "--follow"]).await;
        assert!(code(&output) == 1 && stderr(&output).contains(remedy), "{}", stderr(&output));
    }
}
