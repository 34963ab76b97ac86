//! Lists the files of the built-in catalog for `src/catalog/store.rs` to embed.
//!
//! The earlier versions of a package in its `tests/` serve only its migration tests. The binary
//! gets just their digests, which the package's recorded results cover.

use std::path::{Path, PathBuf};
use std::{env, fs, io};

use sha2::{Digest as _, Sha256};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let root = Path::new(&env::var("CARGO_MANIFEST_DIR")?).join("../../catalog");
    println!("cargo::rerun-if-changed={}", root.display());
    let mut files = Vec::new();
    collect(&root, &mut files).map_err(|error| format!("cannot list the catalog: {error}"))?;
    files.sort();
    let (mut embedded, mut omitted) = (String::new(), String::new());
    for file in &files {
        let name = file.strip_prefix(&root)?;
        if is_of_earlier_version(&root, name) {
            let digest = Sha256::digest(fs::read(file)?);
            let hex = String::from_iter(digest.iter().map(|it| format!("{it:02x}")));
            omitted.push_str(&format!("({name:?}, \"sha256:{hex}\"),\n"));
        } else {
            embedded.push_str(&format!("({name:?}, include_bytes!({file:?})),\n"));
        }
    }
    let output = PathBuf::from(env::var("OUT_DIR")?);
    fs::write(output.join("catalog.rs"), format!("&[\n{embedded}]"))?;
    fs::write(output.join("omitted.rs"), format!("&[\n{omitted}]"))?;
    Ok(())
}

/// Whether a file is below `PACKAGE/tests/VERSION`, and that folder holds a package.
fn is_of_earlier_version(root: &Path, name: &Path) -> bool {
    let folder = PathBuf::from_iter(name.iter().take(3));
    name.iter().nth(1).is_some_and(|it| it == "tests")
        && root.join(folder).join("package.yaml").is_file()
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
