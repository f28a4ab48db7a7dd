//! Splits a header into its words.

/// The words of `Sale price`, `sale_price` or `salePrice`, in lower case.
pub fn words(title: &str) -> Vec<String> {
    let (mut spaced, mut previous) = (String::new(), ' ');
    for c in title.chars() {
        spaced.extend((previous.is_lowercase() && c.is_uppercase()).then_some(' '));
        spaced.push(if c.is_alphabetic() { c } else { ' ' });
        previous = c;
    }
    spaced.split_whitespace().map(str::to_lowercase).collect()
}
