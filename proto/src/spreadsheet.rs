//! Escapes cells with a leading apostrophe, so that spreadsheets do not parse them as formulas, numbers or dates.

/// Escapes a cell. Some locales split at semicolons even inside quotes, so each such part is escaped.
pub fn escape(text: &str) -> String {
    let part = |part| format!("{}{part}", if needs_escape(part) { "'" } else { "" });
    text.split(';').map(part).collect::<Vec<_>>().join(";")
}

/// The inverse of [`escape`]. Other apostrophes, as in `'70s lamp`, stay.
pub fn unescape(cell: &str) -> String {
    let parts =
        cell.split(';').map(|part| part.strip_prefix('\'').filter(|rest| needs_escape(rest)).unwrap_or(part));
    parts.collect::<Vec<_>>().join(";")
}

fn needs_escape(text: &str) -> bool {
    let bare = text.trim_start_matches(|c: char| c.is_whitespace() || c == '"');
    let is_formula = bare.starts_with(['=', '+', '-', '@', '＝', '＋', '－', '＠']);
    let is_number = bare.parse().is_ok_and(f64::is_finite);
    // Such as the item id `3-17`, or the SKU `1/2`.
    let is_date = bare.starts_with(|c: char| c.is_ascii_digit())
        && bare.chars().all(|c| c.is_ascii_digit() || "-/.:".contains(c));
    is_formula || is_number || is_date || text.starts_with(['\'', '\t', '\r', '\n'])
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn any_text_is_read_back(text in "[0-9a'=;/. -]{0,8}") {
            prop_assert_eq!(unescape(&escape(&text)), text);
        }
    }
}
