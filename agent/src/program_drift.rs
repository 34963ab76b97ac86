//! Detects drift between a task's order and its running program: the arguments and variables that
//! it was started with, and its executable, whether from the commit or the host. Only replacing the
//! task can correct such drift.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::Read as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use kelson_agent_core::{FileContent, StepPlan};
use kelson_model::drift::PROGRAM_PREFIX;
use kelson_model::id::{Digest, Digester};
use kelson_model::text;
use kelson_shim::spec::Program;
use parking_lot::Mutex;
use rustix::fs::{Access, Mode, OFlags, access, open};
use serde_json::Value;

use crate::isolation::Difference;
use crate::record::{Installed, SPEC, SpecRecord, WORK, read_record};

/// Maximum number of differing variables reported per task.
const MAX_REPORTED_VARIABLES: usize = 8;
/// Maximum number of bytes hashed per executable; above the size limit of a task's files.
const MAX_PROGRAM_BYTES: u64 = 512 << 20;
/// Maximum number of cached digests of host executables.
const MAX_PROGRAMS: usize = 4096;

/// A file's inode and ctime.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct FileStamp {
    inode: (u64, u64),
    changed: (i64, i64),
}

/// A file's digest at the time of its last read.
#[derive(Debug, Default)]
struct CachedDigest(Mutex<Option<(FileStamp, Digest)>>);

impl CachedDigest {
    /// Returns the digest, reading the file only if it has changed.
    fn digest(&self, file: &Path) -> Option<Digest> {
        let mut read = self.0.lock();
        let now = stamp(file)?;
        if read.as_ref().is_none_or(|(then, _)| *then != now) {
            *read = Some((now, digest_of(file)?));
        }
        read.as_ref().map(|(_, digest)| digest.clone())
    }
}

/// The digests of host executables, shared by all tasks so that each is read once.
#[derive(Debug, Default)]
pub(crate) struct ProgramDigests(Mutex<BTreeMap<PathBuf, Arc<CachedDigest>>>);

impl ProgramDigests {
    /// The executable that the gate will resolve, if it is outside the work directory. Blocks.
    pub(crate) fn installed(&self, work: &Path, plan: &StepPlan) -> Option<Installed> {
        // An upgrade of the cluster replaces it under running tasks.
        if plan.program == "kelson" {
            return None;
        }
        let directories = match plan.program.contains('/') {
            true => ".",
            false => plan.environment.get("PATH")?.as_str(),
        };
        let here = work.join(&plan.directory);
        let directories = directories.split(':').filter(|it| !it.is_empty());
        let mut paths = directories.map(|directory| here.join(directory).join(&plan.program));
        let path = paths.find(|it| it.is_file() && access(it.as_path(), Access::EXEC_OK).is_ok());
        let path = path.filter(|it| !it.starts_with(work))?;
        let digest = self.digest(&path)?.to_string();
        Some(Installed { path, digest })
    }

    fn digest(&self, path: &Path) -> Option<Digest> {
        let file = fs::canonicalize(path).ok()?;
        let mut all = self.0.lock();
        if all.len() > MAX_PROGRAMS {
            all.clear();
        }
        let one = Arc::clone(all.entry(file.clone()).or_default());
        // Tasks of other programs do not wait while this one is read.
        drop(all);
        one.digest(&file)
    }
}

/// How a task was started, as the baseline for drift detection.
#[derive(Debug, Default)]
pub(crate) struct ProgramBaseline {
    launch_differences: Vec<Difference>,
    /// The directory of the task.
    directory: PathBuf,
    /// The path of its program in the work directory, and its digest.
    program: Option<(String, Digest)>,
    read: CachedDigest,
    /// Loaded lazily from the specification, which is written after this is created.
    installed: OnceLock<Option<Installed>>,
    programs: Arc<ProgramDigests>,
}

impl ProgramBaseline {
    /// Creates the baseline for the task in `directory`. For an adopted task, `launch` is what the
    /// previous agent started.
    pub(crate) fn new(
        directory: PathBuf,
        plan: &StepPlan,
        launch: Option<&Program>,
        programs: &Arc<ProgramDigests>,
    ) -> Self {
        let is_found = plan.program.contains('/') && plan.run.image.is_none();
        let program = Path::new(".").join(&plan.directory).join(&plan.program);
        let mut files = plan.files.iter().filter(|it| is_found && !it.is_template);
        let file = files.find(|file| Path::new(".").join(&file.path) == program);
        let program = file.and_then(|file| {
            let digest = match &file.content {
                FileContent::Text(text) => Digest::of(text.as_bytes()),
                FileContent::Blob(digest) => digest.clone(),
                FileContent::Secret(_) => return None,
            };
            Some((file.path.clone(), digest))
        });
        Self {
            launch_differences: launch
                .map_or_else(Vec::new, |launch| launch_differences(plan, launch)),
            directory,
            program,
            programs: Arc::clone(programs),
            ..Self::default()
        }
    }

    /// The current differences. An executable from the commit is read only if it or a parent
    /// directory changed after it was written, and no file is read again until it changes.
    pub(crate) fn differences(&self, pid: Option<u32>) -> impl Iterator<Item = Difference> {
        let programs = self
            .task_file_drift()
            .into_iter()
            .chain(self.host_program_drift(pid));
        self.launch_differences.iter().cloned().chain(programs)
    }

    fn host_program_drift(&self, pid: Option<u32>) -> Option<Difference> {
        if self.installed.get().is_none() {
            let spec = read_record::<SpecRecord>(&self.directory, SPEC).ok()??;
            self.installed.get_or_init(|| spec.launch.installed);
        }
        let Installed { path, digest } = self.installed.get()?.as_ref()?;
        // A file that exists but is unreadable is not reported.
        let live = match path.try_exists().ok()? {
            true => Some(self.programs.digest(path)?.to_string()),
            false => None,
        };
        // It may have been replaced between the specification and the start.
        let is_running = |pid: u32| {
            let inode = |it: &Path| fs::metadata(it).ok().map(|it| (it.dev(), it.ino()));
            let running = inode(Path::new(&format!("/proc/{pid}/exe")));
            running.is_some() && running == inode(path.as_path())
        };
        (live.as_ref() != Some(digest) && !pid.is_some_and(is_running)).then(|| Difference {
            field: format!("{PROGRAM_PREFIX}command"),
            desired: digest.as_str().into(),
            live: live.into(),
        })
    }

    fn task_file_drift(&self) -> Option<Difference> {
        let (directory, (path, wanted)) = (&self.directory, self.program.as_ref()?);
        let file = directory.join(WORK).join(path);
        // The specification is written last.
        let written = stamp(&directory.join(SPEC))?;
        // A directory that is moved into place can contain older files.
        let is_unchanged = |it: &Path| stamp(it).is_some_and(|it| it.changed <= written.changed);
        let mut ancestors = file.ancestors().take_while(|it| *it != directory.as_path());
        if ancestors.all(is_unchanged) {
            return None;
        }
        let real = fs::canonicalize(directory).ok()?.join(WORK).join(path);
        let live = self.read.digest(&real);
        (live.as_ref() != Some(wanted)).then(|| Difference {
            field: format!("{PROGRAM_PREFIX}files/{path}"),
            desired: wanted.to_string().into(),
            live: live.map(|digest| digest.to_string()).into(),
        })
    }
}

/// Compares arguments and variables. Ignores `PATH`, which the agent inherits, and added or removed
/// `KELSON_` variables, which depend on its version.
fn launch_differences(plan: &StepPlan, launch: &Program) -> Vec<Difference> {
    let shown = |it: Option<&String>| Value::from(it.map(|it| text::message(it)));
    let difference = |field: &str, desired: Option<&String>, live: Option<&String>| Difference {
        field: format!("{PROGRAM_PREFIX}{field}"),
        desired: shown(desired),
        live: shown(live),
    };
    let names = plan.environment.keys().chain(launch.environment.keys());
    let names: BTreeSet<&String> = names.filter(|name| *name != "PATH").collect();
    let variables = names.into_iter().filter_map(|name| {
        let (desired, live) = (plan.environment.get(name), launch.environment.get(name));
        let is_version_specific = name.starts_with("KELSON_") && desired.and(live).is_none();
        (live != desired && !is_version_specific)
            .then(|| difference(&format!("env/{name}"), desired, live))
    });
    let arguments = (plan.arguments != launch.arguments).then(|| {
        let (desired, live) = (plan.arguments.join(" "), launch.arguments.join(" "));
        difference("args", Some(&desired), Some(&live))
    });
    arguments
        .into_iter()
        .chain(variables.take(MAX_REPORTED_VARIABLES))
        .collect()
}

fn stamp(path: &Path) -> Option<FileStamp> {
    let file = fs::symlink_metadata(path).ok()?;
    Some(FileStamp {
        inode: (file.dev(), file.ino()),
        changed: (file.ctime(), file.ctime_nsec()),
    })
}

/// `None` if it is not a readable regular file, or the path is not canonical.
fn digest_of(path: &Path) -> Option<Digest> {
    // A FIFO in its place would block, and a link's ctime does not track its target.
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let file = fs::File::from(open(path, flags, Mode::empty()).ok()?);
    file.metadata().ok().filter(fs::Metadata::is_file)?;
    // A task could link a parent directory to files that only the agent may read.
    fs::read_link(kelson_shim::proc::descriptor_path(&file))
        .ok()
        .filter(|it| it == path)?;
    let mut file = file.take(MAX_PROGRAM_BYTES);
    let (mut digester, mut piece) = (Digester::default(), vec![0; 64 << 10]);
    loop {
        match file.read(&mut piece).ok()? {
            0 => return Some(digester.finish()),
            count => digester.update(piece.get(..count)?),
        }
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn swapping_in_an_older_directory_is_detected() {
        let directory = tempfile::tempdir().unwrap();
        let at = |path: &str| directory.path().join(path);
        for (name, content) in [("old", "other"), ("work/bin", "laid")] {
            fs::create_dir_all(at(name)).unwrap();
            fs::write(at(name).join("run"), content).unwrap();
        }
        fs::write(at(SPEC), "").unwrap();
        let started = ProgramBaseline {
            directory: directory.path().to_owned(),
            program: Some(("bin/run".to_owned(), Digest::of(b"laid"))),
            ..ProgramBaseline::default()
        };
        assert_eq!(started.differences(None).count(), 0);
        // File timestamps have a coarse resolution.
        let changed = |path: &str| stamp(&at(path)).map(|it| it.changed);
        while changed("tick") <= changed(SPEC) {
            fs::write(at("tick"), "x").unwrap();
        }
        for (away, back, count) in [("laid", "old", 1), ("old", "laid", 0)] {
            fs::rename(at("work/bin"), at(away)).unwrap();
            fs::rename(at(back), at("work/bin")).unwrap();
            assert_eq!(started.differences(None).count(), count, "{back}");
        }
    }

    #[test]
    fn a_host_program_is_resolved_through_links_and_read_once() {
        let directory = tempfile::tempdir().unwrap();
        let at = |path: &str| directory.path().join(path);
        let installed = Installed {
            path: at("app"),
            digest: Digest::of(b"one").to_string(),
        };
        let started = ProgramBaseline {
            installed: OnceLock::from(Some(installed)),
            ..ProgramBaseline::default()
        };
        assert_eq!(started.differences(None).count(), 1, "it is gone");
        for (name, content, count) in [("a", "one", 0), ("b", "two", 1), ("c", "one", 0)] {
            fs::write(at(name), content).unwrap();
            std::os::unix::fs::symlink(name, at("new")).unwrap();
            fs::rename(at("new"), at("app")).unwrap();
            assert_eq!(started.differences(None).count(), count, "{name}");
        }
        let difference = Digest::of(b"what was remembered");
        let read = CachedDigest(Mutex::new(Some((
            stamp(&at("a")).unwrap(),
            difference.clone(),
        ))));
        assert_eq!(read.digest(&at("a")), Some(difference));
    }
}
