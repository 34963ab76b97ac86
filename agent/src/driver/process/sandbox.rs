//! Detects support for the process sandbox, and plans the sandboxes that a shim creates.

use std::collections::{BTreeMap, BTreeSet};

use kelson_agent_core::{LaunchPlan, ProbeKind, StepPlan, TaskOrder};
use kelson_model::capability::Capability;
use kelson_shim::sandbox::{HostMount, Sandbox};
use rustix::process::{getegid, geteuid};

use crate::driver::user::{entries, look_up, read};
use crate::fetch::Fetched;
use crate::launch::Launcher;
use crate::restore_test::installation_of;
use crate::shim_binary;

/// The default user of an isolated process on a root agent. User 0 could read `/etc/shadow`.
const NOBODY: &str = "65534:65534";
/// Lower groups, such as `shadow` and `disk`, can amount to root.
const FIRST_REGULAR_GROUP: u32 = 1000;

/// Probes the node, and returns the attributes for its best sandbox level. Blocks.
pub(super) fn detect() -> BTreeMap<String, String> {
    let level = |name: &str| ("sandbox".to_owned(), name.to_owned());
    let reason = match shim_binary::command("sandbox-probe").output() {
        Ok(output) if output.status.success() => {
            return [level("isolated"), Capability::SANDBOX.advertised()].into();
        }
        Ok(output) => String::from_utf8_lossy(&output.stderr).trim().to_owned(),
        Err(error) => error.to_string(),
    };
    tracing::info!(reason, "this agent cannot isolate processes");
    [level("none")].into()
}

/// One sandbox for each of [`LaunchPlan::steps`], or none if the task runs as the agent does.
pub(super) fn plan(
    launcher: &Launcher,
    order: &TaskOrder,
    plan: &LaunchPlan,
    fetched: &[Fetched],
) -> Result<Vec<Sandbox>, String> {
    let of_step =
        |step: &StepPlan| plan_step(launcher, order, step).map_err(|it| step.annotate_error(it));
    let mut all: Vec<Sandbox> = plan.steps().map(of_step).collect::<Result<_, _>>()?;
    if all
        .iter()
        .all(|it| !it.is_isolated && is_agent(it.uid, it.gid))
    {
        return Ok(Vec::new());
    }
    for volume in &plan.volumes {
        let directory = launcher.volumes.directory(&volume.order)?;
        all.iter_mut()
            .for_each(|it| it.volumes.push(directory.clone()));
    }
    let mut mounts = dependency_mounts(launcher, order, fetched);
    if order.copy_of.is_some_and(|it| it.uses_host_programs) {
        mounts.extend(program_mounts(launcher, plan));
    }
    all.iter_mut()
        .for_each(|it| it.mounts.extend(mounts.clone()));
    Ok(all)
}

/// The targets of the links to dependencies, and the runtimes that a sandbox would hide.
fn dependency_mounts(
    launcher: &Launcher,
    order: &TaskOrder,
    fetched: &[Fetched],
) -> Vec<HostMount> {
    let runtimes = fetched.iter().flat_map(|step| &step.runtimes);
    let mut directories = BTreeSet::from_iter(runtimes.map(std::path::PathBuf::as_path));
    for (dependency, directory) in fetched.iter().flat_map(|step| &step.dependencies) {
        directories.insert(directory.as_path());
        let runtime = launcher.dependencies.host().runtime_home(dependency.client);
        // With a runtime in /bin or ~/bin, its home would reveal the agent's files.
        directories.extend(runtime.filter(|it| {
            order.template.is_sandboxed_process()
                && !it.starts_with("/usr")
                && !launcher.layout.root().starts_with(it)
        }));
    }
    let mount = |directory: &std::path::Path| HostMount {
        source: directory.to_owned(),
        target: directory.to_owned(),
        is_read_only: true,
        account: None,
    };
    directories.into_iter().map(mount).collect()
}

/// The programs of the node that the copy of a task without a sandbox names, or has on its PATH.
fn program_mounts(launcher: &Launcher, plan: &LaunchPlan) -> Vec<HostMount> {
    let checks = plan.health.iter().chain(&plan.readiness);
    let checks = checks.filter_map(|it| match &it.kind {
        ProbeKind::Command { program, .. } => Some(program.as_str()),
        ProbeKind::Http { .. } | ProbeKind::Grpc { .. } | ProbeKind::Tcp { .. } => None,
    });
    let paths = plan.steps().filter_map(|it| it.environment.get("PATH"));
    let named = plan.steps().map(|it| it.program.as_str()).chain(checks);
    let all = BTreeSet::from_iter(named.chain(paths.flat_map(|it| it.split(':'))));
    let found = all
        .into_iter()
        .filter_map(|it| installation_of(it.as_ref(), launcher.layout.root()));
    let mount = |path: std::path::PathBuf| HostMount {
        source: path.clone(),
        target: path,
        is_read_only: true,
        account: launcher.task_user.clone(),
    };
    BTreeSet::from_iter(found).into_iter().map(mount).collect()
}

fn is_agent(uid: u32, gid: u32) -> bool {
    (uid, gid) == (geteuid().as_raw(), getegid().as_raw())
}

fn plan_step(launcher: &Launcher, order: &TaskOrder, step: &StepPlan) -> Result<Sandbox, String> {
    let (is_isolated, is_rootless) = (order.template.is_sandboxed_process(), !geteuid().is_root());
    let (wanted, limit) = (
        order.template.user_of(&step.run),
        launcher.task_user.as_ref(),
    );
    let default = (is_isolated && !is_rootless && limit.is_none()).then_some(NOBODY);
    let (mut uid, mut gid, mut groups) = match (wanted.or(default), limit) {
        (Some(wanted), _) => look_up(wanted).map(|it| (it.uid, it.gid, it.groups))?,
        (None, Some(account)) => (account.uid, account.gid, Vec::new()),
        (None, None) => (geteuid().as_raw(), getegid().as_raw(), Vec::new()),
    };
    if uid == 0 && order.forbids_root {
        return Err(
            "its namespace forbids running as root: set run.user to another user".to_owned(),
        );
    }
    if let Some(account) = limit {
        if !is_isolated && (uid, gid) != (account.uid, account.gid) {
            return Err(format!(
                "cannot run as {uid}:{gid}, because the agent runs all processes as its --task-user: remove run.user, or set KELSON_TASK_USER=root on the node"
            ));
        }
        (uid, gid, groups) = (account.uid, account.gid, account.groups.clone());
    }
    if order.forbids_root
        && !is_rootless
        && gid < FIRST_REGULAR_GROUP
        && (gid == 0 || !is_primary_group(uid, gid)?)
    {
        return Err(format!(
            "its namespace forbids running as root, which rules out the system group {gid}: use the account's own group, or one from {FIRST_REGULAR_GROUP} up"
        ));
    }
    if is_rootless && !is_isolated && !is_agent(uid, gid) {
        return Err(format!(
            "cannot run as {uid}:{gid}, because the agent is not root: run it as root, or set `run.sandbox: isolated`"
        ));
    }
    let (layout, mut mounts) = (&launcher.layout, Vec::new());
    for mount in step
        .run
        .mounts
        .iter()
        .filter(|it| it.shared_volume.is_none())
    {
        let source = mount.host_path.as_ref().filter(|_| is_isolated);
        mounts.push(HostMount {
            source: source
                .ok_or("a process can mount only a hostPath, with `run.sandbox: isolated`")?
                .into(),
            target: layout.work(order.task).join(&mount.path),
            is_read_only: mount.read_only,
            account: launcher.task_user.clone(),
        });
    }
    Ok(Sandbox {
        is_isolated,
        is_rootless,
        uid,
        gid,
        groups,
        agent: layout.root().to_owned(),
        task: layout.task(order.task),
        volumes: Vec::new(),
        socket_directory: layout.socket_directory(order.task),
        mounts,
    })
}

fn is_primary_group(uid: u32, gid: u32) -> Result<bool, String> {
    let passwd = read("/etc/passwd")?;
    Ok(entries(&passwd)
        .any(|[_, _, user, group]| user.parse() == Ok(uid) && group.parse() == Ok(gid)))
}
