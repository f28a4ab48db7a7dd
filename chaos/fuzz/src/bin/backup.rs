//! Backup files: whatever loads can be audited and exported.

#![no_main]

use std::{env, io};

use agora_backup::{Archive, Books, Format, Table, export};
use sha2::{Digest, Sha256};

const HEADER_BYTES: usize = 12;
const TRAILER_BYTES: usize = 64;
const LEDGER_MAGIC_BYTES: usize = 24;

libfuzzer_sys::fuzz_target!(|file: &[u8]| {
    read(file);
    if let Some(repaired) = with_valid_checksums(file) {
        read(&repaired);
    }
});

fn read(file: &[u8]) {
    let Ok(mut archive) = Archive::from_stream(file, &env::temp_dir()) else { return };
    let _ = archive.config();
    let Ok(books) = Books::read(&mut archive) else { return };
    let _ = books.audit();
    for table in [Table::Items, Table::Accounts, Table::Purchases, Table::Charges, Table::Refunds] {
        export(&mut archive, table, Format::Csv, &mut io::sink()).expect("a backup that loads is exported");
    }
}

/// Without this, no mutation would reach the sections.
fn with_valid_checksums(file: &[u8]) -> Option<Vec<u8>> {
    let (content, trailer) = file.split_last_chunk::<TRAILER_BYTES>()?;
    let (lengths, _) = trailer.as_chunks::<8>();
    let [config, ledger] = [lengths[0], lengths[1]].map(|length| u64::from_be_bytes(length) as usize);
    let mut file = [content, lengths[..4].as_flattened()].concat();
    let start = HEADER_BYTES.saturating_add(config);
    if let Some(frames) = file.get_mut(start.saturating_add(LEDGER_MAGIC_BYTES)..start.saturating_add(ledger))
    {
        repair_ledger(frames);
    }
    let checksum = Sha256::digest(&file);
    file.extend(checksum);
    Some(file)
}

fn repair_ledger(frames: &mut [u8]) {
    let (mut checksum, mut start) = (crc32fast::Hasher::new(), 0_usize);
    while let Some(&length) = frames[start..].first_chunk::<4>() {
        let end = start + 4 + u32::from_be_bytes(length) as usize;
        if end + 4 > frames.len() {
            break;
        }
        checksum.update(&frames[start..end]);
        frames[end..end + 4].copy_from_slice(&checksum.clone().finalize().to_be_bytes());
        start = end + 4;
    }
}
