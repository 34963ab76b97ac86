//! Generates from `wit/` what the SDKs for Rust, C, Go and Java stand on:
//! `cargo run -p kelson-sdk-bindings`.
//!
//! What it writes is checked in, so that an author needs no generator; its test says when that is
//! not what the scheduler API gives any more.

mod go;
mod java;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use wit_bindgen_core::wit_parser::Resolve;
use wit_bindgen_core::{Files, WorldGenerator};

fn main() -> Result<()> {
    for (path, content) in generated()? {
        let folder = path.parent().context("a file has a folder")?;
        std::fs::create_dir_all(folder)?;
        // Rewriting an unchanged file would rebuild everything that embeds it.
        if !std::fs::read(&path).is_ok_and(|there| there == content) {
            std::fs::write(&path, content)?;
        }
    }
    Ok(())
}

/// Each file with what it is to hold.
fn generated() -> Result<BTreeMap<PathBuf, Vec<u8>>> {
    let sdk = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let c = wit_bindgen_c::Opts {
        no_object_file: true,
        ..Default::default()
    };
    let go = wit_bindgen_go::Opts {
        format: wit_bindgen_go::Format::False,
        pkg_name: Some("github.com/kelson/kelson/sdk/go/internal/generated".to_owned()),
        ..Default::default()
    };
    let rust = wit_bindgen_rust::Opts {
        format: true,
        additional_derive_attributes: vec!["serde::Deserialize".to_owned()],
        pub_export_macro: true,
        default_bindings_module: Some("kelson_sdk::__generated".to_owned()),
        export_macro_name: Some("export_generated".to_owned()),
        ..Default::default()
    };
    let cheat = wit_bindgen_rust::Opts {
        format: true,
        generate_all: true,
        ..Default::default()
    };
    let generators: [(&str, &str, Box<dyn WorldGenerator>); 4] = [
        ("../wit", "rust/generated", Box::new(rust.build())),
        ("../wit", "c/generated", c.build()),
        ("../wit", "go/internal/generated", go.build()),
        // A component of the tests, which imports what the scheduler API does not give.
        (
            "../tests/components/cheat/wit",
            "../tests/components/cheat/generated",
            Box::new(cheat.build()),
        ),
    ];
    let mut all = BTreeMap::new();
    for (wit, folder, mut generator) in generators {
        let mut resolve = Resolve::default();
        let (package, _) = resolve.push_path(sdk.join(wit))?;
        let world = resolve.select_world(&[package], None)?;
        let mut files = Files::default();
        generator.generate(&mut resolve, world, &mut files)?;
        for (name, content) in files.iter() {
            if folder.starts_with("go/") {
                for (name, content) in go::files(name, std::str::from_utf8(content)?)? {
                    all.insert(sdk.join(folder).join(name), content.into_bytes());
                }
            } else {
                all.insert(sdk.join(folder).join(name), content.to_vec());
            }
        }
    }
    let mut resolve = Resolve::default();
    let (package, _) = resolve.push_path(sdk.join("../wit"))?;
    for (path, content) in java::files(&resolve, resolve.select_world(&[package], None)?)? {
        all.insert(sdk.join(path), content.into_bytes());
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    #[test]
    fn what_is_checked_in_is_what_the_scheduler_api_gives() -> anyhow::Result<()> {
        if std::env::var_os("KELSON_BLESS").is_some() {
            super::main()?;
        }
        for (path, content) in super::generated()? {
            assert!(
                std::fs::read(&path).is_ok_and(|there| there == content),
                "{} is behind wit/: cargo run -p kelson-sdk-bindings",
                path.display()
            );
        }
        Ok(())
    }
}
