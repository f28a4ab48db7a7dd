//! The time and the peak memory of reading a Shopify export: `cargo bench -p agora-catalog --bench read -- ROWS`.

use std::error::Error;
use std::fmt::Write;
use std::time::{Duration, Instant};

use agora_catalog::{Import, ImportOptions};

const RUN: Duration = Duration::from_secs(10);
const VARIANTS: [&str; 4] = ["S", "M", "L", "XL"];

fn export(rows: usize) -> Result<String, std::fmt::Error> {
    let mut file = "Handle,Title,Body (HTML),Type,Tags,Published,Option1 Name,Option1 Value,Variant SKU,\
                    Variant Inventory Tracker,Variant Inventory Qty,Variant Price,Image Src\n"
        .to_owned();
    let body = "<p>Cut from <b>waxed cotton</b>, and lined with flannel.</p>".repeat(16);
    for (row, size) in (0..rows).zip(VARIANTS.iter().cycle()) {
        let (n, stock) = (row / VARIANTS.len(), format!("{size},S{row},shopify,5,98.00"));
        if row % VARIANTS.len() == 0 {
            let product = format!("Field Coat {n},\"{body}\",Type {},\"Rain, Outerwear\",true,Size", n % 50);
            writeln!(file, "coat-{n},{product},{stock},https://img.example/{n}.jpg")?;
        } else {
            writeln!(file, "coat-{n},,,,,,,{stock},")?;
        }
    }
    Ok(file)
}

fn main() -> Result<(), Box<dyn Error>> {
    let rows = std::env::args().find_map(|argument| argument.parse().ok()).unwrap_or(10_000);
    let (file, began, mut reads) = (export(rows)?, Instant::now(), 0);
    while began.elapsed() < RUN {
        let import = Import::read(file.as_bytes(), &ImportOptions::default())?;
        assert_eq!(import.offers.len(), rows);
        reads += 1;
    }
    let each = began.elapsed() / reads;
    let status = std::fs::read_to_string("/proc/self/status")?;
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap_or_default().trim();
    println!("{rows} rows, {} bytes: {each:.2?} a read, peak memory {peak}", file.len());
    Ok(())
}
