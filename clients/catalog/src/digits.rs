//! Normalizes the digits and signs of other scripts, so that parsers only need to know ASCII.

/// Replaces full-width forms and Arabic digits. NFKC would also turn `²` into a digit.
pub(crate) fn ascii_digits(text: &str) -> String {
    let shifted =
        |c: char, from: char, to: char| char::from_u32(c as u32 - from as u32 + to as u32).unwrap_or(c);
    let replace = |c| match c {
        '！'..='～' => shifted(c, '！', '!'),
        '\u{660}'..='\u{669}' => shifted(c, '\u{660}', '0'),
        '\u{6f0}'..='\u{6f9}' => shifted(c, '\u{6f0}', '0'),
        '\u{66b}' => '.',
        '\u{66c}' => ',',
        '￥' => '¥',
        '￦' => '₩',
        _ => c,
    };
    text.chars().map(replace).collect()
}
