//! Where a task's program is not what its order comes to: its arguments and variables as its shim
//! has started it, and its file, of the commit or of the machine. None of it can be put back but
//! by another task.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::Read as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use kelson_agent_core::{FileContent, StepPlan};
use kelson_model::drift::OF_PROGRAM;
use kelson_model::id::{Digest, Digester};
use kelson_model::text;
use kelson_shim::spec::Program;
use rustix::fs::{Access, Mode, OFlags, access, open};
use serde_json::Value;

use crate::isolation::Difference;
use crate::record::{Installed, SPEC, SpecRecord, WORK, read_record};

/// Most variables that are told of one task.
const TOLD: usize = 8;
/// Most bytes of a program that are read: more than a file of a task has.
const MAX_PROGRAM: u64 = 512 << 20;
/// Most programs of the machine whose digests are remembered.
const MAX_PROGRAMS: usize = 4096;

/// Which file is at a path, and when it was changed last, in any way.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Stamp {
    inode: (u64, u64),
    changed: (i64, i64),
}

/// What one file was when it was read last.
#[derive(Debug, Default)]
struct Remembered(Mutex<Option<(Stamp, Digest)>>);

impl Remembered {
    /// Reads the file only where it has changed.
    fn digest(&self, file: &Path) -> Option<Digest> {
        let mut read = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let now = stamp(file)?;
        if read.as_ref().is_none_or(|(then, _)| *then != now) {
            *read = Some((now, digest_of(file)?));
        }
        read.as_ref().map(|(_, digest)| digest.clone())
    }
}

/// The programs of the machine that tasks run; each is read once for all of them.
#[derive(Debug, Default)]
pub(crate) struct Programs(Mutex<BTreeMap<PathBuf, Arc<Remembered>>>);

impl Programs {
    /// What the gate will find for a task with this work directory, if that is outside it. Blocks.
    pub(crate) fn installed(&self, work: &Path, plan: &StepPlan) -> Option<Installed> {
        // An upgrade of the cluster replaces it under running tasks.
        if plan.program == "kelson" {
            return None;
        }
        let folders = match plan.program.contains('/') {
            true => ".",
            false => plan.environment.get("PATH")?.as_str(),
        };
        let here = work.join(&plan.directory);
        let folders = folders.split(':').filter(|it| !it.is_empty());
        let mut paths = folders.map(|folder| here.join(folder).join(&plan.program));
        let path = paths.find(|it| it.is_file() && access(it.as_path(), Access::EXEC_OK).is_ok());
        let path = path.filter(|it| !it.starts_with(work))?;
        let digest = self.digest(&path)?.to_string();
        Some(Installed { path, digest })
    }

    fn digest(&self, path: &Path) -> Option<Digest> {
        let file = fs::canonicalize(path).ok()?;
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if all.len() > MAX_PROGRAMS {
            all.clear();
        }
        let one = Arc::clone(all.entry(file.clone()).or_default());
        // Tasks of other programs do not wait while this one is read.
        drop(all);
        one.digest(&file)
    }
}

/// What is known of how one task was started.
#[derive(Debug, Default)]
pub(crate) struct Started {
    otherwise: Vec<Difference>,
    /// The directory of the task.
    directory: PathBuf,
    /// The path of its program in the work directory, and its digest.
    program: Option<(String, Digest)>,
    read: Remembered,
    /// From its specification, which is written after this is made.
    installed: OnceLock<Option<Installed>>,
    programs: Arc<Programs>,
}

impl Started {
    /// Of a task with this directory; `launch`: what an earlier agent has had started.
    pub(crate) fn new(
        directory: PathBuf,
        plan: &StepPlan,
        launch: Option<&Program>,
        programs: &Arc<Programs>,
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
            otherwise: launch.map_or_else(Vec::new, |launch| otherwise(plan, launch)),
            directory,
            program,
            programs: Arc::clone(programs),
            ..Self::default()
        }
    }

    /// What differs now. A program of the commit is read only where it, or a folder that it is in,
    /// was touched after it was laid; and none again until its file changes.
    pub(crate) fn differences(&self, pid: Option<u32>) -> impl Iterator<Item = Difference> {
        let programs = self
            .other_program()
            .into_iter()
            .chain(self.other_installed(pid));
        self.otherwise.iter().cloned().chain(programs)
    }

    fn other_installed(&self, pid: Option<u32>) -> Option<Difference> {
        if self.installed.get().is_none() {
            let spec = read_record::<SpecRecord>(&self.directory, SPEC).ok()??;
            self.installed.get_or_init(|| spec.launch.installed);
        }
        let Installed { path, digest } = self.installed.get()?.as_ref()?;
        // Of one that is there and cannot be read, nothing is known.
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
            field: format!("{OF_PROGRAM}command"),
            desired: digest.as_str().into(),
            live: live.into(),
        })
    }

    fn other_program(&self) -> Option<Difference> {
        let (directory, (path, wanted)) = (&self.directory, self.program.as_ref()?);
        let file = directory.join(WORK).join(path);
        // The specification is written last.
        let laid = stamp(&directory.join(SPEC))?;
        // A folder that is moved into place brings files that are older.
        let is_as_laid = |it: &Path| stamp(it).is_some_and(|it| it.changed <= laid.changed);
        let mut way = file.ancestors().take_while(|it| *it != directory.as_path());
        if way.all(is_as_laid) {
            return None;
        }
        let real = fs::canonicalize(directory).ok()?.join(WORK).join(path);
        let live = self.read.digest(&real);
        (live.as_ref() != Some(wanted)).then(|| Difference {
            field: format!("{OF_PROGRAM}files/{path}"),
            desired: wanted.to_string().into(),
            live: live.map(|digest| digest.to_string()).into(),
        })
    }
}

/// `PATH` is that of whoever starts an agent, and which variables begin with `KELSON_` depends on
/// its version.
fn otherwise(plan: &StepPlan, launch: &Program) -> Vec<Difference> {
    let shown = |it: Option<&String>| Value::from(it.map(|it| text::message(it)));
    let told = |field: &str, desired: Option<&String>, live: Option<&String>| Difference {
        field: format!("{OF_PROGRAM}{field}"),
        desired: shown(desired),
        live: shown(live),
    };
    let names = plan.environment.keys().chain(launch.environment.keys());
    let names: BTreeSet<&String> = names.filter(|name| *name != "PATH").collect();
    let variables = names.into_iter().filter_map(|name| {
        let (desired, live) = (plan.environment.get(name), launch.environment.get(name));
        let is_of_a_version = name.starts_with("KELSON_") && desired.and(live).is_none();
        (live != desired && !is_of_a_version).then(|| told(&format!("env/{name}"), desired, live))
    });
    let arguments = (plan.arguments != launch.arguments).then(|| {
        let (desired, live) = (plan.arguments.join(" "), launch.arguments.join(" "));
        told("args", Some(&desired), Some(&live))
    });
    arguments.into_iter().chain(variables.take(TOLD)).collect()
}

fn stamp(path: &Path) -> Option<Stamp> {
    let file = fs::symlink_metadata(path).ok()?;
    Some(Stamp {
        inode: (file.dev(), file.ino()),
        changed: (file.ctime(), file.ctime_nsec()),
    })
}

/// `None`: it is no file that can be read, or the path is not canonical.
fn digest_of(path: &Path) -> Option<Digest> {
    // A pipe in its place would be waited for, and a link does not change with what it leads to.
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let file = fs::File::from(open(path, flags, Mode::empty()).ok()?);
    file.metadata().ok().filter(fs::Metadata::is_file)?;
    // A task could link a parent directory to files that only the agent may read.
    fs::read_link(kelson_shim::proc::path_of_open(&file))
        .ok()
        .filter(|it| it == path)?;
    let mut file = file.take(MAX_PROGRAM);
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
    fn a_program_is_another_where_its_folder_is_swapped_for_an_older_one() {
        let folder = tempfile::tempdir().unwrap();
        let at = |path: &str| folder.path().join(path);
        for (name, content) in [("old", "other"), ("work/bin", "laid")] {
            fs::create_dir_all(at(name)).unwrap();
            fs::write(at(name).join("run"), content).unwrap();
        }
        fs::write(at(SPEC), "").unwrap();
        let started = Started {
            directory: folder.path().to_owned(),
            program: Some(("bin/run".to_owned(), Digest::of(b"laid"))),
            ..Started::default()
        };
        assert_eq!(started.differences(None).count(), 0);
        // The clock of files moves in ticks.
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
    fn a_program_of_the_machine_is_what_its_link_leads_to_and_is_read_once() {
        let folder = tempfile::tempdir().unwrap();
        let at = |path: &str| folder.path().join(path);
        let installed = Installed {
            path: at("app"),
            digest: Digest::of(b"one").to_string(),
        };
        let started = Started {
            installed: OnceLock::from(Some(installed)),
            ..Started::default()
        };
        assert_eq!(started.differences(None).count(), 1, "it is gone");
        for (name, content, count) in [("a", "one", 0), ("b", "two", 1), ("c", "one", 0)] {
            fs::write(at(name), content).unwrap();
            std::os::unix::fs::symlink(name, at("new")).unwrap();
            fs::rename(at("new"), at("app")).unwrap();
            assert_eq!(started.differences(None).count(), count, "{name}");
        }
        let told = Digest::of(b"what was remembered");
        let read = Remembered(Mutex::new(Some((stamp(&at("a")).unwrap(), told.clone()))));
        assert_eq!(read.digest(&at("a")), Some(told));
    }
}
