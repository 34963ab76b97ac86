//! `kelson package install`, `upgrade` and `uninstall`.
//!
//! *Flow*: compute the change from the working tree, validate and plan it on top of the last
//! commit, write, commit, wait. *Guarantees*: every refusal comes before the first write.

use std::time::Duration;

use anyhow::{Result, bail};
use clap::Args;
use kelson_model::reason::HoldReason;
use kelson_model::report::API_VERSION;
use kelson_model::secret::{KeyView, KeysReport, key_id};
use kelson_package_manager::Checkout;
use kelson_package_manager::{
    Change, ConnectionView, DEV, InstallRequest, Origin, PRODUCTION, SecretValues, UpgradeRequest,
};
use kelson_reconciler::{ManifestChecker, PlanReport};
use kelson_trust::AgeKey;
use serde::Serialize;

use super::browse::InstanceView;
use super::catalogs::{self, CatalogFlags};
use super::checks::refuse_unless;
use super::cluster::Cluster;
use super::connections;
use super::progress::{self, Goal};
use crate::commands::inspect::status::short_revision;
use crate::commands::inspect::wait::parse_duration;
use crate::commands::manifests::local::open_checker;
use crate::commands::manifests::plan::now_wall;
use crate::commands::security::secret::decrypt_on_member;
use crate::connect::is_cluster_configured;
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::output::{Format, Progress, emit, eprint_line, print, sanitize, sanitize_lines};

/// The arguments of `package install`.
#[derive(Debug, Args)]
pub(super) struct Install {
    /// A package of the catalog, or the path of one, such as ./my-package
    #[arg(value_name = "NAME|DIR")]
    package: String,
    /// Name of the instance [default: the package's]
    #[arg(long, value_name = "INSTANCE")]
    name: Option<String>,
    #[command(flatten)]
    selection: Selection,
    #[command(flatten)]
    flags: Flags,
}

/// The arguments of `package upgrade`.
#[derive(Debug, Args)]
pub(super) struct Upgrade {
    /// The instance
    #[arg(value_name = "INSTANCE")]
    name: String,
    #[command(flatten)]
    selection: Selection,
    /// Return an option to its default; may be repeated
    #[arg(long, value_name = "OPTION")]
    unset: Vec<String>,
    /// Generate a new value for the secret INSTANCE-KEY; may be repeated
    #[arg(long, value_name = "KEY")]
    rotate: Vec<String>,
    /// Overwrite local edits of the vendored package
    #[arg(long)]
    discard_edits: bool,
    /// Stop requiring the signers that the instance has recorded
    #[arg(long, conflicts_with = "signer")]
    unsigned: bool,
    #[command(flatten)]
    flags: Flags,
}

/// The arguments of `package uninstall`.
#[derive(Debug, Args)]
pub(super) struct Uninstall {
    /// The instance
    #[arg(value_name = "INSTANCE")]
    name: String,
    /// Delete uncommitted edits of the overlay, and local edits of the vendored package
    #[arg(long)]
    discard_edits: bool,
    #[command(flatten)]
    flags: Flags,
}

#[derive(Debug, Args)]
struct Selection {
    /// Set an option, or with DEPENDENCY.OPTION one of a new dependency; may be repeated
    #[arg(long, value_name = "OPTION=VALUE", value_parser = parse_setting)]
    set: Vec<(String, String)>,
    /// Profile [default: the instance's; for a new one, dev for `kelson dev` or if no cluster is
    /// configured, and otherwise production]
    #[arg(long, value_name = "PROFILE")]
    profile: Option<String>,
    /// Version of the package, not of its software [default: the newest, preferring releases]
    #[arg(long, value_name = "VERSION")]
    version: Option<String>,
    #[command(flatten)]
    catalog: CatalogFlags,
    /// Proceed despite a lack of prerequisites, capacity or quota, or secrets that may not work
    #[arg(long)]
    anyway: bool,
}

#[derive(Debug, Args)]
pub(super) struct Flags {
    /// Wait until the objects are healthy, or gone; exit with 5 if their deletion is held
    #[arg(long, conflicts_with_all = ["no_commit", "dry_run"])]
    wait: bool,
    /// Maximum time to wait, including downloads
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = parse_duration)]
    timeout: Duration,
    /// Write the files, and leave the commit to you
    #[arg(long)]
    pub(super) no_commit: bool,
    /// Run the checks and show the plan, but write nothing
    #[arg(long)]
    dry_run: bool,
    /// Manifest directory, relative to the repository root [default: the one that is deployed]
    #[arg(long, value_name = "FOLDER")]
    path: Option<String>,
    /// Source or environment to plan against [default: as for `kelson plan`]
    #[arg(long, visible_alias = "env", value_name = "SOURCE")]
    pub(super) source: Option<String>,
}

fn parse_setting(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("write OPTION=VALUE")?;
    Ok((key.to_owned(), value.to_owned()))
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Action {
    Install,
    Upgrade,
    Uninstall,
}

/// What `-o json` prints.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Report {
    api_version: &'static str,
    kind: &'static str,
    action: Action,
    dry_run: bool,
    instances: Vec<InstanceView>,
    written: Vec<String>,
    deleted: Vec<String>,
    commit: Option<String>,
    skipped_checks: Vec<&'static str>,
    notes: Vec<String>,
    connect: Vec<ConnectionView>,
    #[serde(skip_serializing_if = "Option::is_none")]
    plan: Option<PlanReport>,
}

pub(super) async fn install(arguments: &Install, context: &Context) -> Result<Exit> {
    let (session, selection) = (
        Session::open(&arguments.flags, context).await?,
        &arguments.selection,
    );
    let root = Some(session.checkout.root.as_path());
    let (catalog, package) = selection.catalog.locate(&arguments.package, root).await?;
    let profile = match &selection.profile {
        Some(profile) => profile.as_str(),
        None => session.default_profile()?,
    };
    let request = InstallRequest {
        package,
        version: selection.version.clone(),
        name: arguments.name.clone(),
        namespace: context.namespace()?,
        profile: profile.to_owned(),
        set: selection.set.clone(),
    };
    let change = kelson_package_manager::install(
        &session.checkout.working,
        &catalog,
        &session.checker,
        &request,
    )?;
    session
        .execute(Action::Install, change, selection.anyway)
        .await
}

pub(super) async fn upgrade(arguments: &Upgrade, context: &Context) -> Result<Exit> {
    let (session, selection) = (
        Session::open(&arguments.flags, context).await?,
        &arguments.selection,
    );
    let (repository, root) = (
        &session.checkout.working,
        Some(session.checkout.root.as_path()),
    );
    let mut earlier = session.instance(&arguments.name)?.record.catalog;
    if let Origin::Git { signers, .. } = &mut earlier
        && arguments.unsigned
    {
        signers.clear();
    }
    let catalog = catalogs::open(&selection.catalog.origin(&earlier, root)?, root).await?;
    let request = UpgradeRequest {
        name: arguments.name.clone(),
        version: selection.version.clone(),
        profile: selection.profile.clone(),
        set: selection.set.clone(),
        unset: arguments.unset.clone(),
        rotate: arguments.rotate.clone(),
        discard_edits: arguments.discard_edits,
    };
    let change = kelson_package_manager::upgrade(repository, &catalog, &session.checker, &request)?;
    if !arguments.flags.no_commit {
        let hint = "commit them first, or pass --no-commit";
        session.require_committed(&change.user_files(), hint)?;
    }
    session
        .execute(Action::Upgrade, change, selection.anyway)
        .await
}

pub(super) async fn uninstall(arguments: &Uninstall, context: &Context) -> Result<Exit> {
    let session = Session::open(&arguments.flags, context).await?;
    let name = session.instance(&arguments.name)?.name;
    let change = kelson_package_manager::uninstall(
        &session.checkout.working,
        &name,
        arguments.discard_edits,
    )?;
    if !arguments.discard_edits {
        let overlay = change.instance.overlay();
        let hint = "commit them first, or pass --discard-edits to delete them";
        session.require_committed(&[overlay.as_str()], hint)?;
    }
    session.execute(Action::Uninstall, change, true).await
}

/// What one command works with.
pub(super) struct Session<'a> {
    pub(super) flags: &'a Flags,
    pub(super) context: &'a Context,
    pub(super) checker: ManifestChecker,
    pub(super) checkout: Checkout,
    /// The full name of the source that `--source` selects.
    pub(super) source: Option<String>,
    /// The cluster, or why there is none.
    pub(super) cluster: Result<Cluster, String>,
}

impl<'a> Session<'a> {
    async fn open(flags: &'a Flags, context: &'a Context) -> Result<Self> {
        let mut checkout = Checkout::open(flags.path.as_deref())?;
        let checker = open_checker()?;
        let cluster = match Cluster::connect(context).await? {
            Err(error) if flags.wait => return Err(error),
            cluster => cluster.map_err(|error| error.to_string()),
        };
        let (namespace, mut source) = (context.namespace()?, flags.source.clone());
        if let (Some(name), Ok(cluster)) = (&mut source, &cluster) {
            *name = cluster.qualify(name, &namespace, &checker);
        }
        if let (None, Ok(cluster)) = (&flags.path, &cluster)
            && let Some(directory) = cluster.directory(source.as_deref(), &checker)
        {
            checkout = Checkout::open(Some(&directory))?;
        }
        Ok(Self {
            flags,
            context,
            checker,
            checkout,
            source,
            cluster,
        })
    }

    /// The profile that suits the cluster. One that does not answer may be in production.
    fn default_profile(&self) -> Result<&'static str> {
        let common = &self.context.common;
        match &self.cluster {
            Ok(cluster) if cluster.dev.is_none() => Ok(PRODUCTION),
            Err(why)
                if is_cluster_configured(
                    common.addr.as_deref(),
                    common.credentials.as_deref(),
                )? =>
            {
                let message = format!("cannot choose a profile without the cluster: {why}");
                let hint = "retry when it answers, or pass --profile production or --profile dev";
                bail!(Failure::new(Exit::CannotConnect, message).with_hint(hint))
            }
            Ok(_) | Err(_) => Ok(DEV),
        }
    }

    fn instance(&self, name: &str) -> Result<kelson_package_manager::Instance> {
        let instance = self.checkout.working.instance(name)?;
        let (own, named) = (
            &instance.namespace,
            self.context.explicit_namespace_filter()?,
        );
        match named.filter(|it| it != own) {
            None => Ok(instance),
            Some(named) => {
                let message = format!("the instance \"{name}\" is in namespace {own}, not {named}");
                bail!(Failure::new(Exit::Refused, message).with_hint(format!("pass -n {own}")))
            }
        }
    }

    /// Refuses if one of these files has uncommitted changes.
    fn require_committed(&self, paths: &[&str], hint: &'static str) -> Result<()> {
        let mut uncommitted = Vec::new();
        for &path in paths {
            if self.checkout.is_uncommitted(path)? {
                uncommitted.push(path);
            }
        }
        if !uncommitted.is_empty() {
            let message = format!(
                "there are uncommitted changes in {}",
                uncommitted.join(", ")
            );
            bail!(Failure::new(Exit::Refused, message).with_hint(hint));
        }
        Ok(())
    }

    async fn execute(&self, action: Action, mut change: Change, anyway: bool) -> Result<Exit> {
        let (flags, checkout) = (self.flags, &self.checkout);
        let progress = Progress::start("Checking the change");
        self.generate_secrets(&mut change).await?;
        for problem in std::mem::take(&mut change.outdated) {
            change.notes.push(refuse_unless(anyway, problem)?);
        }
        let checked = self.check(action, &change, anyway).await?;
        drop(progress);
        let edits = change.differences(&checkout.working)?;
        let diff = change.overlay_diff(&checkout.working)?;
        let mut commit = None;
        if flags.no_commit && !flags.dry_run {
            checkout.write(&edits)?;
        } else if !flags.dry_run {
            commit = checkout.commit(&edits, &change.files, &change.message)?;
        }
        let paths = |is_written: bool| {
            let paths = edits.iter().filter(|(_, it)| it.is_some() == is_written);
            Vec::from_iter(paths.map(|(path, _)| path.clone()))
        };
        let mut notes = [change.notes.clone(), checked.notes].concat();
        let (plan, plan_text) = checked.plan.unzip();
        if !flags.dry_run && (commit.is_some() || !edits.is_empty()) {
            notes.extend(self.next_steps(action, &change, commit.as_deref(), plan.as_ref()));
        }
        let mut report = Report {
            api_version: API_VERSION,
            kind: "PackageChange",
            action,
            dry_run: flags.dry_run,
            instances: change.instances().map(InstanceView::new).collect(),
            written: paths(true),
            deleted: paths(false),
            commit,
            skipped_checks: checked.skipped,
            notes,
            connect: Vec::new(),
            plan: plan.filter(|_| flags.dry_run),
        };
        if matches!(self.context.format(), Format::Table | Format::Wide) {
            emit(&summary(&report, &change))?;
            if flags.dry_run {
                emit(&(sanitize_lines(&diff) + &plan_text.unwrap_or_default()))?;
            }
        }
        report
            .notes
            .iter()
            .for_each(|it| eprint_line(&sanitize(it)));
        if let (true, Ok(cluster)) = (flags.wait, &self.cluster) {
            let goal = Goal {
                objects: &checked.objects,
                is_removal: action == Action::Uninstall,
                revision: &checkout.head()?,
                source: self.source.as_deref(),
                timeout: flags.timeout,
            };
            progress::wait(&goal, &cluster.client, self.context).await?;
            if !goal.is_removal {
                report.connect =
                    connections::for_instance(&change.instance, Some(&cluster.client)).await?;
            }
        }
        let name = &change.instance.name;
        print(self.context.format(), &report, |_| {
            match (flags.wait, action) {
                (false, _) => String::new(),
                (true, Action::Uninstall) => format!("{name} is gone\n"),
                (true, _) => format!("{name} is healthy\n{}", connections::text(&report.connect)),
            }
        })?;
        Ok(Exit::Success)
    }

    async fn generate_secrets(&self, change: &mut Change) -> Result<()> {
        if change.missing_secrets().is_empty() {
            return Ok(());
        }
        change.check_deleted_secrets(&self.checkout.working, &self.checkout.committed)?;
        let keys = match &self.cluster {
            Ok(cluster) => cluster.keys().await,
            Err(_) => None,
        };
        let (repository, now) = (&self.checkout.working, now_wall());
        let has_key = || {
            change
                .clone()
                .generate_secrets(repository, None, SecretValues::new(), now)
                .is_ok()
        };
        // A dry run writes nothing, so any key serves.
        let keys = keys.or_else(|| (self.flags.dry_run && !has_key()).then(throwaway_key));
        let mut values = SecretValues::new();
        let inputs = change.secret_inputs(repository)?;
        for (name, file) in inputs.into_iter().filter(|_| self.cluster.is_ok()) {
            match decrypt_on_member(&name, &file, self.context).await {
                Ok(value) => drop(values.insert(name, value)),
                Err(error) => change.notes.push(format!("cannot read {name}: {error}")),
            }
        }
        Ok(change.generate_secrets(repository, keys.as_ref(), values, now)?)
    }

    fn next_steps(
        &self,
        action: Action,
        change: &Change,
        commit: Option<&str>,
        plan: Option<&PlanReport>,
    ) -> Vec<String> {
        let mut notes = Vec::new();
        let cluster = self.cluster.as_ref().ok();
        let dev = cluster
            .filter(|it| it.is_local)
            .and_then(|it| it.dev.as_ref());
        if self.flags.no_commit {
            notes.push("review and commit the files".to_owned());
            if self.checkout.ignores_any(change.files.keys()) {
                notes.push("git ignores some of them: add them with `git add -f`".to_owned());
            }
        } else if cluster.is_some_and(|it| !it.is_local) {
            notes.push(
                "the cluster tracks a remote repository: run `git push` to deploy this commit"
                    .to_owned(),
            );
        } else if let Some(dev) =
            dev.filter(|it| Some(&it.branch) != self.checkout.branch().as_ref())
        {
            notes.push(format!(
                "`kelson dev` tracks the branch {}: merge this commit into it",
                dev.branch
            ));
        }
        let revision = commit.map_or("HEAD", short_revision);
        let holds = plan
            .into_iter()
            .flat_map(|it| &it.plan.holds)
            .map(|it| &it.reason);
        let holds = holds.filter(|it| it.is_destructive() || **it == HoldReason::PruneConfirm);
        for reason in holds {
            let what = match action == Action::Uninstall {
                true => "prune",
                false => "change",
            };
            notes.push(format!(
                "the {what} is held until you run `kelson confirm {revision} --hold {reason}`"
            ));
        }
        if action == Action::Uninstall {
            if plan.is_none() {
                notes.push(format!(
                    "if the cluster holds the prune, run `kelson confirm {revision}`"
                ));
            }
            let namespace = &change.instance.namespace;
            notes.push(format!(
                "volumes are kept: see `kelson volumes -n {namespace}` and `kelson volumes delete`"
            ));
        }
        notes
    }
}

fn throwaway_key() -> KeysReport {
    let recipient = AgeKey::generate().public();
    KeysReport {
        items: vec![KeyView {
            key: key_id(&recipient),
            dropped: false,
        }],
        recipient,
        lacking: Vec::new(),
    }
}

fn summary(report: &Report, change: &Change) -> String {
    if report.written.is_empty() && report.deleted.is_empty() && report.commit.is_none() {
        return format!("{} is up to date\n", change.instance.name);
    }
    let verb = |action| match (action, report.dry_run) {
        (Action::Install, false) => "installed",
        (Action::Upgrade, false) => "upgraded",
        (Action::Uninstall, false) => "uninstalled",
        (Action::Install, true) => "would install",
        (Action::Upgrade, true) => "would upgrade",
        (Action::Uninstall, true) => "would uninstall",
    };
    let mut text = String::new();
    for it in &report.instances {
        let action = if it.name == change.instance.name {
            report.action
        } else {
            Action::Install
        };
        text.push_str(&format!(
            "{} {} ({} {}, profile {}, namespace {}): {}\n",
            verb(action),
            it.name,
            it.package,
            it.version,
            it.profile,
            it.namespace,
            it.overlay
        ));
    }
    if let Some(commit) = &report.commit {
        text.push_str(&format!(
            "committed {}: {}\n",
            short_revision(commit),
            change.message
        ));
    } else {
        text.extend(report.written.iter().map(|it| format!("  + {it}\n")));
        text.extend(report.deleted.iter().map(|it| format!("  - {it}\n")));
    }
    sanitize_lines(&text)
}
