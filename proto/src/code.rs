//! The text form of refusal codes, and constructors for refusals.

use std::fmt;

use crate::common::{Code, Refusal};

impl Code {
    /// The stable text of the code: `CODE_ITEM_NOT_FOUND` is `item_not_found`.
    pub fn text(self) -> String {
        self.as_str_name().trim_start_matches("CODE_").to_ascii_lowercase()
    }
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text())
    }
}

impl Refusal {
    /// A refusal that names no field.
    pub fn new(code: Code, detail: impl Into<String>) -> Self {
        Refusal { code: code.into(), detail: detail.into(), field: String::new() }
    }

    /// `unavailable`: the call is newer than the cluster version in force.
    pub fn upgrade_pending() -> Self {
        Refusal::needs_version(4)
    }

    /// `unavailable`, until this cluster version is in force.
    pub fn needs_version(version: u32) -> Self {
        let detail = format!(
            "this needs cluster version {version}: finish upgrading the database nodes (see `agora status`)"
        );
        Refusal::new(Code::Unavailable, detail)
    }

    /// `invalid_field`, with the field's name and the constraint that it violates.
    pub fn field(field: impl Into<String>, detail: impl Into<String>) -> Self {
        Refusal { code: Code::InvalidField.into(), detail: detail.into(), field: field.into() }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.code(), self.detail)
    }
}

impl std::error::Error for Refusal {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_have_stable_texts() {
        assert_eq!(Code::ItemNotFound.text(), "item_not_found");
    }
}
