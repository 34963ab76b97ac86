//! What gives a private key away, for those who look where it must not be.

use std::path::Path;

use anyhow::{Context, Result};
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject;

/// The lines of PEM that hold the secret of a P-256 key; the rest is in its certificate too.
const SECRET_LINES: usize = 2;

/// The private key of a PEM file as lines of that text, and as DER.
///
/// # Errors
/// When the file cannot be read, or holds no key.
pub fn traces(file: &Path) -> Result<Vec<Vec<u8>>> {
    let text = std::fs::read_to_string(file).with_context(|| format!("no {}", file.display()))?;
    let der = PrivateKeyDer::from_pem_slice(text.as_bytes())?;
    let block = text
        .lines()
        .skip_while(|line| !line.contains("PRIVATE KEY"));
    let lines = block.skip(1).take(SECRET_LINES);
    let mut traces: Vec<Vec<u8>> = lines.map(|line| line.as_bytes().to_vec()).collect();
    traces.push(der.secret_der().to_vec());
    Ok(traces)
}
