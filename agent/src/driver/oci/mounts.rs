//! Plans the volumes, mounts and files of one container.
//!
//! Each is a bind mount from a path that the agent names. The agent never follows a path of an
//! image or a volume, whose links could lead anywhere on the host: `kelson_shim::storage` does the
//! work inside them.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Component, Path, PathBuf};

use kelson_agent_core::{StepPlan, VolumeOrder, interpolate};
use kelson_images::{Image, Install};
use kelson_model::id::Digest;
use kelson_model::template::{DependencyClient, File, Mount, parse_mode};
use kelson_shim::container::{secret_path, staged_path};
use kelson_shim::storage::{self, HostPath, Seed, Source, Storage, VolumeSetup};

use super::bundle::{Bundles, account, write_readable};
use super::config::bind;
use super::host_access::is_unmapped;
use crate::certificates::CertificateFiles;
use crate::driver::user::User;
use crate::fetch::Fetched;

/// The mounts of a container, for the runtime and for the shim.
#[derive(Default)]
pub(super) struct Binds {
    pub(super) mounts: Vec<oci_spec::runtime::Mount>,
    /// Paths that the shim gives to a user and group, recursively.
    pub(super) owners: Vec<(PathBuf, u32, u32)>,
    pub(super) storage: Storage,
    /// Names a directory that the image declares as data, and that is deleted with the task.
    pub(super) warning: Option<String>,
}

impl Binds {
    fn give(&mut self, path: PathBuf, owner: Option<(u32, u32)>) {
        self.owners
            .extend(owner.map(|(user, group)| (path, user, group)));
    }

    /// Records the mounts that are directly inside others.
    fn nest(&mut self) {
        let all = &mut self.storage.mounts;
        all.sort_by(|one, other| one.destination.cmp(&other.destination));
        for inner in &self.mounts {
            let around = all
                .iter_mut()
                .rev()
                .filter(|it| it.destination != *inner.destination());
            let mut around = around.filter_map(|it| {
                Some((inner.destination().strip_prefix(&it.destination).ok()?, it))
            });
            if let (Some((path, outer)), Some(source)) = (around.next(), inner.source()) {
                outer.nested.push((path.to_owned(), source.clone()));
            }
        }
    }

    fn add_seed(
        &mut self,
        source: PathBuf,
        destination: &Path,
        owner: Option<(u32, u32)>,
    ) -> Option<()> {
        let around = self
            .storage
            .mounts
            .iter_mut()
            .filter(|it| destination.starts_with(&it.destination));
        let mount = around.max_by_key(|it| it.destination.components().count())?;
        let Source::Volume(_, setup) = &mut mount.source else {
            return None;
        };
        let below = destination.strip_prefix(&mount.destination).ok()?;
        let path = mount.sub_path.iter().chain(below).collect();
        setup.seeds.push(Seed {
            source,
            path,
            owner,
        });
        Some(())
    }
}

/// One program of a task.
pub(super) struct MountPlanner<'a> {
    pub(super) task: &'a Bundles<'a>,
    pub(super) step: &'a StepPlan,
    pub(super) image: &'a Image,
    pub(super) bundle: &'a Path,
    pub(super) workdir: &'a Path,
    pub(super) user: &'a User,
    /// The user of the main program.
    pub(super) main_user: &'a User,
}

impl MountPlanner<'_> {
    /// Writes the program's files, and adds its mounts to those of the `system` files.
    pub(super) fn plan(
        &self,
        fetched: &mut Fetched,
        system: &[oci_spec::runtime::Mount],
    ) -> Result<Binds, String> {
        let mut binds = Binds {
            mounts: system.to_vec(),
            ..Binds::default()
        };
        self.add_volumes(&mut binds)?;
        for mount in &self.step.run.mounts {
            self.add(mount, self.source(mount)?, &mut binds)?;
        }
        self.add_downloads(fetched, &mut binds)?;
        self.add_files(fetched, &mut binds)?;
        self.add_certificate(&mut binds)?;
        self.add_image_volumes(&mut binds)?;
        if binds
            .mounts
            .iter()
            .any(|it| it.destination().parent().is_none())
        {
            return Err(
                "a volume, mount or artifact cannot replace \"/\"; choose a directory such as /app"
                    .to_owned(),
            );
        }
        binds.nest();
        Ok(binds)
    }

    fn fs_group(&self) -> Option<u32> {
        self.step
            .run
            .fs_group
            .filter(|_| !self.task.runtime.has_one_user())
    }

    /// The default owner of the program's files; `None` leaves them to root.
    fn owner(&self) -> Option<(u32, u32)> {
        let group = self
            .fs_group()
            .or((self.user.uid != 0).then_some(self.user.gid));
        group.map(|it| (self.user.uid, it))
    }

    fn setup(&self, mount: &Mount) -> VolumeSetup {
        let is_writable = !mount.read_only;
        VolumeSetup {
            is_writable,
            copies_image: mount.copy_image.unwrap_or(mount.scratch.is_none()),
            is_copy_implicit: mount.copy_image.is_none(),
            owner: self
                .owner()
                .filter(|it| is_writable && it.0 != 0 && mount.scratch.is_none()),
            group: self.fs_group().filter(|_| is_writable),
            seeds: Vec::new(),
            seed_list: self.seed_list(mount),
        }
    }

    /// Identifies a mount of this program across versions. An order names no sidecar or action, so
    /// the slot in a group and the command line distinguish the programs of a workload.
    fn seed_list(&self, mount: &Mount) -> String {
        let (order, step) = (self.task.order, self.step);
        let name = order.group().map_or(&order.workload, |_| &order.name);
        let key = serde_json::json!([
            order.kind,
            name,
            step.name,
            step.run.command,
            step.run.args,
            mount.path
        ]);
        Digest::of(key.to_string().as_bytes()).hex().to_owned()
    }

    /// The directory of a volume, and whether this is the first container to use it.
    fn open(&self, volume: &VolumeOrder) -> Result<(PathBuf, bool), String> {
        let data = self.task.launcher.volumes.directory(volume)?;
        let is_private = |it: fs::Metadata| {
            it.mode() & 0o7777 == 0o700 && it.uid() == rustix::process::geteuid().as_raw()
        };
        let is_unused = fs::metadata(&data).is_ok_and(is_private)
            && fs::read_dir(&data).is_ok_and(|mut it| it.next().is_none());
        if is_unused {
            // For images that switch users without taking ownership of the mount point. It fails
            // only if a rootless container has just taken it.
            let _ = set_mode(&data, 0o755);
        }
        Ok((data, is_unused))
    }

    /// The volumes with a `path`, which every step has. The main program's user owns them.
    fn add_volumes(&self, binds: &mut Binds) -> Result<(), String> {
        let (template, main) = (&self.task.order.template, self.main_user);
        for volume in &self.task.plan.volumes {
            let (data, _) = self.open(&volume.order)?;
            let copy_image = template
                .volumes
                .iter()
                .find(|it| it.name == volume.order.label.name)
                .and_then(|it| it.copy_image);
            let mount = Mount {
                path: volume.path.clone(),
                copy_image,
                ..Mount::default()
            };
            let mut owner = (main.uid != 0).then_some((main.uid, main.gid));
            if copy_image != Some(true) && template.run.fs_group.is_none() {
                let is_first = self
                    .task
                    .plan
                    .steps()
                    .next()
                    .is_some_and(|it| it.name == self.step.name);
                binds.give(data.clone(), owner.take().filter(|_| is_first));
            }
            self.add(
                &mount,
                Source::Volume(
                    data,
                    VolumeSetup {
                        owner,
                        ..self.setup(&mount)
                    },
                ),
                binds,
            )?;
        }
        Ok(())
    }

    fn host_source(&self, mount: &Mount, path: &Path) -> io::Result<Source> {
        let resolve = || {
            if mount.create && !path.exists() {
                fs::create_dir_all(path)?;
                set_mode(path, 0o755)?;
            }
            fs::canonicalize(path)
        };
        let Some(account) = &self.task.launcher.task_user else {
            return resolve().map(Source::Host);
        };
        Ok(Source::RestrictedHost(HostPath {
            path: account.impersonate(resolve)?,
            account: account.clone(),
            mapped_to: (!is_unmapped(mount, self.user)).then_some((self.user.uid, self.user.gid)),
            is_read_only: mount.read_only,
        }))
    }

    fn source(&self, mount: &Mount) -> Result<Source, String> {
        let (order, mut setup) = (self.task.order, self.setup(mount));
        let data = if let Some(path) = &mount.host_path {
            return self
                .host_source(mount, Path::new(path))
                .map_err(|error| format!("hostPath \"{path}\": {error}"));
        } else if let Some(tmpfs) = &mount.tmpfs {
            let mode = mode_of(tmpfs.mode.as_deref())?.unwrap_or(0o1777);
            let size = tmpfs
                .size
                .map(|it| format!(",size={}", it.0))
                .unwrap_or_default();
            let (user, group) = self.owner().unwrap_or_default();
            return Ok(Source::Tmpfs(format!(
                "mode={mode:o},uid={user},gid={group}{size}"
            )));
        } else if let Some(name) = &mount.scratch {
            let data = crate::scratch::acquire(&self.task.launcher.layout, order, name);
            data.map_err(|error| format!("the scratch directory \"{name}\": {error}"))?
        } else if let Some(name) = &mount.shared_volume {
            let volume = order.shared_volume(name);
            self.open(
                volume
                    .ok_or_else(|| format!("the Volume \"{name}\" was not assigned to the task"))?,
            )?
            .0
        } else {
            let name = mount
                .volume
                .as_ref()
                .ok_or("a mount needs hostPath, volume, sharedVolume, scratch or tmpfs")?;
            let mut volumes = order.slot_volumes().chain(self.task.group_volumes);
            let volume = volumes.find(|it| it.label.name == *name);
            let (data, is_unused) = self.open(
                volume.ok_or_else(|| format!("no task of its group has the volume \"{name}\""))?,
            )?;
            // A sidecar or a second path never takes a volume from the main program.
            let has_no_path = order
                .template
                .volumes
                .iter()
                .any(|it| it.name == *name && it.path.is_empty());
            setup.owner = setup
                .owner
                .filter(|_| is_unused || has_no_path || mount.sub_path.is_some());
            data
        };
        Ok(Source::Volume(data, setup))
    }

    fn add(&self, mount: &Mount, source: Source, binds: &mut Binds) -> Result<(), String> {
        let written = mount.sub_path.as_deref().unwrap_or_default();
        let sub_path = interpolate(written, &self.step.environment);
        let sub_path = sub_path.map_err(|error| format!("subPath \"{written}\": {error}"))?;
        let sub_path: PathBuf = Path::new(&sub_path)
            .components()
            .filter(|it| *it != Component::CurDir)
            .collect();
        let staged = staged_path(self.bundle, binds.storage.mounts.len());
        let whole = match &source {
            Source::Host(path) | Source::Volume(path, _) => path,
            Source::RestrictedHost(_) | Source::Tmpfs(_) => &staged,
        };
        let mut bound = bind(whole, &self.workdir.join(&mount.path), mount.read_only);
        let staged = (*whole == staged || mount.sub_path.is_some()).then_some(staged);
        if staged.is_some() {
            bound.set_source(staged.clone());
        }
        let destination = bound.destination().clone();
        binds.mounts.push(bound);
        binds.storage.mounts.push(storage::Mount {
            source,
            sub_path,
            staged,
            destination,
            nested: Vec::new(),
        });
        Ok(())
    }

    /// Provides each VOLUME of the image that has no mount.
    fn add_image_volumes(&self, binds: &mut Binds) -> Result<(), String> {
        let mut volumes = self.task.order.template.volumes.iter();
        let store = volumes.find(|it| it.image_volumes && self.step.name.is_none());
        let mut declared = Vec::from_iter(&self.image.config.volumes);
        declared.sort();
        for written in declared {
            let path: PathBuf = Path::new("/").join(written).components().collect();
            let is_invalid = path.parent().is_none() || path.iter().any(|it| it == "..");
            if is_invalid
                || binds
                    .mounts
                    .iter()
                    .any(|it| path.starts_with(it.destination()))
            {
                continue;
            }
            let mut mount = Mount {
                path: path.display().to_string(),
                copy_image: Some(true),
                ..Mount::default()
            };
            if let Some(store) = store {
                mount.volume = Some(store.name.clone());
                mount.sub_path = Some(mount.path.trim_start_matches('/').replace('$', "$$"));
                self.add(&mount, self.source(&mount)?, binds)?;
                continue;
            }
            let shown = kelson_model::text::message(written);
            binds.warning.get_or_insert(format!(
                "the image's VOLUME {shown} is not persistent; add it to `volumes`"
            ));
            if self.step.run.read_only_root {
                // It stays writable, as in Docker.
                let data = self
                    .bundle
                    .join(format!("volume-{}/data", binds.mounts.len()));
                let created = fs::create_dir_all(&data).and_then(|()| set_mode(&data, 0o755));
                created.map_err(|error| format!("the image's VOLUME {shown}: {error}"))?;
                self.add(&mount, Source::Volume(data, self.setup(&mount)), binds)?;
            } else {
                binds.storage.directories.push(path);
            }
        }
        Ok(())
    }

    fn add_downloads(&self, fetched: &Fetched, binds: &mut Binds) -> Result<(), String> {
        let Self {
            bundle,
            workdir,
            user,
            ..
        } = *self;
        for (index, (artifact, cached)) in fetched.artifacts.iter().enumerate() {
            let name = format!("artifact-{index}");
            let install = Install {
                path: &name,
                extract: artifact.extract,
                executable: artifact.executable,
                owner: self
                    .task
                    .runtime
                    .rootless
                    .is_none()
                    .then_some((user.uid, user.gid)),
            };
            cached
                .install(bundle, install)
                .map_err(|error| error.to_string())?;
            binds.mounts.push(bind(
                &bundle.join(&name),
                &workdir.join(&artifact.path),
                false,
            ));
            binds.give(bundle.join(name), self.owner());
        }
        for (dependency, directory) in &fetched.dependencies {
            binds
                .mounts
                .push(bind(directory, &workdir.join(&dependency.path), true));
            // A conda environment refers to itself by its path on the node.
            if dependency.client == DependencyClient::Conda {
                binds.mounts.push(bind(directory, directory, true));
            }
        }
        Ok(())
    }

    fn add_files(&self, fetched: &mut Fetched, binds: &mut Binds) -> Result<(), String> {
        for (index, (path, content)) in fetched.files.iter_mut().enumerate() {
            let failed = |error: io::Error| format!("the file '{path}': {error}");
            let source =
                write_readable(self.bundle, &format!("file-{index}"), content).map_err(failed)?;
            let (file, destination) = (self.file(path)?, self.workdir.join(&**path));
            if let Some(mode) = mode_of(file.mode.as_deref())? {
                set_mode(&source, mode).map_err(failed)?;
            }
            let owner = self.owner_of(file)?;
            if file.seed {
                let added = binds.add_seed(source, &destination, owner);
                added.ok_or_else(|| format!("the seed '{path}' is in no volume"))?;
            } else {
                binds.mounts.push(bind(&source, &destination, false));
                binds.give(source, owner.or(self.owner()));
            }
        }
        for (index, path) in fetched.secrets.files.keys().enumerate() {
            let (file, source) = (self.file(path)?, secret_path(self.bundle, index));
            let mode = mode_of(file.mode.as_deref())?;
            if file.seed {
                binds
                    .storage
                    .modes
                    .push((source.clone(), mode.unwrap_or(0o644)));
                let added = binds.add_seed(source, &self.workdir.join(path), self.owner_of(file)?);
                added.ok_or_else(|| format!("the seed '{path}' is in no volume"))?;
                continue;
            }
            binds
                .mounts
                .push(bind(&source, &self.workdir.join(path), true));
            binds
                .storage
                .modes
                .extend(mode.map(|it| (source.clone(), it)));
            binds.give(source, self.owner_of(file)?.or(mode.and(self.owner())));
        }
        Ok(())
    }

    fn add_certificate(&self, binds: &mut Binds) -> Result<(), String> {
        let (order, main) = (self.task.order, self.main_user);
        let Some(wanted) = order.template.run.certificate() else {
            return Ok(());
        };
        // An image that starts as root may switch users, and a rootless agent cannot set an owner.
        let has_owner = main.uid != 0 && self.task.runtime.rootless.is_none();
        let (owner, mode) = match has_owner {
            true => (Some((main.uid, main.gid)), 0o600),
            false => (None, 0o444),
        };
        let source = CertificateFiles::share(&self.task.launcher.layout, order.task, owner, mode)?;
        let destination = self.workdir.join(&wanted.path);
        binds.mounts.push(bind(&source, &destination, true));
        Ok(())
    }

    /// The item of `run.files` for a planned path.
    fn file(&self, path: &str) -> Result<&File, String> {
        let mut files = self.step.files.iter().zip(&self.step.run.files);
        let file = files.find_map(|(planned, file)| (planned.path == path).then_some(file));
        file.ok_or_else(|| format!("the file '{path}' is not in run.files"))
    }

    fn owner_of(&self, file: &File) -> Result<Option<(u32, u32)>, String> {
        let Some(wanted) = file
            .owner
            .as_ref()
            .filter(|_| !self.task.runtime.has_one_user())
        else {
            return Ok(None);
        };
        let owner = account(self.image, wanted)
            .map_err(|error| format!("the owner of '{}': {error}", file.path))?;
        let group = self.fs_group().filter(|_| !wanted.contains(':'));
        Ok(Some((owner.uid, group.unwrap_or(owner.gid))))
    }
}

fn mode_of(text: Option<&str>) -> Result<Option<u32>, String> {
    text.map(|it| parse_mode(it).ok_or_else(|| format!("\"{it}\" is not an octal mode")))
        .transpose()
}

fn set_mode(path: &Path, mode: u32) -> io::Result<()> {
    fs::set_permissions(path, Permissions::from_mode(mode))
}
