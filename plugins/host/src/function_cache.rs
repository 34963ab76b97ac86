//! Stores compiled functions in a file, for incremental compilation of later components.
//!
//! Most of a component is its language runtime, which the next version shares. Cranelift keys a
//! function by the SHA-256 of everything that its code depends on, so the cache saves time without
//! changing the output. A missing, torn or oversized file is ignored.
//!
//! *Format*: for each function, the key (32 bytes), the code length (4, little-endian) and the
//! code; then the CRC-32C of all that (4).

use std::borrow::Cow;
use std::collections::HashMap;
use std::ops::Range;
use std::path::Path;

use parking_lot::{Mutex, MutexGuard};

use crate::{cache, limits};

type FunctionKey = [u8; 32];

/// The function cache of one compilation.
#[derive(Debug, Default)]
pub(crate) struct FunctionCache {
    file: Vec<u8>,
    known: HashMap<FunctionKey, Range<usize>>,
    used: Mutex<Used>,
}

/// The functions of the component that is being compiled.
#[derive(Debug, Default)]
struct Used {
    /// The cache hits.
    found: Vec<FunctionKey>,
    /// The newly compiled functions, in the file format.
    added: Vec<u8>,
}

impl FunctionCache {
    /// Loads the cache from a file, or starts empty if that is unusable.
    pub(crate) fn read(path: &Path) -> Self {
        let file = cache::read(path, limits::FUNCTIONS_BYTES as u64).unwrap_or_default();
        Self {
            known: index(&file).unwrap_or_default(),
            file,
            used: Mutex::default(),
        }
    }

    /// Replaces the file with this compilation's functions, if more than a quarter of their bytes
    /// were cache misses.
    pub(crate) fn save(&self, path: &Path) -> std::io::Result<()> {
        let Used {
            mut found,
            added: mut file,
        } = std::mem::take(&mut *self.used());
        found.sort_unstable();
        found.dedup();
        let found = found.iter().filter_map(|it| Some((it, self.code(it)?)));
        if found.clone().map(|(_, code)| code.len()).sum::<usize>() >= 3 * file.len() {
            return Ok(());
        }
        for (key, code) in found {
            append(&mut file, key, code);
        }
        file.extend(crc32c::crc32c(&file).to_le_bytes());
        std::fs::write(path, file)
    }

    fn code(&self, key: &FunctionKey) -> Option<&[u8]> {
        self.file.get(self.known.get(key)?.clone())
    }

    fn used(&self) -> MutexGuard<'_, Used> {
        self.used.lock()
    }
}

impl wasmtime::CacheStore for FunctionCache {
    fn get(&self, key: &[u8]) -> Option<Cow<'_, [u8]>> {
        let key = key.try_into().ok()?;
        let code = self.code(key)?;
        self.used().found.push(*key);
        Some(code.into())
    }

    fn insert(&self, key: &[u8], code: Vec<u8>) -> bool {
        key.try_into()
            .is_ok_and(|key| append(&mut self.used().added, key, &code))
    }
}

/// Appends a function, if it and the checksum fit within the size limit.
fn append(file: &mut Vec<u8>, key: &FunctionKey, code: &[u8]) -> bool {
    let fits = file.len() + key.len() + 4 + code.len() + 4 <= limits::FUNCTIONS_BYTES;
    let (true, Ok(length)) = (fits, u32::try_from(code.len())) else {
        return false;
    };
    file.extend_from_slice(key);
    file.extend_from_slice(&length.to_le_bytes());
    file.extend_from_slice(code);
    true
}

/// The byte range of each function's code, or `None` if the file is corrupt.
fn index(file: &[u8]) -> Option<HashMap<FunctionKey, Range<usize>>> {
    let (all, sum) = file.split_last_chunk()?;
    if crc32c::crc32c(all) != u32::from_le_bytes(*sum) {
        return None;
    }
    let (mut known, mut rest) = (HashMap::new(), all);
    while let Some((key, after)) = rest.split_first_chunk() {
        let (length, after) = after.split_first_chunk()?;
        let length = usize::try_from(u32::from_le_bytes(*length)).ok()?;
        let start = all.len() - after.len();
        rest = after.get(length..)?;
        known.insert(*key, start..start + length);
    }
    Some(known)
}
