//! The functions that an earlier component was compiled to, in a file.
//!
//! Most of a component is its language's runtime, which the next version has too. Cranelift names a
//! function by the SHA-256 of all that its code depends on, so the file saves time and changes
//! nothing of what comes out. One that is missing, torn or too large is not used.
//!
//! *Form*: for each function the name (32 bytes), the length of its code (4, little-endian) and the
//! code; then the CRC-32C of all that (4).

use std::borrow::Cow;
use std::collections::HashMap;
use std::ops::Range;
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::{cache, limits};

type Name = [u8; 32];

/// What one compilation finds and adds.
#[derive(Debug, Default)]
pub(crate) struct Functions {
    file: Vec<u8>,
    known: HashMap<Name, Range<usize>>,
    used: Mutex<Used>,
}

/// The functions of the component that is being compiled.
#[derive(Debug, Default)]
struct Used {
    /// Those that were known.
    found: Vec<Name>,
    /// The others, in the form of the file.
    added: Vec<u8>,
}

impl Functions {
    /// Those of a file, if it is whole.
    pub(crate) fn read(path: &Path) -> Self {
        let file = cache::read(path, limits::FUNCTIONS_BYTES as u64).unwrap_or_default();
        Self {
            known: index(&file).unwrap_or_default(),
            file,
            used: Mutex::default(),
        }
    }

    /// Puts the functions of this compilation in the place of the file's, if a quarter of their
    /// bytes or more had to be compiled.
    pub(crate) fn keep(&self, path: &Path) -> std::io::Result<()> {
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
        for (name, code) in found {
            append(&mut file, name, code);
        }
        file.extend(crc32c::crc32c(&file).to_le_bytes());
        std::fs::write(path, file)
    }

    fn code(&self, name: &Name) -> Option<&[u8]> {
        self.file.get(self.known.get(name)?.clone())
    }

    fn used(&self) -> MutexGuard<'_, Used> {
        self.used.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl wasmtime::CacheStore for Functions {
    fn get(&self, name: &[u8]) -> Option<Cow<'_, [u8]>> {
        let name = name.try_into().ok()?;
        let code = self.code(name)?;
        self.used().found.push(*name);
        Some(code.into())
    }

    fn insert(&self, name: &[u8], code: Vec<u8>) -> bool {
        name.try_into()
            .is_ok_and(|name| append(&mut self.used().added, name, &code))
    }
}

/// Adds a function, if the file has room for it and for its sum.
fn append(file: &mut Vec<u8>, name: &Name, code: &[u8]) -> bool {
    let fits = file.len() + name.len() + 4 + code.len() + 4 <= limits::FUNCTIONS_BYTES;
    let (true, Ok(length)) = (fits, u32::try_from(code.len())) else {
        return false;
    };
    file.extend_from_slice(name);
    file.extend_from_slice(&length.to_le_bytes());
    file.extend_from_slice(code);
    true
}

/// Where the code of each function stands; nothing, if the file is damaged.
fn index(file: &[u8]) -> Option<HashMap<Name, Range<usize>>> {
    let (all, sum) = file.split_last_chunk()?;
    if crc32c::crc32c(all) != u32::from_le_bytes(*sum) {
        return None;
    }
    let (mut known, mut rest) = (HashMap::new(), all);
    while let Some((name, behind)) = rest.split_first_chunk() {
        let (length, behind) = behind.split_first_chunk()?;
        let length = usize::try_from(u32::from_le_bytes(*length)).ok()?;
        let start = all.len() - behind.len();
        rest = behind.get(length..)?;
        known.insert(*name, start..start + length);
    }
    Some(known)
}
