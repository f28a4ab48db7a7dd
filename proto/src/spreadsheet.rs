//! Escapes cells with a leading apostrophe, so that spreadsheets do not parse them as formulas or numbers.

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
    is_formula || is_number || text.starts_with(['\'', '\t', '\r', '\n'])
}
