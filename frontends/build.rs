//! Lists the files to embed: the scripts, styles and images of `web/`, and Swagger UI from its crate.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::{env, fs, io};

const SWAGGER_UI: [&str; 4] = ["dist/swagger-ui-bundle.js", "dist/swagger-ui.css", "LICENSE", "NOTICE"];

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=web");
    let out = PathBuf::from(env::var("OUT_DIR")?);
    let mut rows = Vec::new();
    list(Path::new("web"), &mut rows)?;
    for wanted in SWAGGER_UI {
        let name = wanted.trim_start_matches("dist/");
        fs::write(out.join(name), unpack(wanted)?)?;
        rows.push(row(&format!("swagger/{name}"), "OUT_DIR", name));
    }
    rows.sort();
    Ok(fs::write(out.join("assets.rs"), format!("&[{}]", rows.join(",")))?)
}

fn unpack(path: &str) -> Result<Vec<u8>, Box<dyn Error>> {
    let archive = rawzip::ZipArchive::from_slice(utoipa_swagger_ui_vendored::SWAGGER_UI_VENDORED)?;
    let mut entries = archive.entries();
    while let Some(entry) = entries.next_entry()? {
        if entry.file_path().as_ref().ends_with(path.as_bytes()) {
            let file = archive.get_entry(entry.wayfinder())?;
            if file.data().len() as u64 == entry.uncompressed_size_hint() {
                return Ok(file.data().to_vec());
            }
            return Ok(
                miniz_oxide::inflate::decompress_to_vec(file.data()).map_err(|error| error.to_string())?
            );
        }
    }
    Err(format!("Swagger UI has no {path}").into())
}

fn list(directory: &Path, rows: &mut Vec<String>) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if path.is_dir() {
            list(&path, rows)?;
        } else if matches!(path.extension().and_then(|it| it.to_str()), Some("js" | "css" | "svg")) {
            let path = path.to_string_lossy();
            rows.push(row(path.trim_start_matches("web/"), "CARGO_MANIFEST_DIR", &path));
        }
    }
    Ok(())
}

fn row(name: &str, root: &str, path: &str) -> String {
    format!("({name:?}, include_bytes!(concat!(env!({root:?}), '/', {path:?})))")
}
