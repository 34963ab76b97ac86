//! The files of `kelson package new`.

use crate::error::{Cause, Error};
use crate::format::{NAME_RULE, is_name};
use crate::instance::IGNORE_FILE;
use crate::package::Files;

/// Stands for the package's name in the templates.
const PLACEHOLDER: &str = "PACKAGE_NAME";
/// Catalogs leave this file out, so it is never vendored.
const IGNORE: &str = "# These files are a package, not manifests to deploy.\n/*\n";

macro_rules! templates {
    ($($path:literal),*) => { &[$(($path, include_str!(concat!("../scaffold/", $path)))),*] };
}

const TEMPLATES: &[(&str, &str)] = templates![
    "README.md",
    "package.yaml",
    "base/server.yaml",
    "profiles/dev.yaml",
    "profiles/production.yaml",
    "tests/client.yaml",
    "tests/smoke.yaml"
];

/// A small web server as a package, with a test.
///
/// # Errors
/// The name is invalid.
pub fn scaffold(name: &str) -> Result<Files, Error> {
    if !is_name(name) {
        let message = format!("invalid package name \"{name}\"");
        return Err(Error::new(Cause::Request, message, NAME_RULE));
    }
    let file =
        |(path, text): &(&str, &str)| ((*path).to_owned(), text.replace(PLACEHOLDER, name).into());
    let mut files: Files = TEMPLATES.iter().map(file).collect();
    files.insert(IGNORE_FILE.to_owned(), IGNORE.into());
    Ok(files)
}
