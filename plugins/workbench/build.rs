//! Lists the SDKs and their templates for `src/project/embedded.rs` to embed.

#[path = "src/project/files.rs"]
mod files;

use std::error::Error;
use std::path::{Path, PathBuf};

fn main() -> Result<(), Box<dyn Error>> {
    let root = Path::new(&std::env::var("CARGO_MANIFEST_DIR")?).join("../..");
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    for source in ["sdk", "Cargo.toml"] {
        println!("cargo::rerun-if-changed={}", root.join(source).display());
    }
    let read = |file: &str| std::fs::read_to_string(root.join(file));
    let alone = standing_alone(&read("sdk/rust/Cargo.toml")?, &read("Cargo.toml")?)?;
    std::fs::write(out.join("sdk.toml"), alone)?;
    let mut all = "&[\n".to_owned();
    let mut files = files::files_below(&root.join("sdk"))?;
    files.retain(|(name, _)| !name.starts_with("bindings/"));
    for (name, file) in files {
        all.push_str(&format!("    ({name:?}, include_bytes!({file:?})),\n"));
    }
    std::fs::write(out.join("carried.rs"), all + "]\n")?;
    Ok(())
}

/// The manifest of a package, with what it inherits from the workspace written out.
fn standing_alone(manifest: &str, workspace: &str) -> Result<String, String> {
    let mut text = String::new();
    for line in manifest
        .replace("[lints]\nworkspace = true\n\n", "")
        .lines()
    {
        let line = match line.strip_suffix(".workspace = true") {
            Some(key) => (workspace.lines())
                .find(|line| line.starts_with(&format!("{key} = ")))
                .ok_or_else(|| format!("the workspace says nothing of {key}"))?,
            None => line,
        };
        text.push_str(line);
        text.push('\n');
    }
    Ok(text)
}
