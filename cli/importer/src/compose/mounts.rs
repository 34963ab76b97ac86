//! Reads what a service mounts: `volumes`, `volumes_from`, `tmpfs`, `configs` and `secrets`.

use std::path::PathBuf;

use serde_yaml::Mapping;

use super::project::{Project, absolute};
use crate::text::{self, docker_size};
use crate::tree::Node;
use crate::workload::{Application, Content, Task};
use crate::yaml::{Fields, Yaml, map};
use crate::{input, secrets};

pub(super) enum Source {
    /// An entry of the top-level `volumes`.
    Named(String),
    /// With the name of the service that has it.
    Anonymous(String),
    /// A path that belongs to the project.
    Project(PathBuf),
    Host(String),
    Tmpfs(Yaml),
}

pub(super) struct Mount {
    pub(super) source: Source,
    pub(super) target: String,
    pub(super) is_read_only: bool,
    pub(super) copies_image: bool,
    pub(super) at: Node,
}

/// An unquoted mode without a leading zero is a decimal number.
fn mode(node: &Node, mask: u32) -> Option<String> {
    node.read(|it| {
        let radix = if node.is_plain() && !it.starts_with('0') {
            10
        } else {
            8
        };
        Some(format!(
            "{:04o}",
            u32::from_str_radix(it.trim_start_matches("0o"), radix).ok()? & mask
        ))
    })
}

fn mount(source: Source, target: &str, options: &str, at: &Node) -> Option<Mount> {
    let has = |option| options.split(',').any(|it| it == option);
    let parts = Vec::from_iter(target.split('/').filter(|it| !["", "."].contains(it)));
    (!parts.is_empty()).then(|| Mount {
        source,
        target: format!("/{}", parts.join("/")),
        is_read_only: has("ro") || at.get("read_only").is_true(),
        copies_image: !has("nocopy") && !at.get("volume.nocopy").is_true(),
        at: at.clone(),
    })
}

fn tmpfs(size: Option<u64>, mode: Option<String>) -> Source {
    let mut fields = Yaml::Mapping(Mapping::new());
    fields.extend(&map! {"size" => size.filter(|it| *it > 0).map(text::size), "mode" => mode});
    Source::Tmpfs(fields)
}

fn bind(written: &str, at: &Node, project: &Project<'_>) -> Source {
    let path = project.path(at, written);
    let is_inside =
        absolute(&path).starts_with(&project.directory) && project.directory.parent().is_some();
    if written.starts_with(['/', '~']) && !is_inside {
        Source::Host(path.display().to_string())
    } else {
        Source::Project(absolute(&path))
    }
}

fn named(name: &str, project: &Project<'_>) -> Source {
    let definition = project.root.get("volumes").key(name);
    let options = definition.get("driver_opts");
    let is_bind = options
        .get("o")
        .peek()
        .is_some_and(|it| it.split(',').any(|it| it == "bind"));
    match options.get("device").peek().filter(|_| is_bind) {
        Some(device) => {
            definition.accept();
            bind(&device, &options, project)
        }
        None => Source::Named(name.to_owned()),
    }
}

fn volume(service: &str, node: &Node, project: &Project<'_>) -> Option<Mount> {
    let anonymous = || Source::Anonymous(service.to_owned());
    if let Some(short) = node.text() {
        let (source, target, options) = match *Vec::from_iter(short.split(':')) {
            [target] => return mount(anonymous(), target, "", node),
            ["", ..] => return None,
            [source, target] => (source, target, ""),
            [source, target, options] if source.len() > 1 || target.starts_with('/') => {
                (source, target, options)
            }
            _ => return None,
        };
        let is_path = source.starts_with(['.', '~']) || source.contains('/');
        let source = if is_path {
            bind(source, node, project)
        } else {
            named(source, project)
        };
        return mount(source, target, options, node);
    }
    for key in ["consistency", "bind.selinux", "bind.create_host_path"] {
        node.get(key).accept();
    }
    let written = node.get("source").text().filter(|it| !it.is_empty());
    let source = match node.get("type").text().as_deref() {
        Some("bind") => bind(&written?, node, project),
        Some("volume") | None => written.map_or_else(anonymous, |it| named(&it, project)),
        Some("tmpfs") => tmpfs(
            node.get("tmpfs.size").read(docker_size),
            mode(&node.get("tmpfs.mode"), 0o1777),
        ),
        Some(_) => return None,
    };
    mount(source, &node.get("target").text()?, "", node)
}

/// The mounts of a service, with one for each target. `visited` has the services that inherit them.
pub(super) fn of(
    name: &str,
    project: &Project<'_>,
    visited: &mut Vec<String>,
    app: &mut Application,
) -> Vec<Mount> {
    let Some(service) = project
        .service(name)
        .filter(|_| visited.iter().all(|it| it != name))
    else {
        return Vec::new();
    };
    let is_inherited = !visited.is_empty();
    visited.push(name.to_owned());
    let (mut all, namespace) = (Vec::new(), app.namespace.clone());
    for node in service.get("volumes_from").items() {
        let written = node.text().unwrap_or_default();
        let reference = written.trim_end_matches(":ro").trim_end_matches(":rw");
        let Some((other, _)) = project.referenced(reference) else {
            app.hold(
                &namespace,
                &text::name(name),
                node,
                &format!("{reference} is not imported, so its volumes are missing"),
            );
            continue;
        };
        app.action(
            node,
            &format!("a VOLUME of the image of {other} is shared only if its `volumes` list it"),
        );
        let inherited = of(other, project, visited, app).into_iter();
        all.extend(inherited.map(|it| Mount {
            is_read_only: it.is_read_only || written.ends_with(":ro"),
            ..it
        }));
    }
    for node in service.get("volumes").items() {
        match volume(name, node, project) {
            Some(mount) => all.push(mount),
            None => app.hold(
                &namespace,
                &text::name(name),
                node,
                "this is not a valid volume, bind mount or tmpfs, so nothing is mounted",
            ),
        }
    }
    for node in service.get("tmpfs").one_or_many() {
        let short = node.text().unwrap_or_default();
        let (target, options) = short.split_once(':').unwrap_or((&short, ""));
        let option = |key: &str| options.split(',').find_map(|it| it.strip_prefix(key));
        if option("noexec").is_some() {
            app.action(node, &format!("{target} is mounted without noexec"));
        }
        // A tmpfs has no owner to set, so the default mode must let that user write.
        let mode = option("mode=").filter(|_| option("uid=").or(option("gid=")).is_none());
        all.extend(mount(
            tmpfs(
                option("size=").and_then(docker_size),
                mode.map(str::to_owned),
            ),
            target,
            options,
            node,
        ));
    }
    let mut distinct: Vec<Mount> = Vec::new();
    for mount in all
        .into_iter()
        .filter(|it| !is_inherited || !matches!(it.source, Source::Tmpfs(_)))
    {
        distinct.retain(|it| it.target != mount.target);
        distinct.push(mount);
    }
    distinct
}

/// The service's `configs` or `secrets`.
pub(super) fn granted(
    section: &str,
    service: &Node,
    project: &Project<'_>,
    task: &mut Task,
    app: &mut Application,
) {
    for node in service.get(section).items() {
        let Some(name) = node.text().or_else(|| node.get("source").text()) else {
            continue;
        };
        let definition = project.root.get(section).key(&name);
        let file = definition.get("file");
        // A file that a secret was substituted into becomes a secret file.
        let at = node.with_text(&name);
        at.add_secrets(definition.get("content").secrets());
        let variable = || {
            let name = definition.get("environment").text()?;
            let variable = project.variables.get(&name)?;
            let value = variable.peek()?;
            at.add_secrets(variable.secrets());
            if secrets::is_secret_variable(&name, &value) {
                at.add_secrets(vec![value.clone()]);
            }
            Some(value)
        };
        let value = match file.text() {
            Some(path) => input::bytes_of(&project.path(&file, &path)).ok(),
            None => definition
                .get("content")
                .text()
                .or_else(variable)
                .map(String::into_bytes),
        };
        let target = node.get("target").text().unwrap_or_else(|| name.clone());
        let directory = if section == "secrets" {
            "/run/secrets"
        } else {
            ""
        };
        let path = if target.starts_with('/') {
            target
        } else {
            format!("{directory}/{target}")
        };
        let namespace = app.namespace.clone();
        definition.get("name").accept();
        let content = if section == "secrets" && value.as_ref().is_none_or(|it| !it.is_empty()) {
            definition.get("external").accept();
            Content::Secret(app.secret(
                &namespace,
                &name,
                value,
                if file.exists() { &file } else { &definition },
            ))
        } else if let Some(bytes) = value {
            Content::Bytes {
                bytes,
                is_executable: false,
            }
        } else {
            let reason = format!(
                "the config {name} is external or unreadable, so {path} is missing; give it a file or content"
            );
            app.hold(&namespace, &task.name, node, &reason);
            continue;
        };
        task.add_file(&path, content, &at);
        let [user, group] = ["uid", "gid"].map(|it| node.get(it).text());
        let owner = match group {
            Some(group) => Some(format!("{}:{group}", user.as_deref().unwrap_or("0"))),
            None => user,
        };
        if let Some(file) = task.files.last_mut() {
            file.fields = map! {"mode" => mode(&node.get("mode"), 0o777), "owner" => owner};
        }
    }
}
