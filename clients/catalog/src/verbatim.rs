//! Reads the items of `agora export` byte for byte, so that an update with a backup restores them exactly.
//!
//! A row is read like any other first, which checks it and tidies its texts. A text then gets its original form back,
//! if the marketplace accepts that.

use agora_proto::limits::{
    DESCRIPTION_CHARS, IMAGE_URL_CHARS, ITEM_NAME_CHARS, SKU_CHARS, TAG_CHARS, TAGS, TITLE_CHARS,
};
use agora_proto::spreadsheet::unescape;
use agora_proto::text::is_blank;

use crate::field::Field;
use crate::header::Header;
use crate::sheet::Row;
use crate::{Offer, cells};

/// In the header of an export.
const SELLER_COLUMN: usize = 1;

pub fn restore(offer: &mut Offer, header: &Header, row: &Row) {
    offer.seller = row.untrimmed(SELLER_COLUMN).and_then(|cell| cell.parse().ok());
    let Offer { item, details, .. } = offer;
    let is_line = |text: &str, most| {
        text.chars().count() <= most && !is_blank(text) && !text.contains(char::is_control)
    };
    for (text, field, most) in [
        (&mut item.name, Field::Name, ITEM_NAME_CHARS),
        (&mut details.sku, Field::Sku, SKU_CHARS),
        (&mut details.title, Field::Title, TITLE_CHARS),
        (&mut details.image_url, Field::ImageUrl, IMAGE_URL_CHARS),
        (&mut details.description, Field::Description, DESCRIPTION_CHARS),
    ] {
        let cell = unescape(header.position(field).and_then(|at| row.untrimmed(at)).unwrap_or_default());
        let is_accepted = match field {
            Field::Description => {
                cell.chars().count() <= most
                    && !cell.contains(|c: char| c.is_control() && !"\n\r\t".contains(c))
            }
            _ => is_line(&cell, most),
        };
        // Not so if the text was cut, completed or left out.
        let is_as_read = cells::lines(&unescape(header.cell(row, field))) == cells::lines(text);
        if is_accepted && is_as_read {
            *text = cell;
        }
    }
    let tags = cells::list(header.cell(row, Field::Tags));
    if !offer.is_branded && tags.len() <= TAGS && tags.iter().all(|tag| is_line(tag, TAG_CHARS)) {
        (offer.own_tags, offer.details.tags) = (tags.len(), tags);
    }
}
