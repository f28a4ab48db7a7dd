//! Account and session commands, shared by both roles.

use std::io::IsTerminal;

use serde_json::json;

use super::arguments::Account;
use super::failure::CliError;
use super::output::{Output, note};
use super::program::Program;
use super::prompt::{new_secret, secret};
use super::session_file::{SessionFile, StoredSession};
use crate::model::NewAccount;
use crate::{Client, Error};

/// An account command whose prompts have all been answered.
#[derive(Clone)]
pub(super) enum AccountCall {
    Create(NewAccount),
    Login { username: String, password: String },
    Logout { everywhere: bool },
    ChangePassword { current: String, new: String },
    Close { password: String },
    Whoami,
}

impl Account {
    pub fn prompts_for_new_password(&self) -> bool {
        let lacks = matches!(
            self,
            Account::Create { password: None, .. } | Account::ChangePassword { new_password: None, .. }
        );
        lacks && std::io::stdin().is_terminal()
    }

    pub fn prompt(self) -> Result<AccountCall, CliError> {
        Ok(match self {
            Account::Create { username, display_name, password } => {
                let password = new_secret(password, "password")?;
                let display_name = display_name.unwrap_or_else(|| username.clone());
                AccountCall::Create(NewAccount { username, password, display_name })
            }
            Account::Login { username, password } => {
                AccountCall::Login { username, password: secret(password, "password")? }
            }
            Account::Logout { everywhere } => AccountCall::Logout { everywhere },
            Account::ChangePassword { password, new_password } => AccountCall::ChangePassword {
                current: secret(password, "current password")?,
                new: new_secret(new_password, "new password")?,
            },
            Account::Close { password } => {
                AccountCall::Close { password: secret(password, "password (to close the account for good)")? }
            }
            Account::Whoami => AccountCall::Whoami,
        })
    }
}

impl AccountCall {
    /// Prompts again if the new password was refused: only the server knows the minimum length.
    pub fn prompt_again(&mut self, error: &CliError) -> Result<bool, CliError> {
        let CliError::Call(Error::Refused { field: Some(field), detail, .. }) = error else {
            return Ok(false);
        };
        let password = match (self, field.as_str()) {
            (AccountCall::Create(account), "password") => &mut account.password,
            (AccountCall::ChangePassword { new, .. }, "new_password") => new,
            _ => return Ok(false),
        };
        note(&detail.escape_debug().to_string());
        *password = new_secret(None, &field.replace('_', " "))?;
        Ok(true)
    }

    pub fn is_write(&self) -> bool {
        !matches!(self, AccountCall::Whoami)
    }
}

pub(super) async fn run<P: Program>(
    client: &Client<P>,
    call: AccountCall,
    file: &SessionFile,
) -> Result<Output, CliError> {
    let role = P::METADATA.name;
    match call {
        AccountCall::Create(account) => {
            let id = client.create_account(&account).await?;
            let human = format!(
                "Created {role} {} with id {id}. Now log in: agora {role} login {}",
                account.username, account.username
            );
            Output::new(human, &json!({ format!("{role}_id"): id }))
        }
        AccountCall::Login { username, password } => {
            let (session, mut servers) = client.open_session(&username, &password, None).await?;
            servers.extend(client.servers().map(str::to_owned));
            let cart = P::after_login(client).await;
            let stored = StoredSession {
                username,
                user_id: session.user_id,
                token: session.token,
                servers: servers.into_iter().collect(),
                quote: client.quote.lock().map(|quote| quote.to_string()),
            };
            file.save(&stored)?;
            let human = format!("Logged in as {} ({role} {}).{cart}", stored.username, stored.user_id);
            let id = format!("{role}_id");
            Output::new(
                human,
                &json!({ "username": stored.username, id: stored.user_id, "idle_timeout_s": session.idle_timeout_s }),
            )
        }
        AccountCall::Logout { everywhere } => {
            let session = file.current().ok_or(CliError::NotLoggedIn(None))?;
            let username = &session.username;
            let outcome = if everywhere { client.logout_everywhere().await } else { client.logout().await };
            let human = match outcome {
                Ok(()) if everywhere => format!("Logged out {username} everywhere."),
                Ok(()) => format!("Logged out {username}."),
                // Success for a plain logout. With `--everywhere`, other sessions may still be open.
                Err(error) if !everywhere && error.code() == Some("invalid_session") => {
                    format!("The session of {username} had ended already.")
                }
                Err(error) => return Err(error.into()),
            };
            file.forget()?;
            Output::new(human, &json!({ "username": username }))
        }
        AccountCall::ChangePassword { current, new } => {
            client.change_password(&current, &new).await?;
            Output::new("The password is changed, and your other sessions have ended.", &json!({}))
        }
        AccountCall::Close { password } => {
            client.close_account(&password).await?;
            file.forget()?;
            Output::new("The account is closed.", &json!({}))
        }
        AccountCall::Whoami => {
            let session = file.current().ok_or(CliError::NotLoggedIn(None))?;
            let human = format!("{} ({role} {})", session.username, session.user_id);
            Output::new(
                human,
                &json!({ "username": session.username, format!("{role}_id"): session.user_id }),
            )
        }
    }
}
