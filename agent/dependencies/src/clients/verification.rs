//! Checksums of downloads.

use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::path::Path;

use kelson_model::id::Digester;

use crate::Error;

/// The SHA-256 of a file, in hexadecimal.
pub(super) fn sha256(path: &Path) -> io::Result<String> {
    let mut reader = BufReader::with_capacity(1 << 16, File::open(path)?);
    let mut digester = Digester::default();
    loop {
        let chunk = reader.fill_buf()?;
        let length = chunk.len();
        if length == 0 {
            return Ok(digester.finish().hex().to_owned());
        }
        digester.update(chunk);
        reader.consume(length);
    }
}

pub(super) fn compare(package: &str, expected: &str, found: &str) -> Result<(), Error> {
    if expected == found {
        return Ok(());
    }
    Err(Error::Checksum {
        package: package.to_owned(),
        expected: expected.to_owned(),
        found: found.to_owned(),
    })
}

/// Checks a file that a client claims to have downloaded.
pub(crate) fn verify(package: &str, expected: &str, path: &Path) -> Result<(), Error> {
    if !path.is_file() {
        return Err(Error::Invalid(format!(
            "the client did not download {package}"
        )));
    }
    compare(package, expected, &sha256(path)?)
}
