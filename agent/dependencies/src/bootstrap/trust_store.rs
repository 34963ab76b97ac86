//! Gives a fetched Java the node's CAs. Its own list lacks the private CA of a mirror or a proxy.

use std::path::Path;
use std::{fs, io};

const MAGIC: u32 = 0xFEED_FEED;
const VERSION: u32 = 2;
const TRUSTED_CERTIFICATE: u32 = 2;
/// Java checks the final digest only if it is given a password.
const NO_DIGEST: [u8; 20] = [0; 20];

/// Writes the node's CAs in the JKS format. Returns false if it has none.
pub(crate) fn write(path: &Path) -> io::Result<bool> {
    let certificates = rustls_native_certs::load_native_certs().certs;
    let length = |it: usize| u32::try_from(it).map_err(io::Error::other);
    let header = [MAGIC, VERSION, length(certificates.len())?];
    let mut store = header.map(u32::to_be_bytes).concat();
    for (index, certificate) in certificates.iter().enumerate() {
        store.extend(TRUSTED_CERTIFICATE.to_be_bytes());
        push_string(&mut store, &index.to_string())?;
        // The time of its creation.
        store.extend(0_u64.to_be_bytes());
        push_string(&mut store, "X.509")?;
        store.extend(length(certificate.len())?.to_be_bytes());
        store.extend_from_slice(certificate);
    }
    store.extend(NO_DIGEST);
    fs::write(path, store)?;
    Ok(!certificates.is_empty())
}

fn push_string(store: &mut Vec<u8>, text: &str) -> io::Result<()> {
    let length = u16::try_from(text.len()).map_err(io::Error::other)?;
    store.extend(length.to_be_bytes());
    store.extend(text.as_bytes());
    Ok(())
}
