//! An install through the API.
//!
//! *Flow*: compute the change, generate its secrets, plan it on top of the source's newest commit,
//! then commit it or format a patch. *Guarantees*: every refusal comes before the first write, and
//! a generated secret exists only in its encrypted file.

use std::sync::Arc;

use kelson_kernel::api::{GitCall, GitError, InstallError, InstallReport, InstallRequest};
use kelson_model::agent::AgentState;
use kelson_model::id::Revision;
use kelson_model::object::Namespace;
use kelson_model::repository::Commit;
use kelson_package_manager::patch_of_new_files;
use kelson_package_manager::{
    Cause, Change, Checks, Error, Field, SecretValues, check_names, displaced_workloads,
    unchecked_capacity,
};
use kelson_reconciler::browse::revision_plan;
use tokio::sync::{Mutex, MutexGuard};

use super::target::{Target, unreadable};
use crate::catalog::built_in_catalog;
use crate::git_port::{DryRun, MemberRepositories};

/// Held from reading the repository to the commit, so that two installs cannot take one name.
static INSTALLING: Mutex<()> = Mutex::const_new(());

/// Why an install ends early.
enum Stop {
    Refused(Vec<InstallError>),
    Failed(GitError),
}

impl From<GitError> for Stop {
    fn from(error: GitError) -> Self {
        Self::Failed(error)
    }
}

impl From<Error> for Stop {
    fn from(error: Error) -> Self {
        Self::Refused(vec![describe(error)])
    }
}

pub(super) async fn run(
    port: &MemberRepositories,
    call: &GitCall,
    request: InstallRequest,
    is_dry_run: bool,
) -> Result<InstallReport, GitError> {
    let lock = match is_dry_run {
        true => None,
        false => Some(INSTALLING.lock().await),
    };
    let target = Arc::new(Target::open(port, call).await?);
    let (refused, anyway) = (empty_report(&target), request.anyway);
    let outcome = async {
        let run = port.dry_run(call, target.location.clone()).await;
        let change = prepare(call, &target, &run, request).await?;
        let report = check(call, &target, &run, &change).await?;
        match lock.filter(|_| anyway || report.problems.is_empty()) {
            Some(lock) => deliver(call, target, change, report, lock).await,
            None => Ok(report),
        }
    };
    match outcome.await {
        Ok(report) => Ok(report),
        Err(Stop::Refused(errors)) => Ok(InstallReport { errors, ..refused }),
        Err(Stop::Failed(error)) => Err(error),
    }
}

fn empty_report(target: &Target) -> InstallReport {
    InstallReport {
        delivery: target.delivery(),
        errors: Vec::new(),
        problems: Vec::new(),
        notes: Vec::new(),
        files: Vec::new(),
        overlay: None,
        plan: None,
        commit: None,
        patch: None,
    }
}

/// Computes the change, with its secrets.
async fn prepare(
    call: &GitCall,
    target: &Arc<Target>,
    run: &Arc<DryRun>,
    request: InstallRequest,
) -> Result<Arc<Change>, Stop> {
    let (own, run, now) = (Arc::clone(target), Arc::clone(run), call.kernel.wall());
    let mut change = call.compute(move || compute(&own, &run, request)).await??;
    if change.missing_secrets().is_empty() {
        return Ok(Arc::new(change));
    }
    let (keys, target) = (call.secret_keys().await?, Arc::clone(target));
    call.compute(move || {
        change.check_deleted_secrets(target.working(), &target.committed)?;
        change.generate_secrets(target.working(), Some(&keys), SecretValues::new(), now)?;
        Ok(Arc::new(change))
    })
    .await?
}

/// Reports all invalid fields at once, by retrying without each.
fn compute(target: &Target, run: &DryRun, request: InstallRequest) -> Result<Change, Stop> {
    let mut errors = Vec::new();
    let namespace = request.namespace.map(|it| it.parse::<Namespace>());
    let namespace = namespace.transpose().unwrap_or_else(|error| {
        let error = Error::new(Cause::Request, error.to_string(), "");
        let field = Some("namespace".to_owned());
        errors.push(InstallError {
            field,
            ..describe(error)
        });
        None
    });
    let mut request = kelson_package_manager::InstallRequest {
        package: request.package,
        version: None,
        name: request.name,
        namespace: namespace.unwrap_or_else(Namespace::default_namespace),
        profile: request.profile.unwrap_or(target.default_profile.to_owned()),
        set: request.set.into_iter().collect(),
    };
    let (catalog, checker) = (built_in_catalog(), run.planner().checker);
    loop {
        let error =
            match kelson_package_manager::install(target.working(), &catalog, checker, &request) {
                Ok(change) if errors.is_empty() => return Ok(change),
                Ok(_) => return Err(Stop::Refused(errors)),
                Err(error) => error,
            };
        let count = request.set.len();
        if let Some(Field::Option(option)) = &error.field {
            request.set.retain(|(key, _)| key != option);
        }
        errors.push(describe(error));
        if request.set.len() == count {
            return Err(Stop::Refused(errors));
        }
    }
}

async fn check(
    call: &GitCall,
    target: &Arc<Target>,
    run: &Arc<DryRun>,
    change: &Arc<Change>,
) -> Result<InstallReport, Stop> {
    change.check_dependencies(&target.committed, "commit it first")?;
    let after = target.committed.edited(change.files.clone());
    let draft = run.draft(call, Some(after.files())).await?;
    let (own, dry_run, checked) = (Arc::clone(target), Arc::clone(run), Arc::clone(change));
    let validated = call.compute(move || {
        let planner = dry_run.planner();
        let checks = Checks {
            change: &checked,
            before: &own.committed,
            checker: planner.checker,
            planner: Some(&planner),
            source: Some(&own.source),
        };
        checks.manifests(&draft.desired).map(|it| (it, draft))
    });
    let (validated, draft) = validated.await??;
    let preview = run.preview(call, &draft).await?;
    let (namespaces, state) = (call.namespaces(), call.kernel.state());
    let commit = Commit {
        revision: Revision::from_bytes(&[0; 20]),
        subject: change.message.clone(),
        author: call.caller(),
        at: call.kernel.wall().to_string(),
        parent: target.revision(),
    };
    let (target, run, change) = (Arc::clone(target), Arc::clone(run), Arc::clone(change));
    call.compute(move || {
        let texts = run.planner().texts(&draft);
        let report = run.planner().report(draft, preview, &namespaces);
        let report = report.map_err(Error::from)?;
        check_names(&report, &validated.objects)?;
        let ready = state.agents.values();
        let ready = ready.filter(|it| it.state == AgentState::Ready);
        let agents = Vec::from_iter(ready.map(|it| it.description.attributes.clone()));
        let planned = (target.source.as_str(), &report);
        let overlay = change.files.get(&change.instance.overlay()).cloned();
        let mut notes = change.notes.clone();
        let volumes = state.volumes.values().filter(|it| it.role.is_current());
        let owners = Vec::from_iter(volumes.map(|it| it.object.clone()));
        let mut problems = change.problems(planned, &validated.objects, Some(&agents));
        problems.extend(validated.lockout(&owners));
        problems.extend(change.outdated.iter().cloned());
        notes.extend(validated.note);
        notes.extend(unchecked_capacity(&report, &validated.objects));
        notes.extend(displaced_workloads(&report, &validated.objects));
        Ok(InstallReport {
            problems,
            notes,
            files: change.differences(&target.committed)?.into_keys().collect(),
            overlay: overlay
                .flatten()
                .map(|it| String::from_utf8_lossy(&it).into_owned()),
            plan: Some(revision_plan(report, &texts, commit)),
            ..empty_report(&target)
        })
    })
    .await?
}

/// The worker keeps the lock, because it finishes even if the client leaves.
async fn deliver(
    call: &GitCall,
    target: Arc<Target>,
    change: Arc<Change>,
    mut report: InstallReport,
    lock: MutexGuard<'static, ()>,
) -> Result<InstallReport, Stop> {
    let caller = call.caller();
    call.compute(move || {
        let _lock = lock;
        let (edits, message) = (change.differences(target.working())?, &change.message);
        if let Some(checkout) = &target.checkout {
            let commit = checkout.commit(&edits, &change.files, message);
            let commit = commit.map_err(|error| {
                let why = format!("{error:#}");
                Error::new(Cause::Conflict, why, "nothing was changed")
            })?;
            report.commit = commit.and_then(|it| it.parse().ok());
        } else {
            let patch = patch_of_new_files(&edits, message, &caller);
            report.patch = Some(patch.map_err(unreadable)?);
        }
        let (source, delivery) = (&target.source, report.delivery);
        tracing::info!(
            caller,
            source,
            ?delivery,
            subject = message,
            "delivered a package install"
        );
        Ok(report)
    })
    .await?
}

fn describe(error: Error) -> InstallError {
    let (field, hint) = match error.field {
        // The CLI's hint names a flag.
        Some(Field::Name) if error.cause == Cause::Conflict => {
            (Some("name".to_owned()), "choose another name".to_owned())
        }
        Some(Field::Name) => (Some("name".to_owned()), error.hint),
        Some(Field::Profile) => (Some("profile".to_owned()), error.hint),
        Some(Field::Option(key)) => (Some(format!("set.{key}")), error.hint),
        None => (None, error.hint),
    };
    InstallError {
        field,
        message: error.message,
        hint,
        faults: error.faults,
    }
}
