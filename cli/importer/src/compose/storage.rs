//! Decides what backs each mount, so that writable paths stay persistent and shared.

use std::path::Path;

use kelson_model::interpolation::escape;

use super::mounts::{self, Mount, Source};
use super::project::{Project, absolute};
use crate::files;
use crate::text::{MI, base_name};
use crate::workload::{Application, Content, File, Workload};
use crate::yaml::{Fields, Yaml, map};

/// The reservation of a volume that holds one file, or usually nothing.
const SMALL: u64 = 64 * MI;
/// Paths that every node has, and that hold no data of the application.
const SYSTEM: [&str; 8] = [
    "/dev", "/etc", "/lib", "/proc", "/run", "/sys", "/usr", "/var/run",
];

/// Whether a mount point is where servers usually keep their data.
fn holds_data(target: &str) -> bool {
    let parts = Vec::from_iter(target.split('/').filter(|it| !it.is_empty()));
    matches!(
        parts.as_slice(),
        ["var", "lib" | "opt", _]
            | ["data" | "bitnami", _]
            | ["var", "mail" | "spool", ..]
            | [.., "db"]
    ) || target.ends_with("data")
}

fn looks_like_a_file(path: &str) -> bool {
    let extension = base_name(path).trim_start_matches('.').rsplit_once('.');
    path.ends_with("file")
        || path.ends_with(".env")
        || extension.is_some_and(|it| it.1 != "d" && it.1.starts_with(char::is_alphabetic))
}

/// Whether a file that a service can write is code or configuration, and not its data.
fn is_configuration(file: &File) -> bool {
    const ENDINGS: &str = "cfg cnf conf css env go html ini java js jsx lua php properties py rb rs sh \
        template tmpl toml tpl ts tsx yaml yml";
    let Content::Bytes { bytes, .. } = &file.content else {
        return true;
    };
    let is_settings = |it: &str| ["etc", "conf", "conf.d"].contains(&it) || it.contains("initdb");
    let is_known = file
        .directory
        .as_ref()
        .is_none_or(|it| it.split('/').any(is_settings))
        || ENDINGS
            .split(' ')
            .any(|it| file.path.rsplit('.').next() == Some(it))
        || base_name(&file.path).starts_with("README")
        || bytes.starts_with(b"#!");
    bytes.is_empty() || (is_known && !bytes.contains(&0) && str::from_utf8(bytes).is_ok())
}

struct Planner<'a> {
    project: &'a Project<'a>,
    /// The project's paths that any service mounts.
    paths: Vec<(&'a Path, &'a Mount)>,
    workload: &'a mut Workload,
    app: &'a mut Application,
}

impl Planner<'_> {
    fn hold(&mut self, mount: &Mount, reason: &str) {
        self.app.hold(
            &self.workload.namespace,
            &self.workload.name,
            &mount.at,
            reason,
        );
    }

    /// Names a volume in a mount. Each node of a global service has its own.
    fn volume(&mut self, key: &str, size: Option<u64>, is_per_task: bool, mount: &Mount) -> Yaml {
        if !is_per_task && self.workload.kind != "Daemon" {
            return map! {"sharedVolume" => self.app.share(&self.workload.namespace, key, size, &mount.at)};
        }
        let (task, name) = (&mut self.workload.main, crate::text::name(key));
        if task.volumes.iter().all(|it| it.name != name) {
            task.add_volume(key, "", size, &mount.at);
        }
        map! {"volume" => name}
    }

    fn named(&mut self, name: &str, mount: &Mount) -> Yaml {
        let all = self.project.root.get("volumes");
        let definition = all.key(name);
        let (driver, external) = (definition.get("driver"), definition.get("external"));
        if (driver.exists() && !driver.is(&["local"]))
            || definition.get("driver_opts").children().count() > 0
        {
            self.hold(mount, &format!("the volume {name} has a driver or options, but becomes an empty directory on one node; mount that storage on the nodes and bind its path"));
        } else if external.exists() && external.boolean() != Some(false) {
            self.hold(
                mount,
                &format!("the volume {name} is external, but starts empty here"),
            );
        }
        definition.accept();
        // Entries with the same `name` are one volume.
        let global = definition.get("name").peek();
        let first = all
            .entries()
            .find(|it| global.is_some() && it.1.get("name").peek() == global);
        let mut fields = self.volume(first.map_or(name, |it| it.0), None, false, mount);
        fields.set(
            "subPath",
            mount.at.get("volume.subpath").text().map(|it| escape(&it)),
        );
        fields
    }

    fn host(&mut self, path: &str, mount: &Mount) -> Option<Yaml> {
        let name = &self.workload.name;
        if path.ends_with("docker.sock") || path.ends_with("podman.sock") {
            self.app.action(
                &mount.at,
                &format!("{name} gets no Docker socket, so it cannot list or start containers"),
            );
            return None;
        }
        if path == "/etc/timezone" && !Path::new(path).is_file() {
            // Many distributions have dropped it, and Docker would mount an empty directory.
            self.app.note(
                &mount.at,
                "/etc/timezone does not exist, so it is not mounted",
            );
            return None;
        }
        let is_system = path == "/" || SYSTEM.iter().any(|it| Path::new(path).starts_with(it));
        let creates = !is_system
            && !looks_like_a_file(path)
            && mount.at.get("bind.create_host_path").boolean() != Some(false);
        let message = format!(
            "{name} mounts {path} of its node; in a cluster, place it on the node that has this path"
        );
        if is_system {
            self.app
                .note(&mount.at, &format!("{name} mounts {path} of its node"));
        } else {
            self.app.action(&mount.at, &message);
        }
        Some(map! {"hostPath" => path, "create" => creates.then_some(true)})
    }

    /// Whether the user named this path, or a directory above it.
    fn is_among(&self, path: &Path, named: &[String]) -> bool {
        named
            .iter()
            .any(|it| path.starts_with(absolute(&self.project.directory.join(it))))
    }

    fn hold_data(&mut self, mount: &Mount, written: &str) {
        self.hold(mount, &format!("{written} may hold the application's data, which is not copied, so it starts empty; pass --host-path {written} to use it in place, or --copy {written} to put it in git unencrypted"));
    }

    /// The files to copy. Logs and the data of a server that has run stay out of git.
    fn content(
        &mut self,
        path: &Path,
        written: &str,
        mount: &Mount,
        is_written: bool,
    ) -> Result<Vec<File>, String> {
        let is_state = |it: &Mount| {
            holds_data(&it.target)
                || it.target.starts_with("/var/log/")
                || ["log", "logs"].contains(&base_name(&it.target))
        };
        let mut state = self.paths.clone();
        state.retain(|it| it.0.is_dir() && !it.1.is_read_only && is_state(it.1));
        let read = files::read(path, &mount.target, &mount.at, self.project.options);
        if self.is_among(path, &self.project.options.copied) {
            return read;
        }
        if let Some((_, writer)) = state.iter().find(|it| it.0 == path) {
            if holds_data(&writer.target)
                && !read.is_ok_and(|it| it.iter().all(|it| it.path.ends_with("/.gitkeep")))
            {
                self.hold_data(mount, written);
            }
            return Ok(Vec::new());
        }
        let mut files = read?;
        for inner in state.iter().filter_map(|it| it.0.strip_prefix(path).ok()) {
            files.retain(|it| {
                !Path::new(&it.path).starts_with(Path::new(&mount.target).join(inner))
            });
        }
        if is_written && !files.iter().all(is_configuration) {
            self.hold_data(mount, written);
            // A mount of one file still needs a file.
            files.retain(|it| it.directory.is_none());
            for file in &mut files {
                file.content = Content::Bytes {
                    bytes: Vec::new(),
                    is_executable: false,
                };
            }
        }
        Ok(files)
    }

    /// A path from the project's directory, with a slash before each part and `_parent` for `..`.
    fn relative(&self, path: &Path) -> Option<String> {
        let mut ancestors = self.project.directory.ancestors().enumerate();
        let (levels, rest) =
            ancestors.find_map(|(levels, it)| Some((levels, path.strip_prefix(it).ok()?)))?;
        let parts = rest.iter().map(|it| format!("/{}", it.display()));
        Some("/_parent".repeat(levels) + &String::from_iter(parts))
    }

    fn project_path(&mut self, path: &Path, mount: &Mount) -> Option<Yaml> {
        // The options take this form, which differs from that in an included file.
        let shown = format!(".{}", self.relative(path)?.replace("/_parent", "/.."));
        let written = shown.as_str();
        // Overlapping paths share the volume of the outermost, if any of them is writable.
        let outer = self
            .paths
            .iter()
            .map(|it| it.0)
            .filter(|it| path.starts_with(it));
        let root = outer.min().unwrap_or(path);
        let is_written = self
            .paths
            .iter()
            .any(|it| !it.1.is_read_only && (it.0.starts_with(path) || path.starts_with(it.0)));
        let options = self.project.options;
        if self
            .paths
            .iter()
            .any(|it| it.0.starts_with(root) && self.is_among(it.0, &options.host_paths))
        {
            return self.host(&path.to_string_lossy(), mount);
        }
        if !path.exists() && looks_like_a_file(written) && looks_like_a_file(&mount.target) {
            self.hold(
                mount,
                &format!(
                    "{written} does not exist, so nothing is mounted; create it and import again"
                ),
            );
            return None;
        }
        let mut files = match self.content(path, written, mount, is_written) {
            Ok(files) => files,
            Err(reason) => {
                self.hold(mount, &format!("{written} cannot be copied ({reason}), so it is mounted from this machine's disk; build it into the image to run elsewhere"));
                return Some(map! {"hostPath" => path.display().to_string()});
            }
        };
        if !files.is_empty() && !path.starts_with(&self.project.directory) {
            self.app.action(
                &mount.at,
                &format!("copied {written} from outside the project; review it before you commit"),
            );
        } else if files.is_empty() && !is_written {
            self.app
                .note(&mount.at, &format!("{written} is missing or empty"));
        }
        if is_written {
            let content = if files.is_empty() {
                "empty"
            } else {
                "as a copy in git"
            };
            self.app.action(&mount.at, &format!("{written} becomes a volume that starts {content}: later changes on this machine and in the containers do not reach each other; to keep them connected, pass --host-path {written}"));
        }
        let copy = format!("files/_project{}", self.relative(path)?);
        for file in &mut files {
            file.fields.set("seed", is_written.then_some(true));
            file.mount = Some((mount.target.clone(), copy.clone()));
        }
        self.workload.main.files.extend(files);
        if !is_written {
            // The directory hides what the image has there.
            return (!path.is_file()).then(|| map! {"tmpfs" => map! {"mode" => "0755"}});
        }
        let key = format!("files/{}", self.relative(root)?);
        let mut fields = self.volume(&key, root.is_file().then_some(SMALL), false, mount);
        let inside = path
            .strip_prefix(if root.is_file() { root.parent()? } else { root })
            .ok()?;
        fields.set(
            "subPath",
            Some(escape(&inside.to_string_lossy())).filter(|it| !it.is_empty()),
        );
        Some(fields)
    }

    fn add(&mut self, mount: &Mount) -> Option<()> {
        let files = &mut self.workload.main.files;
        let hidden = Vec::from_iter(
            files.extract_if(.., |it| Path::new(&it.path).starts_with(&mount.target)),
        );
        // The copy of their directory can still have them, for another service.
        for file in files
            .iter_mut()
            .filter(|file| hidden.iter().any(|it| it.mount == file.mount))
        {
            file.directory = None;
        }
        let mut fields = match &mount.source {
            Source::Named(name) => self.named(name, mount),
            Source::Anonymous(owner) => {
                let is_replicated = self.workload.instances.is_some_and(|it| it > 1);
                self.volume(
                    &format!("{owner}:{}", mount.target),
                    None,
                    is_replicated,
                    mount,
                )
            }
            Source::Project(path) => self.project_path(path, mount)?,
            Source::Host(path) => self.host(path, mount)?,
            Source::Tmpfs(fields) => map! {"tmpfs" => fields.clone()},
        };
        let is_volume = matches!(mount.source, Source::Named(_) | Source::Anonymous(_));
        fields.extend(&map! {
            "path" => &mount.target,
            "readOnly" => mount.is_read_only.then_some(true),
            "copyImage" => is_volume.then_some(mount.copies_image),
        });
        self.workload.main.mounts.push(fields);
        Some(())
    }
}

pub(super) fn convert(project: &Project<'_>, workloads: &mut [Workload], app: &mut Application) {
    let mut all = Vec::from_iter(
        project
            .services
            .iter()
            .map(|it| mounts::of(&it.0, project, &mut Vec::new(), app)),
    );
    // An inner mount hides the files of an outer one.
    all.iter_mut()
        .for_each(|it| it.sort_by(|a, b| a.target.cmp(&b.target)));
    let paths = Vec::from_iter(all.iter().flatten().filter_map(|it| {
        let Source::Project(path) = &it.source else {
            return None;
        };
        Some((path.as_path(), it))
    }));
    for named in project
        .options
        .host_paths
        .iter()
        .chain(&project.options.copied)
    {
        if !paths
            .iter()
            .any(|it| it.0.starts_with(absolute(&project.directory.join(named))))
        {
            app.action(&project.root, &format!("no service mounts {named}; --host-path and --copy take a path from the project's directory"));
        }
    }
    for (workload, mounts) in workloads.iter_mut().zip(&all) {
        let mut planner = Planner {
            project,
            paths: paths.clone(),
            workload,
            app,
        };
        for mount in mounts {
            planner.add(mount);
        }
        let (service, task) = (workload.main.at.clone(), &mut workload.main);
        for section in ["configs", "secrets"] {
            mounts::granted(section, &service, project, task, app);
        }
        if workload.kind != "Job" && workload.fields.field("update").field("maxSurge") == 0u64 {
            task.add_volume("image-volumes", "", Some(SMALL), &service);
            task.volumes
                .last_mut()
                .into_iter()
                .for_each(|it| it.fields.set("imageVolumes", true));
        }
    }
    // Compose creates none that no service uses.
    for section in ["volumes", "networks"] {
        project
            .root
            .get(section)
            .children()
            .for_each(|it| it.accept());
    }
}

/// Keeps the project on one node, unless it is a Swarm stack that places its services itself.
///
/// Undeclared ports do not work between rootless nodes, and host paths differ between any. The
/// users of a Volume are placed together even while none runs, which no affinity rule achieves.
pub(super) fn colocate(project: &Project<'_>, workloads: &mut [Workload], app: &mut Application) {
    if workloads.len() < 2 {
        return;
    }
    if workloads
        .iter()
        .any(|it| it.kind == "Daemon" || !it.constraints.is_empty())
    {
        let message = "the services can run on several nodes; for rootless agents, list the ports that they dial in `expose`";
        return app.action(&project.root, message);
    }
    let namespace = app.namespace.clone();
    let name = app.share(
        &namespace,
        &format!("{} node", project.name),
        Some(MI),
        &project.root,
    );
    app.note(
        &project.root,
        &format!("all services mount the empty Volume {name}, which keeps them on one node"),
    );
    for workload in workloads {
        workload
            .main
            .mounts
            .push(map! {"sharedVolume" => &name, "path" => "/.kelson-node", "readOnly" => true});
    }
}
