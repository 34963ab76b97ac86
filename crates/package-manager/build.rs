//! Lists the files of the built-in catalog for `src/catalog/store.rs` to embed.

use std::path::{Path, PathBuf};
use std::{env, fs, io};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let root = Path::new(&env::var("CARGO_MANIFEST_DIR")?).join("../../catalog");
    println!("cargo::rerun-if-changed={}", root.display());
    let mut files = Vec::new();
    collect(&root, &mut files).map_err(|error| format!("cannot list the catalog: {error}"))?;
    files.sort();
    let mut table = String::new();
    for file in &files {
        let name = file.strip_prefix(&root)?;
        table.push_str(&format!("({name:?}, include_bytes!({file:?})),\n"));
    }
    let output = Path::new(&env::var("OUT_DIR")?).join("catalog.rs");
    Ok(fs::write(output, format!("&[\n{table}]"))?)
}

fn collect(directory: &Path, files: &mut Vec<PathBuf>) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name();
        if !entry.file_type()?.is_dir() {
            files.push(entry.path());
        } else if name != "__pycache__" && !name.as_encoded_bytes().starts_with(b".") {
            collect(&entry.path(), files)?;
        }
    }
    Ok(())
}
