//! Ships each paid line of a seller's orders exactly once, even if this program is killed at any point.
//!
//! Run `AGORA_PASSWORD=… cargo run -p clients --example ship -- USERNAME CURSOR_FILE` against `agora up`. For other
//! ports or hosts, set `AGORA_SELLER_SERVERS` to comma-separated frontends.

use std::io::{ErrorKind, Write};
use std::time::Duration;
use std::{env, fs};

use agora_clients::model::{EventKind, EventStart};
use agora_clients::{ClientOptions, Error, SellerClient};

type Outcome = Result<(), Box<dyn std::error::Error>>;

/// Starts over from the cursor file after an outage, or when the session has ended.
#[tokio::main]
pub async fn main() -> Outcome {
    let (username, file) = env::args().nth(1).zip(env::args().nth(2)).ok_or("give USERNAME CURSOR_FILE")?;
    let password = env::var("AGORA_PASSWORD").map_err(|_| "set AGORA_PASSWORD")?;
    let servers = env::var("AGORA_SELLER_SERVERS").unwrap_or("127.0.0.1:8101,127.0.0.1:8102".into());
    let servers = servers.split(',').map(|server| server.trim().to_owned()).collect();
    let seller = SellerClient::new(servers, ClientOptions::default())?;
    while let Err(error) = ship(&seller, &username, &password, &file).await {
        match error.downcast_ref() {
            Some(Error::Refused { code, .. }) if code == "invalid_session" => seller.set_token(None),
            Some(Error::Unavailable(_) | Error::OutcomeUnknown(_)) => eprintln!("{error}; retrying"),
            _ => return Err(error),
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    Ok(())
}

async fn ship(seller: &SellerClient, username: &str, password: &str, file: &str) -> Outcome {
    if seller.token().is_none() {
        seller.login(username, password).await?;
    }
    let mut events = seller.follow_events(match fs::read_to_string(file) {
        Ok(cursor) => EventStart::After(cursor.trim().to_owned()),
        Err(error) if error.kind() == ErrorKind::NotFound => EventStart::Oldest,
        Err(error) => return Err(error.into()),
    });
    loop {
        let event = events.next().await?;
        if event.kind == EventKind::Paid {
            // A kill before the cursor is saved repeats this event. Its key is then the same, so the call takes
            // effect once. A call to a carrier would need such a key too.
            let line = format!("{}/{}", event.purchase_id, event.item_id);
            let once = seller.with_key(format!("ship/{line}"));
            match once.ship(&event.purchase_id, event.item_id, None).await {
                Ok(_) => println!("{line} is shipped"),
                // It was cancelled meanwhile, or shipped so long ago that the key is forgotten.
                Err(error) if error.code() == Some("status_conflict") => println!("{line} needs no shipping"),
                Err(error) => return Err(error.into()),
            }
        }
        // The rename is atomic, so the file always holds a whole cursor. An older one only causes repeats.
        let mut new = fs::File::create(format!("{file}.new"))?;
        new.write_all(event.id.as_bytes())?;
        new.sync_all()?;
        fs::rename(format!("{file}.new"), file)?;
    }
}
