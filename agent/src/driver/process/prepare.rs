//! Prepares the work directory that a task's init steps and main program share.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kelson_agent_core::{LaunchPlan, StepPlan, TaskOrder};
use kelson_images::Install;
use kelson_model::capability::Capability;
use kelson_model::id::TaskId;
use kelson_shim::files::{create_file, create_link, replace_link};
use kelson_shim::sandbox::{HostMount, Sandbox};
use kelson_shim::spec::Program;
use rustix::process::geteuid;

use super::sandbox;
use crate::certificates::CertificateFiles;
use crate::driver::cluster_dns::ClusterDns;
use crate::driver::oci::Networks;
use crate::driver::{Driver, Preparation, Prepared, Repair};
use crate::fetch::Fetched;
use crate::isolation::BindMount;
use crate::layout::Layout;
use crate::record::SpecRecord;

/// The process driver.
#[derive(Debug)]
pub(crate) struct Process {
    pub(crate) networks: Arc<Networks>,
    pub(crate) dns: Arc<ClusterDns>,
    /// Whether the agent is known to be able to mount, even if it cannot create a sandbox.
    pub(crate) can_mount: bool,
}

impl Driver for Process {
    fn attributes(&self) -> BTreeMap<String, String> {
        let mut attributes = sandbox::detect();
        attributes.insert("driver.process".to_owned(), "true".to_owned());
        let can_mount =
            self.can_mount || attributes.contains_key(&Capability::SANDBOX.advertised().0);
        if self.dns.has_proxy && can_mount && (geteuid().is_root() || Networks::supports_rootless())
        {
            attributes.extend([Capability::CLUSTER_DNS.advertised()]);
        }
        attributes
    }

    fn prepare(&self, task: Preparation) -> Result<Prepared, String> {
        let Preparation {
            launcher,
            order,
            plan,
            fetched,
            groups,
            is_resumed,
            ..
        } = task;
        let work = launcher.layout.work(order.task);
        // The task may have redirected any path in the work directory that it keeps, so the agent
        // only renews links there, which follows none.
        if !is_resumed {
            populate(&work, plan, fetched)?;
        }
        let mut sandboxes = sandbox::plan(launcher, order, plan, fetched)?;
        link_certificate(&launcher.layout, order, &mut sandboxes, is_resumed)?;
        let mut sandboxes = sandboxes.into_iter();
        // A sandbox gets links to its volumes. A bind mount is made as root for each program and
        // check, at a path that the task could have redirected in the meantime.
        let binds = launcher.isolation.can_bind && sandboxes.len() == 0;
        groups.bindings = launcher
            .volumes
            .attach(&work, &plan.volumes, binds, is_resumed)?;
        // A sandboxed program creates its own.
        for step in plan
            .steps()
            .filter(|step| step.directory != "." && sandboxes.len() == 0)
        {
            let directory = resolve_through_mounts(&groups.bindings, &work.join(&step.directory));
            fs::create_dir_all(directory).map_err(|error| format!("the workdir: {error}"))?;
        }
        let failed = |error| format!("cannot set up cluster DNS: {error}");
        let member = self.networks.join_process(order).map_err(failed)?;
        let resolver = match self.dns.attach(order, &member.handles)? {
            Some(content) => self.dns.write_files(order.task, content).map_err(failed)?,
            None => Vec::new(),
        };
        Ok(Prepared {
            programs: plan
                .steps()
                .zip(fetched.iter())
                .map(|(step, fetched)| program(step, fetched, sandboxes.next()))
                .collect(),
            installed: launcher.programs.installed(&work, &plan.main),
            namespaces: member.handles.into_keys().collect(),
            network: member.network,
            resolver,
        })
    }

    fn release(&self, task: TaskId) {
        self.dns.release(task);
    }

    fn repair(&self) -> Vec<Repair> {
        self.dns.repair()
    }

    fn adopt(&self, running: &[SpecRecord]) {
        self.dns.adopt(running);
    }
}

fn program(step: &StepPlan, fetched: &Fetched, sandbox: Option<Sandbox>) -> Program {
    let mut environment = step.environment.clone();
    if let Some(path) = environment.get_mut("PATH") {
        for runtime in &fetched.runtimes {
            path.extend([":", &runtime.to_string_lossy(), "/bin"]);
        }
    }
    Program {
        program: step.program.clone(),
        arguments: step.arguments.clone(),
        environment,
        directory: step.directory.clone(),
        sandbox,
        rlimits: step.run.rlimits.clone(),
        ..Program::default()
    }
}

/// Links `run.certificate.path` to the files. A sandbox cannot reach them without a mount.
fn link_certificate(
    layout: &Layout,
    order: &TaskOrder,
    sandboxes: &mut [Sandbox],
    is_resumed: bool,
) -> Result<(), String> {
    let Some(wanted) = order.template.run.certificate() else {
        return Ok(());
    };
    let main = sandboxes.last().filter(|it| !it.is_rootless);
    let source =
        CertificateFiles::share(layout, order.task, main.map(|it| (it.uid, it.gid)), 0o600)?;
    let target = match sandboxes.is_empty() {
        true => source.clone(),
        false => layout.task(order.task).join("certificate-files"),
    };
    for sandbox in sandboxes {
        sandbox.mounts.push(HostMount {
            source: source.clone(),
            target: target.clone(),
            is_read_only: true,
            account: None,
        });
    }
    let parts = wanted.path.split('/').filter(|it| !matches!(*it, "" | "."));
    let path = Vec::from_iter(parts).join("/");
    let link = if is_resumed {
        replace_link
    } else {
        create_link
    };
    link(&layout.work(order.task), &path, &target.to_string_lossy())
        .map_err(|error| format!("the certificate's directory \"{path}\": {error}"))
}

fn populate(work: &Path, plan: &LaunchPlan, fetched: &mut [Fetched]) -> Result<(), String> {
    for step in fetched.iter() {
        install_artifacts(work, step)?;
    }
    for (path, content) in fetched.iter_mut().flat_map(|step| &mut step.files) {
        create_file(work, path, content).map_err(|error| format!("the file '{path}': {error}"))?;
    }
    for (dependency, directory) in fetched.iter().flat_map(|step| &step.dependencies) {
        let path = &dependency.path;
        create_link(work, path, &directory.to_string_lossy())
            .map_err(|error| format!("the dependency \"{path}\": {error}"))?;
    }
    let directories = plan.steps().map(|step| &step.directory);
    for path in plan.volumes.iter().map(|it| &it.path).chain(directories) {
        check_inside(work, path)?;
    }
    Ok(())
}

fn install_artifacts(work: &Path, step: &Fetched) -> Result<(), String> {
    for (artifact, cached) in &step.artifacts {
        let install = Install {
            path: &artifact.path,
            extract: artifact.extract,
            executable: artifact.executable,
            owner: None,
        };
        cached
            .install(work, install)
            .map_err(|error| error.to_string())?;
    }
    Ok(())
}

/// Fails if a symbolic link from an archive leads a path out of the work directory.
fn check_inside(work: &Path, path: &str) -> Result<(), String> {
    let full = work.join(path);
    let mut links = full
        .ancestors()
        .take_while(|it| *it != work)
        .filter(|it| it.is_symlink());
    match links.all(|link| link.canonicalize().is_ok_and(|it| it.starts_with(work))) {
        true => Ok(()),
        false => Err(format!(
            "'{path}' resolves outside the task's directory through a symbolic link"
        )),
    }
}

/// Resolves a path as it will be once the bind mounts are applied.
fn resolve_through_mounts(bindings: &[BindMount], path: &Path) -> PathBuf {
    let mut inside = bindings.iter().filter_map(|binding| {
        let rest = path.strip_prefix(&binding.at).ok()?;
        Some(binding.directory.join(rest))
    });
    inside.next().unwrap_or_else(|| path.to_owned())
}
