//! Prints errors to standard error, as JSON or as text with a hint on what to do.

use std::ffi::OsStr;

use super::failure::{CliError, DONE, USAGE};
use super::output::note;
use super::program::Metadata;
use super::table::printable;
use crate::Error;

/// Prints the error, and returns its exit code.
pub(super) fn error(error: &CliError, metadata: &Metadata, json: bool) -> u8 {
    if json {
        note(&error.json().to_string());
    } else {
        note(&format!("error: {}", printable(&error.to_string())));
        if let Some(hint) = hint(error, metadata) {
            note(&format!("  {hint}"));
        }
    }
    error.exit_code()
}

/// Looks for `--json` in arguments that failed to parse.
pub(super) fn wants_json(args: &[impl AsRef<OsStr>]) -> bool {
    args.iter().map(AsRef::as_ref).take_while(|arg| *arg != "--").any(|arg| arg == "--json")
}

/// Prints an argument error or the requested help, and returns the exit code.
pub(super) fn usage(error: &clap::Error, metadata: &Metadata, json: bool) -> u8 {
    let is_help = !error.use_stderr();
    if json && !is_help {
        self::error(&CliError::Local(in_one_line(error)), metadata, json);
    } else {
        // There is nowhere left to report a failure to print.
        drop(error.print());
    }
    if is_help { DONE } else { USAGE }
}

/// The message without clap's usage and help footer.
fn in_one_line(error: &clap::Error) -> String {
    let text = error.to_string();
    let rest = ["\n\nUsage:", "\n\nFor more information"].iter().filter_map(|rest| text.find(rest));
    let wrong = text.get(..rest.min().unwrap_or(text.len())).unwrap_or(&text);
    wrong.trim_start_matches("error: ").split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Suggests the user's next step.
fn hint(error: &CliError, metadata: &Metadata) -> Option<String> {
    let name = metadata.name;
    match error {
        CliError::BadFile { problems, count } => {
            let more = (*count > problems.len()).then(|| format!("and {} more", count - problems.len()));
            let lines = problems.iter().map(|problem| printable(&problem.to_string()));
            Some(lines.chain(more).collect::<Vec<_>>().join("\n  "))
        }
        CliError::Call(Error::Unavailable(failure)) if failure.code == Some("rate_limited") => {
            Some("Nothing was done. Try again later.".to_owned())
        }
        CliError::PaymentsDown(_) => {
            let unchanged = "Nothing was bought, and the cart is unchanged. Try again later.";
            Some(format!("Payments are down. {}", error.key().map_or(unchanged.to_owned(), retry_hint)))
        }
        CliError::Unfinished(_) => Some("Run it again to import the rest; no stock is doubled.".to_owned()),
        CliError::NotLoggedIn(_) => refusal("missing_token", None, name),
        CliError::Call(Error::Refused { code, field, .. }) => {
            let first_attempt =
                error.key().map(|key| format!("An earlier attempt had no answer. {}", retry_hint(key)));
            let hints = [refusal(code, field.as_deref(), name), first_attempt];
            hints.into_iter().flatten().reduce(|first, second| format!("{first}\n  {second}"))
        }
        CliError::Call(Error::Unavailable(failure)) if failure.code.is_some() => {
            Some("Nothing was done. Try again later; `agora status` shows what is down.".to_owned())
        }
        CliError::BadCertificate(_) => Some(
            "Nothing was sent. Check the server's name, and give a private CA with --ca-cert.".to_owned(),
        ),
        CliError::Call(Error::Unavailable(_)) => Some(format!(
            "Nothing was done. Is the cluster up (`agora up`)? Name its {name} frontends with --server or {}.",
            metadata.servers_variable
        )),
        CliError::Call(Error::OutcomeUnknown(_)) | CliError::Interrupted { key: Some(_) } => {
            error.key().map(retry_hint)
        }
        CliError::Call(Error::BadAnswer(_)) => {
            Some(format!("Is this a {name} frontend of the marketplace, of this version? See --server."))
        }
        CliError::Call(Error::Configuration(_))
        | CliError::Local(_)
        | CliError::NotWritten(_)
        | CliError::Interrupted { key: None } => None,
    }
}

fn retry_hint(key: &str) -> String {
    format!(
        "It may or may not have been done. Repeat the command with --idempotency-key {key} to apply it exactly once."
    )
}

/// Maps an API field to its command-line name.
fn argument_name(field: &str) -> String {
    match field {
        "card.name" => "--card-name".to_owned(),
        "card.number" => "--card-number".to_owned(),
        "card.expiry" => "--expiry".to_owned(),
        "card.security_code" => "--security-code".to_owned(),
        "tags" => "--tag".to_owned(),
        "sku" | "title" | "description" | "image_url" | "category_name" | "tracking" => {
            format!("--{}", field.replace('_', "-"))
        }
        field => match field.strip_prefix("ship_to.") {
            Some(part) => format!("--ship-{}", part.replace('_', "-")),
            None => format!("`{field}`"),
        },
    }
}

fn list_orders(name: &str) -> &'static str {
    if name == "buyer" { "agora buyer purchases" } else { "agora seller sales" }
}

fn refusal(code: &str, field: Option<&str>, name: &str) -> Option<String> {
    let text = match code {
        "missing_token" => format!("Log in first: agora {name} login USERNAME"),
        "invalid_session" => format!(
            "The session has ended (sessions expire after five idle minutes), or belongs to another \
             cluster. Log in again: agora {name} login USERNAME"
        ),
        "bad_credentials" => format!("Check the username and the password. No account yet? agora {name} create-account USERNAME"),
        "username_taken" => "Choose another username.".to_owned(),
        "not_found" | "method_not_allowed" => format!(
            "The server has no such call. Is it one of the marketplace's {name} frontends, and of this version? See --server."
        ),
        "item_not_found" => match name {
            "buyer" => "See what is on sale: agora buyer search".to_owned(),
            _ => "See what you have on sale: agora seller items".to_owned(),
        },
        "not_in_cart" => "See what is in the cart: agora buyer cart".to_owned(),
        "cart_empty" => "Add an item first: agora buyer add ITEM_ID".to_owned(),
        "insufficient_stock" if name == "buyer" => "See how many units are on sale: agora buyer item ITEM_ID".to_owned(),
        "insufficient_stock" => "See how many units are on sale: agora seller items".to_owned(),
        "saved_cart_conflict" => {
            "Another session has changed or bought the saved cart, or is paying: see `agora buyer purchases`. To take \
             the saved cart, log in again. To keep this one, run `agora buyer save --expected-version N` with the version that \
             `agora buyer cart` shows."
                .to_owned()
        }
        "purchase_conflict" => "Another purchase of this session is in flight. Check its outcome: agora buyer purchases".to_owned(),
        "purchase_not_found" => format!("Check the purchase's id and the item's: {}", list_orders(name)),
        "status_conflict" if name == "buyer" => {
            format!("Only a paid line can be cancelled; its seller can refund a shipped one. See its status: {}", list_orders(name))
        }
        "status_conflict" => {
            format!("Only a paid line can be shipped, only a shipped one corrected, and only those two refunded. See its status: {}", list_orders(name))
        }
        "purchase_required" => "This marketplace takes feedback only on items that you bought.".to_owned(),
        "purchase_failed" => "Nothing was bought, and the cart is unchanged. Try again later, without --idempotency-key.".to_owned(),
        "price_changed" => "See the cart as it is now, then buy again: agora buyer cart".to_owned(),
        "payment_declined" => "Nothing was bought, and the cart is unchanged. Try again, or use another card.".to_owned(),
        "wrong_role" => format!(
            "Is the server one of the marketplace's {name} frontends? See --server. If it is, log in as a {name}: agora {name} login USERNAME"
        ),
        "idempotency_key_reused" => "This key was used with different parameters (for a purchase, maybe another name or number on the \
         card, or another address). Repeat that call exactly to get its outcome; for a new call, omit --idempotency-key."
                .to_owned(),
        "idempotency_key_expired" => "Check whether the first call took effect before you run the command without --idempotency-key.".to_owned(),
        "cursor_expired" => "Events may have been missed. To resynchronize: remove the cursor file, if any; run `agora seller events \
         --cursor now --cursor-file FILE`; read `agora seller sales --all`; then follow from that file."
                .to_owned(),
        "invalid_field" if field == Some("cursor") => {
            "The cursor is garbled, or belongs to another list or user. Check --cursor, or the cursor file if you gave one.".to_owned()
        }
        "invalid_field" => format!("Fix {} and try again.", argument_name(field?)),
        _ => return None,
    };
    Some(text)
}
