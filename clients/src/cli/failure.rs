//! CLI errors, their exit codes and their JSON form.

use agora_catalog::Problem;
use serde_json::json;

use crate::Error;

pub(super) const DONE: u8 = 0;
/// The server refused the call.
pub(super) const REFUSED: u8 = 1;
/// Invalid arguments, or a local failure.
pub(super) const USAGE: u8 = 2;
/// The marketplace is unavailable, or the outcome is unknown.
pub(super) const UNAVAILABLE: u8 = 3;
/// The call succeeded, but writing its output failed.
pub(super) const NOT_WRITTEN: u8 = 4;
/// 128 + SIGINT, by shell convention.
pub(super) const INTERRUPTED: u8 = 130;

#[derive(Debug, thiserror::Error)]
pub(super) enum CliError {
    #[error(transparent)]
    Call(#[from] Error),
    /// An [`Error::Unavailable`] caused by the server's certificate.
    #[error(transparent)]
    BadCertificate(Error),
    /// An [`Error::Unavailable`] or [`Error::OutcomeUnknown`] caused by the financial service.
    #[error(transparent)]
    PaymentsDown(Error),
    /// A problem with the arguments or the environment. The message includes the remedy.
    #[error("{0}")]
    Local(String),
    /// An invalid import file: its first problems, and the total count.
    #[error("nothing was imported; problems in the file: {count}")]
    BadFile { problems: Vec<Problem>, count: usize },
    /// Some of an import's calls may have taken effect.
    #[error("the import stopped: {0}")]
    Unfinished(Error),
    /// With the server that the session's token was kept from, if that is the reason.
    #[error("not logged in{}", .0.as_ref().map(|at| format!(" at {at}: the session is another server's")).unwrap_or_default())]
    NotLoggedIn(Option<String>),
    /// Writing to standard output failed, for example on a full disk.
    #[error("the call succeeded, but its output can't be written: {0}")]
    NotWritten(std::io::Error),
    #[error("interrupted")]
    Interrupted { key: Option<String> },
}

impl CliError {
    pub fn exit_code(&self) -> u8 {
        match self {
            CliError::Call(error) if error.may_have_happened() => UNAVAILABLE,
            CliError::Call(Error::Refused { .. }) | CliError::NotLoggedIn(_) => REFUSED,
            CliError::Call(Error::Configuration(_)) | CliError::Local(_) | CliError::BadFile { .. } => USAGE,
            CliError::Call(Error::Unavailable(_) | Error::OutcomeUnknown(_) | Error::BadAnswer(_)) => {
                UNAVAILABLE
            }
            CliError::BadCertificate(_) | CliError::PaymentsDown(_) | CliError::Unfinished(_) => UNAVAILABLE,
            CliError::NotWritten(_) => NOT_WRITTEN,
            CliError::Interrupted { .. } => INTERRUPTED,
        }
    }

    /// The idempotency key to retry with, if the outcome is unknown.
    pub fn key(&self) -> Option<&str> {
        match self {
            CliError::Call(Error::OutcomeUnknown(failure))
            | CliError::PaymentsDown(Error::OutcomeUnknown(failure)) => failure.key.as_deref(),
            CliError::Call(error @ Error::Refused { repeated, .. }) if error.may_have_happened() => {
                repeated.as_deref()
            }
            CliError::Interrupted { key } => key.as_deref(),
            _ => None,
        }
    }

    pub fn json(&self) -> serde_json::Value {
        let mut error = json!({ "detail": self.to_string(), "exit_code": self.exit_code() });
        error["code"] = match self {
            CliError::Call(Error::Refused { code, .. }) => code.as_str().into(),
            CliError::Call(Error::Unavailable(failure)) => failure.code.unwrap_or("unavailable").into(),
            CliError::Call(Error::OutcomeUnknown(_))
            | CliError::PaymentsDown(Error::OutcomeUnknown(_))
            | CliError::Unfinished(_) => "outcome_unknown".into(),
            CliError::Call(Error::BadAnswer(_)) => "bad_answer".into(),
            CliError::Call(Error::Configuration(_)) | CliError::Local(_) => "usage".into(),
            CliError::BadCertificate(_) | CliError::PaymentsDown(_) => "unavailable".into(),
            CliError::BadFile { .. } => "invalid_file".into(),
            CliError::NotLoggedIn(_) => "missing_token".into(),
            CliError::NotWritten(_) => "not_written".into(),
            CliError::Interrupted { .. } => "interrupted".into(),
        };
        if let CliError::Call(Error::Refused { status, detail, field, .. }) = self {
            error["status"] = (*status).into();
            error["detail"] = detail.as_str().into();
            error["field"] = field.as_deref().into();
        }
        if let CliError::BadFile { problems, .. } = self {
            error["problems"] = json!(problems);
        }
        if let Some(key) = self.key() {
            error["idempotency_key"] = key.into();
        }
        json!({ "error": error })
    }
}
