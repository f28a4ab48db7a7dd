//! The record encoding of checkpoints and the journal: a key and a value, each length-prefixed.

/// Appends a record.
#[inline]
pub(super) fn put(key: &[u8], value: &[u8], bytes: &mut Vec<u8>) {
    put_field(key, bytes);
    put_field(value, bytes);
}

/// Decodes the record at `at` and advances past it. `None` if there is no complete record.
#[inline]
pub(super) fn take<'a>(bytes: &'a [u8], at: &mut usize) -> Option<(&'a [u8], &'a [u8])> {
    Some((take_field(bytes, at)?, take_field(bytes, at)?))
}

/// Appends a field, prefixed with its length as a varint.
#[inline]
pub(super) fn put_field(field: &[u8], bytes: &mut Vec<u8>) {
    let mut length = field.len();
    while length >= 0x80 {
        bytes.push(length as u8 | 0x80);
        length >>= 7;
    }
    bytes.push(length as u8);
    bytes.extend_from_slice(field);
}

/// Decodes the field at `at` and advances past it.
#[inline]
pub(super) fn take_field<'a>(bytes: &'a [u8], at: &mut usize) -> Option<&'a [u8]> {
    let mut byte = *bytes.get(*at)?;
    let (mut length, mut shift) = (usize::from(byte & 0x7f), 7);
    *at += 1;
    while byte >= 0x80 {
        byte = *bytes.get(*at)?;
        *at += 1;
        length |= usize::from(byte & 0x7f).checked_shl(shift)?;
        shift += 7;
    }
    let end = at.checked_add(length)?;
    let field = bytes.get(*at..end)?;
    *at = end;
    Some(field)
}
