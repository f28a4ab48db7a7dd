//! Carries what a purchase expects in its idempotency key. A retry shows no cart, which may be empty by then, but it must
//! repeat the first request exactly.
//!
//! The key that the user sees is `UNIQUE-for-TOTAL-of-VERSION_ITEMxUNITS_…`. The part from `-of-` on is not sent as the
//! key, because 100 lines do not fit into one.

use agora_proto::system::Sequence;

use crate::cli::failure::CliError;
use crate::cli::program::KeySuffix;
use crate::model::Expected;

const BEFORE_TOTAL: &str = "-for-";
const BEFORE_CART: &str = "-of-";

pub(super) fn suffix(expected: &Expected) -> KeySuffix {
    let sent = expected.total.map(|total| format!("{BEFORE_TOTAL}{total}"));
    let cart = expected.saved_version.zip(expected.lines.as_ref()).map(|(version, lines)| {
        let lines: String = lines.iter().map(|(item, units)| format!("_{item}x{units}")).collect();
        format!("{BEFORE_CART}{version}{lines}")
    });
    KeySuffix { sent: sent.unwrap_or_default(), only_shown: cart.unwrap_or_default() }
}

/// The key to send, and what the purchase expects. A key that this CLI did not generate says nothing.
pub(super) fn read(key: &str) -> Result<(&str, Expected), CliError> {
    let is_ours =
        |key: &str| Sequence::of_key(key.as_bytes()).is_some() || uuid::Uuid::try_parse(key).is_ok();
    let (sent, cart) = key.split_once(BEFORE_CART).map_or((key, None), |(sent, cart)| (sent, Some(cart)));
    let parts = sent.split_once(BEFORE_TOTAL).filter(|(unique, _)| is_ours(unique));
    let Some(total) = parts.and_then(|(_, total)| total.parse().ok()) else {
        return Ok((key, Expected::default()));
    };
    let incomplete = || CliError::Local("--idempotency-key is incomplete: copy all of it".into());
    let expected = cart.map_or(Some(Expected::default()), read_cart).ok_or_else(incomplete)?;
    Ok((sent, Expected { total: Some(total), ..expected }))
}

fn read_cart(text: &str) -> Option<Expected> {
    let (version, lines) = text.split_once('_')?;
    let lines = lines.split('_').map(|line| {
        let (item, units) = line.split_once('x')?;
        Some((item.parse().ok()?, units.parse().ok()?))
    });
    Some(Expected {
        total: None,
        lines: Some(lines.collect::<Option<_>>()?),
        saved_version: Some(version.parse().ok()?),
    })
}

#[cfg(test)]
mod tests {
    use rand::prelude::*;

    use super::*;
    use crate::{Cents, ItemId};

    const UNIQUE: &str = "0e1b7a52-5f0c-4a43-9d55-0c1f6f5a2b11";

    #[test]
    fn any_cart_comes_back_and_a_key_that_was_cut_in_its_cart_is_never_sent_as_another() {
        let mut random = StdRng::seed_from_u64(1);
        for count in 1..=100 {
            let line = |_| {
                (
                    ItemId { category: random.random_range(0..99), number: random.random_range(1..9999) },
                    random.random_range(1..999),
                )
            };
            let lines = Some((0..count).map(line).collect());
            let expected = Expected {
                total: Some(Cents(random.random_range(1..1 << 30))),
                lines,
                saved_version: Some(random.random()),
            };
            let KeySuffix { sent, only_shown } = suffix(&expected);
            let sent = format!("{UNIQUE}{sent}");
            let key = format!("{sent}{only_shown}");
            assert_eq!(read(&key).unwrap(), (&sent[..], expected));
            let cut = &key[..random.random_range(sent.len() + BEFORE_CART.len()..key.len())];
            assert!(read(cut).ok().is_none_or(|(key, _)| key == sent), "{cut}");
        }
    }

    #[test]
    fn a_key_without_a_cart_is_sent_whole() {
        let with_total = format!("{UNIQUE}-for-1.50");
        assert_eq!(
            read(&with_total).unwrap(),
            (&with_total[..], Expected { total: Some(Cents(150)), ..Expected::default() })
        );
        for chosen in [UNIQUE, "gift-for-12-of-3_1-1x1", &format!("{UNIQUE}-for-ada-of-leith")] {
            assert_eq!(read(chosen).unwrap(), (chosen, Expected::default()));
        }
    }
}
