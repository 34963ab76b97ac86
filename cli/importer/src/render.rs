//! Prints workloads as manifests, one file each, with their files beside them.

use std::collections::BTreeSet;

use kelson_model::template::Publish;

use crate::OutputFile;
use crate::databases::DatabaseBackup;
use crate::pending::Pending;
use crate::text::{self, MI};
use crate::workload::{Application, Check, Content, Env, Task, Workload};
use crate::yaml::{Fields, Yaml, block, map};

const DEFAULT_VOLUME: u64 = 1024 * MI;
/// The reservation of a task whose source has none.
const DEFAULT_CPUS: f64 = 0.05;
const DEFAULT_MEMORY: u64 = 64 * MI;

struct Renderer<'a> {
    app: &'a mut Application,
    directory: &'a str,
    pending: &'a Pending,
    files: Vec<OutputFile>,
}

fn command(words: &[String]) -> Yaml {
    let Some((program, args)) = words.split_first() else {
        return Yaml::Null;
    };
    match text::constant(program) {
        Some(program) => map! {"command" => program, "args" => args.to_vec()},
        // Variables are expanded only in arguments.
        None => map! {"command" => "env", "args" => words.to_vec()},
    }
}

fn check(check: Option<&Check>) -> Yaml {
    let Some(check) = check else {
        return Yaml::Null;
    };
    let mut fields = map! {"command" => command(&check.command)};
    fields.extend(&check.fields);
    fields
}

/// The fields `resources` and `limits`.
fn resources(task: &Task) -> Yaml {
    let cores = |it: Option<f64>| {
        it.filter(|it| *it > 0.0)
            .map(|it| (it * 1000.0).round().max(1.0) / 1000.0)
    };
    let (mut cpus, mut memory) = (cores(task.cpus), task.memory.filter(|it| *it > 0));
    let limits = task.limits.map(|limits| {
        let (most_cpus, most_memory) = (cores(limits.cpus), limits.memory.filter(|it| *it > 0));
        cpus = Some(
            cpus.unwrap_or(DEFAULT_CPUS)
                .min(most_cpus.unwrap_or(f64::MAX)),
        );
        memory = Some(
            memory
                .unwrap_or(DEFAULT_MEMORY)
                .min(most_memory.unwrap_or(u64::MAX)),
        );
        match (most_cpus, most_memory.map(text::size)) {
            (None, None) if limits.pids.is_none() => "none".into(),
            (cpus, memory) => {
                map! {"cpus" => cpus, "memory" => memory.as_deref().unwrap_or("none"), "pids" => limits.pids}
            }
        }
    });
    let mut resources = map! {"cpus" => cpus, "memory" => memory.map(text::size)};
    resources.extend(&task.resources);
    map! {"resources" => resources, "limits" => limits}
}

fn is_within(path: &str, directory: &str) -> bool {
    path.strip_prefix(directory)
        .is_some_and(|it| it.is_empty() || it.starts_with('/'))
}

fn document(kind: &str, name: &str, namespace: &str, lifecycle: Yaml, spec: Yaml) -> Vec<u8> {
    let namespace = Some(namespace).filter(|it| *it != "default");
    let metadata = map! {"name" => name, "namespace" => namespace, "lifecycle" => lifecycle};
    let all =
        map! {"apiVersion" => "kelson/v1", "kind" => kind, "metadata" => metadata, "spec" => spec};
    block(&all, 0).into_bytes()
}

fn stem(namespace: &str, name: &str, default: &str) -> String {
    if namespace == default {
        name.to_owned()
    } else {
        format!("{namespace}/{name}")
    }
}

impl Renderer<'_> {
    fn write(&mut self, path: String, bytes: Vec<u8>, is_executable: bool) {
        self.files.push(OutputFile {
            path,
            bytes,
            is_executable,
        });
    }

    /// Writes a manifest, under a name that the reconciler ignores if the object is pending.
    fn object(&mut self, path: String, namespace: &str, name: &str, bytes: Vec<u8>) {
        let Some(reasons) = self.pending.get(&(namespace.to_owned(), name.to_owned())) else {
            return self.write(path, bytes, false);
        };
        let lines = reasons
            .iter()
            .map(|it| format!("# {}\n", it.replace(char::is_control, " ")));
        let header = String::from_iter(lines).into_bytes();
        self.write(path + ".pending", [header, bytes].concat(), false);
    }

    fn files(&mut self, task: &Task, stem: &str) -> Vec<Yaml> {
        let mut entries = Vec::new();
        for file in &task.files {
            if file.path.split('/').any(|it| it == "..") {
                self.app.error(
                    &file.at,
                    "a file's destination contains `..`; write the path out",
                );
                continue;
            }
            let local = |path: &str| match &file.mount {
                Some((target, copy)) => path.replacen(target, copy, 1),
                None => format!("files/{stem}/{}", path.trim_start_matches('/')),
            };
            let mut entry = match &file.content {
                Content::Secret(name) => map! {"path" => &file.path, "secretRef" => name},
                Content::Bytes {
                    bytes,
                    is_executable,
                } => {
                    self.write(local(&file.path), bytes.clone(), *is_executable);
                    // A directory is one entry, unless a file in it needs its own.
                    let is_whole = |directory: &&String| {
                        let mut inside = task
                            .files
                            .iter()
                            .filter(|it| is_within(&it.path, directory));
                        inside.all(|it| {
                            it.directory == file.directory
                                && it.fields == file.fields
                                && matches!(it.content, Content::Bytes { .. })
                        })
                    };
                    let path = file
                        .directory
                        .as_ref()
                        .filter(is_whole)
                        .unwrap_or(&file.path);
                    let source = format!("{}/{}", self.directory, local(path));
                    map! {"path" => path, "source" => source.trim_start_matches('/')}
                }
            };
            entry.extend(&file.fields);
            if !entries.contains(&entry) {
                entries.push(entry);
            }
        }
        entries
    }

    fn run(&mut self, task: &Task, stem: &str, is_step: bool) -> Yaml {
        let mut run = map! {"image" => task.image.as_ref()};
        if task.command.is_empty() && task.image.is_some() {
            run.set("args", task.args.clone());
        } else {
            run.extend(&command(
                &[task.command.clone(), task.args.clone()].concat(),
            ));
        }
        let mut env = Yaml::Null;
        for variable in &task.env {
            let name = &variable.name;
            if name.is_empty() || !name.chars().all(|it| it.is_ascii_graphic() && it != '=') {
                let message = format!(
                    "the variable {name} is not set: a name has only printable ASCII characters, without = or spaces; pass the setting as an argument or a file"
                );
                self.app.action(&variable.at, &message);
                continue;
            }
            let value = match &variable.value {
                Env::Secret(name) => map! {"secretRef" => name},
                Env::Template(template) => text::constant(template)
                    .map_or_else(|| map! {"template" => template}, Yaml::from),
            };
            env.set(name, value);
        }
        run.set("env", env);
        run.set("files", self.files(task, stem));
        let mounts = task.mounts.iter().cloned().map(|mut mount| {
            let has = |field| mount.field(field) != Yaml::Null;
            // Only Docker's own volumes start as the image's directory, and their mounts say so.
            if task.image.is_some() && (has("volume") || has("sharedVolume")) && !has("copyImage") {
                mount.set("copyImage", false);
            }
            mount
        });
        run.set("mounts", Vec::from_iter(mounts));
        run.extend(&task.run);
        run.set("portVariables", task.limits.map(|_| false));
        if is_step {
            run.remove("dns");
        } else if task.has_host_network && task.image.is_some() {
            run.set("network", "host");
        }
        run
    }

    fn task(&mut self, task: &Task, stem: &str, database: Option<&DatabaseBackup>) -> Yaml {
        let ports = task.ports.iter().map(|it| {
            map! {
                "name" => &it.name,
                "containerPort" => it.container,
                "port" => it.host,
                "servicePort" => it.service.filter(|_| it.service != it.container.or(it.host)),
                "protocol" => it.is_udp.then_some("udp"),
                "publish" => match (it.publish, it.host) {
                    (None, _) | (Some(Publish::Cluster), None) | (Some(Publish::Node), Some(_)) => None,
                    (Some(Publish::Node), None) => Some("node"),
                    (Some(_), _) if !task.has_private_network() => None,
                    (Some(Publish::Cluster), Some(_)) => Some("cluster"),
                    (Some(Publish::Loopback), _) => Some("loopback"),
                },
            }
        });
        let mut volumes = Vec::new();
        for volume in &task.volumes {
            if volume.size.is_none() {
                self.app.note(
                    &volume.at,
                    &format!("{stem}: volume {} has no size; reserved 1Gi", volume.name),
                );
            }
            let size = text::size(volume.size.unwrap_or(DEFAULT_VOLUME));
            let path = Some(&volume.path).filter(|it| !it.is_empty());
            let mut entry = map! {"name" => &volume.name, "size" => size, "path" => path};
            entry.set("copyImage", path.and(task.image.as_ref()).map(|_| false));
            entry.extend(&volume.fields);
            entry.set(
                "backup",
                database.and_then(|it| it.for_volume("volume", &volume.name)),
            );
            volumes.push(entry);
        }
        let mut fields = map! {"run" => self.run(task, stem, false)};
        fields.extend(&resources(task));
        fields.extend(&map! {
            "ports" => Vec::from_iter(ports),
            "volumes" => volumes,
            "health" => check(task.health.as_ref()),
            "readiness" => check(task.readiness.as_ref()),
        });
        fields.extend(&task.fields);
        for (name, hook) in &task.hooks {
            let mut action = command(&hook.command);
            action.extend(&hook.fields);
            fields.set_in(
                if *name == "preStop" { "stop" } else { "run" },
                name,
                action,
            );
        }
        fields
    }

    fn spec(&mut self, workload: &Workload, stem: &str, database: Option<&DatabaseBackup>) -> Yaml {
        let mut init = Vec::new();
        for step in &workload.init {
            let run = self.run(step, &format!("{stem}.{}", step.name), true);
            init.push(map! {"name" => &step.name, "run" => run});
        }
        let mut template = map! {"init" => init};
        template.extend(&self.task(&workload.main, stem, database));
        let mut network = map! {"aliases" => workload.aliases.clone()};
        network.extend(&template.field("network"));
        network.extend(&workload.network);
        template.set("network", network);
        template.set_in("placement", "constraints", workload.constraints.clone());
        let count = if workload.kind == "Job" {
            "completions"
        } else {
            "instances"
        };
        let mut spec = map! {count => workload.instances.filter(|it| *it != 1)};
        spec.extend(&workload.fields);
        spec.extend(&template);
        let mut sidecars = Vec::new();
        for sidecar in &workload.sidecars {
            let mut fields = map! {"name" => &sidecar.name};
            fields.extend(&self.task(sidecar, &format!("{stem}.{}", sidecar.name), None));
            sidecars.push(fields);
        }
        spec.set("sidecars", sidecars);
        spec
    }
}

fn lifecycle(workload: &Workload, all: &[Workload]) -> Yaml {
    let mut entries = Vec::new();
    for it in &workload.dependencies {
        let Some(other) = all
            .iter()
            .find(|other| other.name == it.name && other.namespace == it.namespace)
        else {
            it.at
                .reject("the dependency is not among the imported workloads");
            continue;
        };
        entries.push(map! {
            "kind" => other.kind,
            "name" => &it.name,
            "namespace" => Some(&it.namespace).filter(|it| **it != workload.namespace),
            "until" => (!it.needs_health).then_some("accepted"),
        });
    }
    map! {"dependsOn" => entries}
}

pub(crate) fn all(app: &mut Application, directory: &str, pending: &Pending) -> Vec<OutputFile> {
    let (workloads, routes) = (
        std::mem::take(&mut app.workloads),
        std::mem::take(&mut app.routes),
    );
    let namespaces = BTreeSet::from_iter(workloads.iter().map(|it| &it.namespace));
    // Subdirectories are needed only to keep several namespaces apart.
    let default = namespaces
        .first()
        .filter(|_| namespaces.len() == 1)
        .map_or("default", |it| it.as_str());
    let mut renderer = Renderer {
        app,
        directory,
        pending,
        files: Vec::new(),
    };
    let databases = workloads
        .iter()
        .map(|it| (it, DatabaseBackup::of(it, &workloads)));
    let databases = Vec::from_iter(databases);
    for (it, database) in &databases {
        let stem = stem(&it.namespace, &it.name, default);
        let spec = renderer.spec(it, &stem, database.as_ref());
        let bytes = document(
            it.kind,
            &it.name,
            &it.namespace,
            lifecycle(it, &workloads),
            spec,
        );
        renderer.object(format!("{stem}.yaml"), &it.namespace, &it.name, bytes);
    }
    for it in routes {
        let path = format!("{}.route.yaml", stem(&it.namespace, &it.name, default));
        let hosts = (!it.host.is_empty()).then(|| vec![&it.host]);
        let mut spec =
            map! {"hosts" => hosts, "rules" => it.rules, "tls" => it.tls, "ingressPool" => it.pool};
        spec.extend(&it.fields);
        let bytes = document("Route", &it.name, &it.namespace, Yaml::Null, spec);
        renderer.object(path, &it.namespace, &it.name, bytes);
    }
    for it in std::mem::take(&mut renderer.app.volumes) {
        let users = workloads
            .iter()
            .filter(|workload| workload.namespace == it.namespace);
        let tasks = users.flat_map(|it| it.sidecars.iter().chain(&it.init).chain([&it.main]));
        if !tasks
            .flat_map(|it| &it.mounts)
            .any(|mount| mount.mentions("sharedVolume", &it.name))
        {
            continue;
        }
        let path = format!("{}.volume.yaml", stem(&it.namespace, &it.name, default));
        let local = databases
            .iter()
            .filter(|user| user.0.namespace == it.namespace);
        let backup = local
            .filter_map(|user| user.1.as_ref())
            .find_map(|database| database.for_volume("sharedVolume", &it.name));
        let size = text::size(it.size.unwrap_or(DEFAULT_VOLUME));
        let spec = map! {"size" => size, "backup" => backup};
        // An identical file would let a second project mount the first one's data.
        let header = it
            .project
            .map(|it| format!("# Compose project: {it}\n"))
            .unwrap_or_default();
        let bytes = document("Volume", &it.name, &it.namespace, Yaml::Null, spec);
        renderer.write(path, [header.into_bytes(), bytes].concat(), false);
    }
    let copied = renderer.files.len() > workloads.len()
        && renderer
            .files
            .iter()
            .any(|it| it.path.starts_with("files/"));
    if copied {
        renderer.write(
            "files/.kelsonignore".to_owned(),
            b"# Files of tasks, not manifests.\n*\n".to_vec(),
            false,
        );
    }
    renderer.files.sort_by(|a, b| a.path.cmp(&b.path));
    renderer.files.dedup_by(|a, b| a.path == b.path);
    renderer.files
}
