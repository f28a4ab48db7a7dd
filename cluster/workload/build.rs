//! Passes the optimization level to the crate, since no `cfg` tells it.

fn main() -> Result<(), std::env::VarError> {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-env=AGORA_OPT_LEVEL={}", std::env::var("OPT_LEVEL")?);
    Ok(())
}
