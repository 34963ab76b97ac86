//! Builds images from Debian and PyPI packages, with a script of `images/` as the last step.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;
use kelson_model::id::Digest;
use kelson_testkit::containers::{ImageBuilder, Registry};
use kelson_testkit::debian::{Tree, run};

use crate::project::fixture;

const BASE: &str = "base-files base-passwd bash coreutils dash findutils grep hostname libc-bin \
                    mawk netbase passwd sed tzdata util-linux";

pub(crate) struct Recipe {
    pub(crate) name: &'static str,
    pub(crate) packages: &'static str,
    pub(crate) configure: fn(ImageBuilder) -> ImageBuilder,
}

impl Recipe {
    /// Returns the cached directories of its files, each with its path in the image. The first call
    /// needs the package mirrors, so it precedes the test's network namespace.
    pub(crate) fn download(&self) -> Result<Vec<(PathBuf, &'static str)>> {
        let root = Tree::of(&BASE.split(' ').chain(self.packages.split(' ')).collect())?.root;
        let requirements = fixture(&format!("images/{}.txt", self.name));
        let mut parts = vec![(root.clone(), "/")];
        if requirements.exists() {
            parts.push((pip_install(&root, &requirements)?, "/opt/python"));
        }
        Ok(parts)
    }

    pub(crate) fn push(&self, registry: &Registry) -> Result<()> {
        let mut image = ImageBuilder::scratch()?;
        for (from, to) in self.download()? {
            image = image.copy(from, to)?;
        }
        let read = |name| fs::read_to_string(fixture(&format!("images/{name}.sh")));
        let script = read("base")? + &read(self.name)? + "chmod +x /entrypoint";
        let image = image
            .edit(|root| {
                run(Command::new("chroot")
                    .arg(root)
                    .args(["/bin/sh", "-ec", &script]))
            })?
            .env("PATH=/usr/sbin:/usr/bin")
            .env("LANG=C.UTF-8")
            .entrypoint(&["/entrypoint"]);
        (self.configure)(image)
            .push(registry, &format!("{}:1", self.name))
            .map(drop)
    }
}

fn pip_install(root: &Path, requirements: &Path) -> Result<PathBuf> {
    let target = root.with_extension(Digest::of(&fs::read(requirements)?).hex());
    // Tests of one application run at the same time.
    let lock = fs::File::create(target.with_extension("lock"))?;
    lock.lock()?;
    if !target.exists() {
        let work = tempfile::tempdir_in(root.parent().unwrap())?;
        let staged = work.path().join("packages");
        run(Command::new(root.join("usr/bin/python3"))
            .args([
                "-m",
                "pip",
                "install",
                "--disable-pip-version-check",
                "--no-deps",
                "--target",
            ])
            .args([&staged, Path::new("-r"), requirements]))?;
        fs::rename(staged, &target)?;
    }
    Ok(target)
}
