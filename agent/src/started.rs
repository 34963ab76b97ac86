//! Where a task's program is not what its order comes to: its arguments and variables as its shim
//! has started it, and its file where that is of the commit. None of it can be put back but by
//! another task.

use std::fs;
use std::io::Read as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use kelson_agent_core::{FileContent, LaunchPlan};
use kelson_model::drift::OF_PROGRAM;
use kelson_model::id::{Digest, Digester};
use kelson_model::text;
use rustix::fs::{Mode, OFlags, open};
use serde_json::Value;

use crate::isolation::Difference;
use crate::record::{SPEC, ShimLaunch, WORK};

/// Most variables that are told of one task.
const TOLD: usize = 8;
/// Most bytes of a program that are read: more than a file of a task has.
const MAX_PROGRAM: u64 = 512 << 20;

/// Which file is at a path, and when it was changed last, in any way.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Stamp {
    inode: (u64, u64),
    changed: (i64, i64),
}

/// What is known of how one task was started.
#[derive(Debug, Default)]
pub(crate) struct Started {
    otherwise: Vec<Difference>,
    /// The directory of the task, the path of its program in the work directory, and its digest.
    program: Option<(PathBuf, String, Digest)>,
    /// What the program's file was when it was read last.
    read: Mutex<Option<(Stamp, Option<Digest>)>>,
}

impl Started {
    /// Of a task with this directory; `launch`: what an earlier agent has had started.
    pub(crate) fn new(directory: PathBuf, plan: &LaunchPlan, launch: Option<&ShimLaunch>) -> Self {
        let is_found = plan.program.contains('/');
        let program = Path::new(".").join(&plan.directory).join(&plan.program);
        let mut files = plan.files.iter().filter(|it| is_found && !it.is_template);
        let file = files.find(|file| Path::new(".").join(&file.path) == program);
        let program = file.and_then(|file| {
            let digest = match &file.content {
                FileContent::Text(text) => Digest::of(text.as_bytes()),
                FileContent::Blob(digest) => digest.clone(),
                FileContent::Secret(_) => return None,
            };
            Some((directory, file.path.clone(), digest))
        });
        Self {
            otherwise: launch.map_or_else(Vec::new, |launch| otherwise(plan, launch)),
            program,
            read: Mutex::default(),
        }
    }

    /// What differs now. The program is read only where it, or a folder that it is in, was touched
    /// after it was laid; and not again until its file changes.
    pub(crate) fn differences(&self) -> impl Iterator<Item = Difference> {
        self.otherwise.iter().cloned().chain(self.other_program())
    }

    fn other_program(&self) -> Option<Difference> {
        let (directory, path, wanted) = self.program.as_ref()?;
        let file = directory.join(WORK).join(path);
        // The specification is written last.
        let (laid, now) = (stamp(&directory.join(SPEC))?, stamp(&file));
        // A folder that is moved into place brings files that are older.
        let is_as_laid = |it: &Path| stamp(it).is_some_and(|it| it.changed <= laid.changed);
        let mut way = file.ancestors().take_while(|it| *it != directory.as_path());
        if way.all(is_as_laid) {
            return None;
        }
        let mut read = self.read.lock().unwrap_or_else(PoisonError::into_inner);
        let live = match (now, &*read) {
            (None, _) => None,
            (Some(now), Some((then, digest))) if now == *then => digest.clone(),
            (Some(now), _) => read.insert((now, digest_of(&file))).1.clone(),
        };
        (live.as_ref() != Some(wanted)).then(|| Difference {
            field: format!("{OF_PROGRAM}files/{path}"),
            desired: wanted.to_string().into(),
            live: live.map(|digest| digest.to_string()).into(),
        })
    }
}

/// What only one of the two has is another version's; `PATH` is that of whoever starts an agent.
fn otherwise(plan: &LaunchPlan, launch: &ShimLaunch) -> Vec<Difference> {
    let told = |field: &str, desired: &str, live: &str| Difference {
        field: format!("{OF_PROGRAM}{field}"),
        desired: Value::from(text::message(desired)),
        live: Value::from(text::message(live)),
    };
    let variables = plan.environment.iter().filter_map(|(name, desired)| {
        let live = launch.environment.get(name).filter(|_| name != "PATH")?;
        (live != desired).then(|| told(&format!("env/{name}"), desired, live))
    });
    let arguments = (plan.arguments != launch.arguments).then(|| {
        told(
            "args",
            &plan.arguments.join(" "),
            &launch.arguments.join(" "),
        )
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

/// `None`: it is no file that can be read.
fn digest_of(path: &Path) -> Option<Digest> {
    // A pipe in its place would be waited for, and a link does not change with what it leads to.
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let file = fs::File::from(open(path, flags, Mode::empty()).ok()?);
    file.metadata().ok().filter(fs::Metadata::is_file)?;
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
            program: Some((
                folder.path().to_owned(),
                "bin/run".to_owned(),
                Digest::of(b"laid"),
            )),
            ..Started::default()
        };
        assert_eq!(started.differences().count(), 0);
        // The clock of files moves in ticks.
        let changed = |path: &str| stamp(&at(path)).map(|it| it.changed);
        while changed("tick") <= changed(SPEC) {
            fs::write(at("tick"), "x").unwrap();
        }
        for (away, back, count) in [("laid", "old", 1), ("old", "laid", 0)] {
            fs::rename(at("work/bin"), at(away)).unwrap();
            fs::rename(at(back), at("work/bin")).unwrap();
            assert_eq!(started.differences().count(), count, "{back}");
        }
    }
}
