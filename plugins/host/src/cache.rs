//! Caches compiled components on disk. `<sha256>-<engine>.cwasm` holds the code, with its checksum
//! in a separate file. `….description` holds its answer to `describe`, and `….bad` records a failed
//! compilation. `<bytes>-<engine>.functions` is the incremental cache for components of about that
//! size, which probably share a language runtime.
//!
//! A file is used only if its checksum matches, and the same bytes are checked and used. The
//! directory is private to the user. The cache is optional: a file that cannot be read or written
//! only costs a compilation.
//!
//! All processes of a user share the directory. An exclusive lock on `….lock` lets one of them
//! compile a component while the others wait. A shared lock on `….cwasm` marks an entry as in use;
//! of the others, the least recently used are evicted.

use std::fs::{self, TryLockError};
use std::hash::{BuildHasher, DefaultHasher, Hash, Hasher, RandomState};
use std::io::{self, Read};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use kelson_model::framework::Limits;
use kelson_model::id::Digest;
use kelson_scheduler_api::ComponentLoadError;
use serde::{Deserialize, Serialize};
use wasmtime::Engine;
use wasmtime::component::Component;

use crate::limits;
use crate::precompiled;

/// Maximum size of a failure record.
const MAX_FAILURE_BYTES: u64 = 16 << 10;
/// Maximum size of a description with its checksum.
const MAX_DESCRIPTION_BYTES: u64 = limits::DESCRIPTION_BYTES as u64 + 64;
/// How long another process's compilation is waited for: that process may be suspended.
const CLAIM_WAIT: Duration = Duration::from_secs(30);
/// How long "too costly" is remembered. The host may just have been short of memory, and the
/// verdict affects every cluster of this user.
const COST_FAILURE_TTL: Duration = Duration::from_secs(600);

/// The exclusive right to compile one component, until it is dropped.
pub(crate) struct Claim {
    path: PathBuf,
    _lock: fs::File,
}

impl Drop for Claim {
    fn drop(&mut self) {
        // A race for the name costs a second compilation at worst.
        let _removed = fs::remove_file(&self.path);
    }
}

/// The cached result of compiling a component.
pub(crate) enum CachedResult {
    /// The compiled component.
    Compiled(Component),
    /// Why it could not be compiled.
    Failure(ComponentLoadError),
}

/// The stored record of a failed compilation.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Failure {
    /// The limits under which it was tried.
    terms: String,
    /// Whether it exceeded the limits, as opposed to being invalid.
    is_too_costly: bool,
    reason: String,
}

/// The directory of compiled components.
#[derive(Debug)]
pub(crate) struct CompileCache {
    directory: PathBuf,
    engine: u64,
}

impl CompileCache {
    /// Opens or creates the directory, and makes it private to the user.
    pub(crate) fn open(directory: &Path, engine: &Engine) -> io::Result<Self> {
        create(directory)?;
        fs::set_permissions(directory, fs::Permissions::from_mode(0o700))?;
        let mut hash = DefaultHasher::new();
        engine.precompile_compatibility_hash().hash(&mut hash);
        Ok(Self {
            directory: directory.to_owned(),
            engine: hash.finish(),
        })
    }

    fn path(&self, digest: &Digest, extension: &str) -> PathBuf {
        self.directory
            .join(format!("{}-{:016x}.{extension}", digest.hex(), self.engine))
    }

    /// The cached result of compiling a component under these limits, if any.
    pub(crate) fn lookup(
        &self,
        engine: &Engine,
        digest: &Digest,
        limits_key: &str,
    ) -> Option<CachedResult> {
        let good = self.get(engine, digest).map(CachedResult::Compiled);
        good.or_else(|| {
            self.get_failure(digest, limits_key)
                .map(CachedResult::Failure)
        })
    }

    /// Waits until no other process compiles this component. `None`: compile without the claim.
    pub(crate) fn claim(&self, digest: &Digest) -> Option<Claim> {
        // The user may delete the cache at any time.
        create(&self.directory).ok()?;
        let path = self.path(digest, "lock");
        let lock = fs::File::create(&path).ok()?;
        let began = Instant::now();
        while began.elapsed() < CLAIM_WAIT {
            match lock.try_lock() {
                Ok(()) => return Some(Claim { path, _lock: lock }),
                Err(TryLockError::WouldBlock) => std::thread::sleep(Duration::from_millis(20)),
                Err(TryLockError::Error(_)) => return None,
            }
        }
        tracing::info!(component = %digest, "another process is still compiling this component; compiling it here too");
        None
    }

    /// Marks an entry as just used, and protects it from eviction while the file is open.
    pub(crate) fn pin(&self, digest: &Digest) -> Option<fs::File> {
        let file = fs::File::open(self.path(digest, "cwasm")).ok()?;
        let _is_touched = file.set_modified(SystemTime::now());
        file.try_lock_shared().ok()?;
        Some(file)
    }

    fn get_failure(&self, digest: &Digest, limits_key: &str) -> Option<ComponentLoadError> {
        let path = self.path(digest, "bad");
        let text = read(&path, MAX_FAILURE_BYTES)?;
        let age = fs::metadata(&path).ok()?.modified().ok()?.elapsed();
        let is_recent = age.is_ok_and(|age| age < COST_FAILURE_TTL);
        let bad: Failure = serde_json::from_slice(&text).ok()?;
        match bad.is_too_costly {
            true if bad.terms == limits_key && is_recent => {
                Some(ComponentLoadError::TooCostly(bad.reason))
            }
            true => None,
            false => Some(ComponentLoadError::NotAComponent(bad.reason)),
        }
    }

    /// Records a failed compilation, so that it is not repeated at every start.
    pub(crate) fn put_failure(
        &self,
        digest: &Digest,
        limits_key: &str,
        failure: &ComponentLoadError,
    ) {
        let (is_too_costly, reason) = match failure {
            ComponentLoadError::TooCostly(reason) => (true, reason),
            ComponentLoadError::NotAComponent(reason) => (false, reason),
            ComponentLoadError::NotCompiled(_)
            | ComponentLoadError::ForbiddenImport(_)
            | ComponentLoadError::MissingExport(_)
            | ComponentLoadError::BadDescription(_) => return,
        };
        let bad = Failure {
            terms: limits_key.to_owned(),
            is_too_costly,
            reason: reason.clone(),
        };
        let kept = serde_json::to_vec(&bad)
            .map_err(io::Error::other)
            .and_then(|text| self.write(&self.path(digest, "bad"), &text))
            .and_then(|()| self.evict());
        if let Err(error) = kept {
            tracing::warn!(component = %digest, %error, "cannot cache a component's compilation failure; it will be compiled again");
        }
    }

    /// The function cache for a component of this size: the nearest one within 1/16 of it, or else
    /// a new one.
    pub(crate) fn functions_for(&self, bytes: usize) -> PathBuf {
        let extension = format!("-{:016x}.functions", self.engine);
        let size = |entry: io::Result<fs::DirEntry>| {
            let name = entry.ok()?.file_name();
            name.to_str()?.strip_suffix(&extension)?.parse().ok()
        };
        let all = fs::read_dir(&self.directory).into_iter().flatten();
        let nearest = all.filter_map(size).min_by_key(|it| bytes.abs_diff(*it));
        let near = nearest.filter(|it| bytes.abs_diff(*it) <= bytes / 16);
        self.directory
            .join(format!("{}{extension}", near.unwrap_or(bytes)))
    }

    /// Two unused paths in the directory, for one compilation.
    pub(crate) fn scratch(&self) -> (PathBuf, PathBuf) {
        (self.temp_path(), self.temp_path())
    }

    fn temp_path(&self) -> PathBuf {
        // Process ids repeat between containers that share a home.
        let random = RandomState::new().hash_one(std::process::id());
        self.directory.join(format!("{random:016x}.part"))
    }

    /// Loads a compiled component, if it is present and intact.
    fn get(&self, engine: &Engine, digest: &Digest) -> Option<Component> {
        let sum = read(&self.path(digest, "sum"), 64)?;
        let code = read(&self.path(digest, "cwasm"), limits::COMPILED_BYTES)?;
        if checksum(&code).as_bytes() != sum {
            tracing::warn!(component = %digest, "a compiled component is damaged; compiling again");
            return None;
        }
        match precompiled::component(engine, &code) {
            Ok(component) => Some(component),
            Err(error) => {
                tracing::warn!(component = %digest, %error, "a compiled component cannot be used; compiling again");
                None
            }
        }
    }

    /// Stores a compiled component.
    pub(crate) fn put(&self, digest: &Digest, code: &[u8]) {
        let sum = checksum(code);
        let kept = self
            .write(&self.path(digest, "cwasm"), code)
            .and_then(|()| self.write(&self.path(digest, "sum"), sum.as_bytes()))
            .and_then(|()| self.evict());
        if let Err(error) = kept {
            tracing::warn!(component = %digest, %error, "cannot cache a compiled component; it will be compiled again");
        }
    }

    /// The answer to `describe` that this version of Kelson last got under these limits.
    pub(crate) fn description(&self, digest: &Digest, limits: &Limits) -> Option<String> {
        let stored = read(&self.path(digest, "description"), MAX_DESCRIPTION_BYTES)?;
        let (sum, text) = str::from_utf8(&stored).ok()?.split_once('\n')?;
        (sum == description_checksum(text, limits)).then(|| text.to_owned())
    }

    /// Stores a valid answer to `describe`.
    pub(crate) fn put_description(&self, digest: &Digest, limits: &Limits, text: &str) {
        if self.description(digest, limits).as_deref() == Some(text) {
            return;
        }
        let stored = format!("{}\n{text}", description_checksum(text, limits));
        if let Err(error) = self.write(&self.path(digest, "description"), stored.as_bytes()) {
            tracing::debug!(component = %digest, %error, "cannot cache a component's description");
        }
    }

    fn write(&self, path: &Path, content: &[u8]) -> io::Result<()> {
        let part = self.temp_path();
        let done = fs::write(&part, content).and_then(|()| fs::rename(&part, path));
        if done.is_err() {
            // Remove any partial file.
            let _removed = fs::remove_file(&part);
        }
        done
    }

    /// Evicts the least recently used entries beyond the limit unless they are in use, and removes
    /// the leftovers of killed processes.
    fn evict(&self) -> io::Result<()> {
        let (mut good, mut bad, mut functions) = (Vec::new(), Vec::new(), Vec::new());
        for entry in fs::read_dir(&self.directory)? {
            let entry = entry?;
            let path = entry.path();
            // Another process may have renamed or removed it since.
            let Ok(found) = entry.metadata() else {
                continue;
            };
            match path.extension().and_then(|extension| extension.to_str()) {
                Some("cwasm") => good.push((found.modified()?, path)),
                Some("bad") => bad.push((found.modified()?, path)),
                // Use the access time, because an effective function cache is never rewritten.
                Some("functions") => functions.push((found.accessed()?, path)),
                Some("part" | "lock") if is_stale(&entry) => remove(&path)?,
                Some(_) | None => {}
            }
        }
        for path in oldest(good, limits::CACHED_COMPONENTS) {
            let lock = fs::File::open(&path).map(|file| file.try_lock());
            if !matches!(lock, Ok(Err(TryLockError::WouldBlock))) {
                remove(&path.with_extension("sum"))?;
                remove(&path.with_extension("description"))?;
                remove(&path)?;
            }
        }
        let functions = oldest(functions, limits::CACHED_FUNCTIONS);
        for path in oldest(bad, limits::CACHED_COMPONENTS).chain(functions) {
            remove(&path)?;
        }
        Ok(())
    }
}

fn create(directory: &Path) -> io::Result<()> {
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(directory)
}

/// Removes a file, unless another process has done so.
fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// Detects corruption, not tampering: anyone who can write the code can also write its checksum. It
/// must be fast, because each kernel start checks tens of megabytes.
fn checksum(code: &[u8]) -> String {
    format!("{} {:08x}", code.len(), crc32c::crc32c(code))
}

/// Also covers what decides whether the component can be loaded at all.
fn description_checksum(text: &str, limits: &Limits) -> String {
    checksum(format!("{} {limits:?} {text}", env!("CARGO_PKG_VERSION")).as_bytes())
}

/// The oldest files in excess of `kept`.
fn oldest(mut files: Vec<(SystemTime, PathBuf)>, kept: usize) -> impl Iterator<Item = PathBuf> {
    files.sort();
    let excess = files.len().saturating_sub(kept);
    files.into_iter().take(excess).map(|(_, path)| path)
}

/// Whether a file is older than any compilation that could still be running.
fn is_stale(entry: &fs::DirEntry) -> bool {
    let written = entry.metadata().and_then(|it| it.modified());
    written.is_ok_and(|it| it.elapsed().is_ok_and(|age| age > 2 * limits::COMPILE_WALL))
}

/// Reads a file, unless it is larger than `limit`.
pub(crate) fn read(path: &Path, limit: u64) -> Option<Vec<u8>> {
    let file = fs::File::open(path).ok()?;
    let size = file.metadata().ok()?.len().min(limit);
    let mut content = Vec::with_capacity(usize::try_from(size).ok()?);
    file.take(limit + 1).read_to_end(&mut content).ok()?;
    (u64::try_from(content.len()).ok()? <= limit).then_some(content)
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn the_oldest_entries_are_evicted() {
        let directory = tempfile::tempdir().unwrap();
        let engine = crate::engine::make().unwrap();
        let cache = CompileCache::open(directory.path(), &engine).unwrap();
        for number in 0..limits::CACHED_COMPONENTS {
            for extension in ["cwasm", "sum", "functions", "part"] {
                let path = directory.path().join(format!("{number:03}.{extension}"));
                let file = fs::File::create(path).unwrap();
                let time = SystemTime::UNIX_EPOCH
                    + std::time::Duration::from_secs(u64::try_from(number).unwrap());
                let times = fs::FileTimes::new().set_modified(time);
                file.set_times(times.set_accessed(time)).unwrap();
            }
        }
        let empty = engine
            .precompile_component(b"\0asm\x0d\x00\x01\x00")
            .unwrap();
        let digest = Digest::of(b"the empty component");
        let (in_use, _) = cache.scratch();
        fs::write(&in_use, "").unwrap();
        cache.put(&digest, &empty);
        assert!(in_use.exists() && !directory.path().join("255.part").exists());
        assert!(!directory.path().join("247.functions").exists());
        assert!(directory.path().join("248.functions").exists());
        assert!(!directory.path().join("000.cwasm").exists());
        assert!(!directory.path().join("000.sum").exists());
        assert!(directory.path().join("001.cwasm").exists());
        assert!(cache.get(&engine, &digest).is_some());
    }

    #[test]
    fn an_entry_that_another_host_uses_is_not_evicted() {
        let directory = tempfile::tempdir().unwrap();
        let engine = crate::engine::make().unwrap();
        let [ours, theirs] =
            [(); 2].map(|()| CompileCache::open(directory.path(), &engine).unwrap());
        let used = Digest::of(b"used");
        theirs.put(&used, b"code");
        let pin = theirs.pin(&used).unwrap();
        pin.set_modified(SystemTime::UNIX_EPOCH).unwrap();
        for number in 0..limits::CACHED_COMPONENTS {
            fs::write(directory.path().join(format!("{number}.cwasm")), "").unwrap();
        }
        ours.evict().unwrap();
        assert!(ours.path(&used, "cwasm").exists());
        drop(pin);
        ours.evict().unwrap();
        assert!(!ours.path(&used, "cwasm").exists());
    }

    #[test]
    fn a_cost_failure_applies_only_under_the_same_limits() {
        let directory = tempfile::tempdir().unwrap();
        let engine = crate::engine::make().unwrap();
        let cache = CompileCache::open(directory.path(), &engine).unwrap();
        let digest = Digest::of(b"too large");
        let costly = ComponentLoadError::TooCostly("more than 1 s".to_owned());
        cache.put_failure(&digest, "1 s", &costly);
        let known = |limits_key: &str| match cache.lookup(&engine, &digest, limits_key) {
            Some(CachedResult::Failure(failure)) => Some(failure),
            Some(CachedResult::Compiled(_)) | None => None,
        };
        assert_eq!(known("1 s"), Some(costly));
        assert_eq!(known("2 s"), None);
        let file = fs::File::open(cache.path(&digest, "bad")).unwrap();
        file.set_modified(SystemTime::now() - COST_FAILURE_TTL)
            .unwrap();
        assert_eq!(known("1 s"), None, "it expires");
        let none = ComponentLoadError::NotAComponent("it is a cat".to_owned());
        cache.put_failure(&digest, "1 s", &none);
        assert_eq!(known("2 s"), Some(none));
    }

    #[test]
    fn an_unwritable_cache_is_not_an_error() {
        let directory = tempfile::tempdir().unwrap();
        let engine = crate::engine::make().unwrap();
        let cache = CompileCache::open(&directory.path().join("gone"), &engine).unwrap();
        fs::remove_dir_all(directory.path()).unwrap();
        let empty = engine
            .precompile_component(b"\0asm\x0d\x00\x01\x00")
            .unwrap();
        let digest = Digest::of(b"the empty component");
        cache.put(&digest, &empty);
        assert!(cache.get(&engine, &digest).is_none());
    }
}
