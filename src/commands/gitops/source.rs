//! `kelson source`: lists, adds and removes the repositories that the cluster tracks.

use std::collections::BTreeSet;
use std::path::PathBuf;

use anyhow::Result;
use clap::{Args, Subcommand};
use kelson_api_client::Client;
use kelson_api_client::object_query;
use kelson_model::code::Code;
use kelson_model::declared::{self, RESERVED_KINDS, SOURCE, SourceSpec};
use kelson_model::object::{DesiredObject, Lifecycle, Namespace, ObjectKey, Origin, is_valid_name};
use kelson_model::overrides::{Order, Override};
use kelson_model::ownership::other_cluster_denial;
use kelson_model::quantity::Millis;
use kelson_model::report::{ObjectStatus, SourceStatus, StatusReport};
use kelson_model::request::{DeclareSource, RemoveObject, Request};
use kelson_model::spec::Spec;
use kelson_model::text::pluralize;
use kelson_model::view::List;
use kelson_reconciler::{SourceNameError, resolve_source_in};
use kelson_reconciler_core::manifest::{Kinds, declaration_errors, nearest};
use serde_json::{Map, Value, json};

use crate::commands::inspect::status::{health_tint, short_revision, sync_tint};
use crate::commands::options::lists::{keys, status};
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::files::read_text;
use crate::output::{Cell, Palette, Table, eprint_line, from_yaml, print, sanitize};

/// Maximum number of sources that a hint lists.
const MAX_LISTED: usize = 20;

/// The arguments of `source`.
#[derive(Debug, Args)]
pub(crate) struct Source {
    #[command(subcommand)]
    verb: Option<SourceAction>,
}

/// What to do with sources; otherwise they are listed.
#[derive(Debug, Subcommand)]
enum SourceAction {
    /// List sources
    List,
    /// Track a repository, or update a source created by this command
    ///
    /// It takes at most one of --branch, --tag, --commit and --semver.
    Add(Box<Add>),
    /// Remove a source created by `add`, leaving its objects as orphans
    Remove {
        /// The source
        name: String,
        /// Proceed even if its objects will be deleted (onRemove: delete)
        #[arg(long)]
        yes: bool,
    },
    /// Fetch a source now and report the result
    ///
    /// It waits until `kelson status` and `kelson wait` reflect the result, and exits with 5 if the
    /// fetch fails. It needs the operator role in the namespace that declares the source.
    Fetch {
        /// The source [default: the only one that has a repository of its own]
        name: Option<String>,
        /// Maximum time to wait
        #[arg(long, default_value = "2m", value_name = "DURATION")]
        timeout: Millis,
    },
}

/// The arguments of `source add`.
#[derive(Debug, Args)]
struct Add {
    /// Source name
    name: String,
    /// https://…, ssh://…, git@host:path or file://…
    url: String,
    /// Branch to track [default: the remote's HEAD]
    #[arg(long, group = "which")]
    branch: Option<String>,
    /// Tag to track instead of a branch
    #[arg(long, group = "which")]
    tag: Option<String>,
    /// One commit: 40 hex digits
    #[arg(long, group = "which")]
    commit: Option<String>,
    /// The highest tag in a range, such as `'>=1.2, <2'`
    #[arg(long, group = "which", value_name = "RANGE")]
    semver: Option<String>,
    /// Manifest directory [default: kelson/ if it exists, otherwise the root]
    #[arg(long, value_name = "FOLDER")]
    path: Option<String>,
    /// Polling interval [default: 30s]
    #[arg(long, value_name = "DURATION")]
    interval: Option<String>,
    /// Name of git credentials stored on the members
    #[arg(long, value_name = "NAME")]
    login: Option<String>,
    /// Name of the webhook signing secret stored on the members
    #[arg(long, value_name = "NAME")]
    webhook: Option<String>,
    /// SSH or OpenPGP public key that must sign the latest commit; may be repeated
    #[arg(long, value_name = "FILE")]
    signer: Vec<PathBuf>,
    /// Also allow Sources, Environments, Policies, Frameworks, Namespaces, AgentPools, Routes and
    /// the Cluster
    #[arg(long)]
    all_kinds: bool,
    /// Any other fields of a Source, such as `'{approve: manual, may: {namespaces: [shop]}}'`
    #[arg(long, value_name = "YAML")]
    spec: Option<String>,
}

/// Selects a source.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct SourceFlag {
    /// Source or environment name from `kelson source`, or its last segment [default: the only one]
    #[arg(long, visible_alias = "env", value_name = "SOURCE")]
    pub(crate) source: Option<String>,
}

impl SourceFlag {
    /// The status of the selected source, and the scope of [`widest_status`].
    ///
    /// # Errors
    /// The kernel is unreachable, or the name is unknown or ambiguous.
    pub(crate) async fn find(
        &self,
        client: &Client,
        context: &Context,
    ) -> Result<(SourceStatus, Option<Namespace>), Failure> {
        let (report, limit) = widest_status(client, context).await?;
        let mut sources = report.sources;
        // A team that names no source means its own.
        let is_own = |it: &SourceStatus| {
            limit.is_some() && declared::source_key(&it.name).map(|key| key.namespace) == limit
        };
        if self.source.is_none() && sources.iter().any(is_own) {
            sources.retain(is_own);
        }
        let name = resolve_among(self.source.as_deref(), &sources, &report.objects, context)?;
        sources.retain(|it| it.name == name);
        sources
            .pop()
            .map(|it| (it, limit))
            .ok_or_else(|| Failure::usage("no sources are configured"))
    }
}

/// The failure of a command for an Environment that `cluster` deploys.
pub(crate) fn other_cluster_failure(source: &str, cluster: &str) -> Failure {
    let (message, hint) = other_cluster_denial(source, cluster);
    Failure::new(Exit::Refused, message).with_hint(hint)
}

fn deploying_cluster(source: &SourceStatus) -> Option<&str> {
    source.cluster.as_ref()?.deployed_by.as_deref()
}

/// Fails if another cluster deploys the source.
pub(crate) fn check_local(source: &SourceStatus) -> Result<(), Failure> {
    match deploying_cluster(source) {
        Some(cluster) => Err(other_cluster_failure(&source.name, cluster)),
        None => Ok(()),
    }
}

/// Warns that an override of a fleet does not reach its instances in other clusters.
pub(super) async fn warn_of_remote_instances(
    source: &SourceStatus,
    client: &Client,
    context: &Context,
) {
    if !source.is_fleet {
        return;
    }
    let Ok((report, _)) = widest_status(client, context).await else {
        return;
    };
    let fleet = &source.name;
    let instances = report.sources.iter();
    let instances = instances.filter(|it| it.instance.iter().any(|it| it.fleet == *fleet));
    for cluster in BTreeSet::from_iter(instances.filter_map(deploying_cluster)) {
        eprint_line(&sanitize(&format!(
            "warning: {fleet} also has instances in the cluster \"{cluster}\"; repeat the command \
             there, for example with `--context {cluster}`"
        )));
    }
}

/// The status of the cluster or, for a user without a cluster-wide role, of the selected namespace.
/// Also returns that namespace, to which further requests must be limited.
pub(super) async fn widest_status(
    client: &Client,
    context: &Context,
) -> Result<(StatusReport, Option<Namespace>), Failure> {
    match status(client, None).await {
        Err(failure) if failure.code == Some(Code::Denied.into()) => {
            let limit = context.namespace_filter()?;
            Ok((status(client, limit.as_ref()).await?, limit))
        }
        report => Ok((report?, None)),
    }
}

/// Resolves a source by full name, by its name in the selected namespace, or by unique suffix; by
/// default the only source.
///
/// # Errors
/// None matches, or several do.
pub(crate) fn resolve_name<'a>(
    input: Option<&str>,
    names: impl Iterator<Item = &'a str>,
    selected: &Namespace,
) -> Result<&'a str, Failure> {
    Ok(resolve_source_in(input, names, selected)?)
}

/// Like [`resolve_name`]. Of several matches, it takes the one that deploys to the selected
/// namespace.
pub(super) fn resolve_among(
    input: Option<&str>,
    sources: &[SourceStatus],
    objects: &[ObjectStatus],
    context: &Context,
) -> Result<String, Failure> {
    let names = sources.iter().map(|it| &*it.name);
    resolve_deploying(input, names, objects, &context.namespace()?).map(str::to_owned)
}

/// Like [`resolve_among`], for names.
pub(crate) fn resolve_deploying<'a>(
    input: Option<&str>,
    names: impl Iterator<Item = &'a str> + Clone,
    objects: &[ObjectStatus],
    selected: &Namespace,
) -> Result<&'a str, Failure> {
    resolve_name(input, names.clone(), selected).or_else(|failure| {
        let here = objects
            .iter()
            .filter(|it| it.namespace == selected.as_str());
        let owners = BTreeSet::from_iter(here.filter_map(|it| it.source.as_deref()));
        let deploying = names.filter(|it| input.is_some() && owners.contains(it));
        resolve_name(input, deploying, selected).map_err(|_| failure)
    })
}

/// Whether a source is declared in a namespace.
pub(crate) fn is_declared_in(source: &str, namespace: &Namespace) -> bool {
    declared::source_key(source).is_some_and(|key| key.namespace == *namespace)
}

/// The namespace to which `-n` limits the objects of a command that may name a source. If the
/// source is declared there, `-n` has selected the source, whose objects may be elsewhere.
pub(crate) async fn object_scope(
    input: Option<&str>,
    client: &Client,
    context: &Context,
) -> Result<Option<Namespace>, Failure> {
    let explicit = context.explicit_namespace_filter()?;
    let (Some(namespace), Some(_)) = (&explicit, input) else {
        return Ok(explicit);
    };
    let (report, widest) = widest_status(client, context).await?;
    let found = resolve_name(input, report.sources.iter().map(|it| &*it.name), namespace);
    let has_selected = found.is_ok_and(|it| is_declared_in(it, namespace));
    Ok(if has_selected { widest } else { explicit })
}

/// Like [`resolve_name`], for the sources that are visible in one namespace.
///
/// # Errors
/// None matches, or several do.
pub(crate) fn resolve_name_in<'a>(
    input: Option<&str>,
    names: impl Iterator<Item = &'a str>,
    limit: Option<&Namespace>,
    selected: &Namespace,
) -> Result<&'a str, Failure> {
    let mut result = resolve_name(input, names, selected);
    if let (Err(failure), Some(input), Some(namespace)) = (&mut result, input, limit)
        && failure.exit == Exit::Refused
    {
        failure.message =
            format!("no source \"{input}\" is declared in or deploys to namespace \"{namespace}\"");
        let known = failure.hint.take().unwrap_or_default();
        failure.hint = Some(format!("-A searches all namespaces; {known}"));
    }
    result
}

/// The names of all sources, including new ones that have no status yet.
///
/// # Errors
/// When the report has an invalid namespace.
pub(crate) fn source_names(report: &StatusReport) -> Result<BTreeSet<String>> {
    let keys = keys(report)?;
    let declaring = keys
        .iter()
        .filter(|key| declared::declares_source(&key.kind));
    let reported = report.sources.iter().map(|it| it.name.clone());
    Ok(declaring
        .map(declared::source_name)
        .chain(reported)
        .collect())
}

fn last_segment(name: &str) -> &str {
    name.rsplit('/').next().unwrap_or(name)
}

/// A fleet can have thousands of instances.
fn list_names(names: &[String]) -> String {
    match names.split_at_checked(MAX_LISTED) {
        Some((listed, rest)) if !rest.is_empty() => format!(
            "{} and {} more, which `kelson source` lists",
            listed.join(", "),
            rest.len()
        ),
        Some(_) | None => names.join(", "),
    }
}

impl From<SourceNameError> for Failure {
    fn from(error: SourceNameError) -> Self {
        let message = error.to_string();
        match error {
            SourceNameError::Unknown { name, known } => {
                let names = known.iter().map(|it| last_segment(it));
                let meant = name.and_then(|it| nearest(last_segment(&it), names));
                let meant = meant.map(|it| format!("did you mean {}? ", it.word));
                let hint = match known.is_empty() {
                    true => "add one with `kelson source add NAME URL`".to_owned(),
                    false => format!(
                        "{}available sources: {}",
                        meant.unwrap_or_default(),
                        list_names(&known)
                    ),
                };
                Self::new(Exit::Refused, message)
                    .with_code(Code::NoSuchSource)
                    .with_hint(hint)
            }
            SourceNameError::Ambiguous(names) => {
                Self::usage(message).with_hint(format!("name one of {}", list_names(&names)))
            }
        }
    }
}

/// The objects of the named source, in one namespace or in all.
///
/// # Errors
/// The kernel is unreachable, or the name is unknown or ambiguous.
pub(crate) async fn source_objects(
    input: &str,
    client: &Client,
    limit: Option<&Namespace>,
    context: &Context,
) -> Result<Vec<ObjectKey>> {
    let mut report = status(client, limit).await?;
    let names = report.sources.iter().map(|it| &*it.name);
    let name = resolve_name_in(Some(input), names, limit, &context.namespace()?)?.to_owned();
    report
        .objects
        .retain(|it| it.source.as_ref() == Some(&name));
    // The Routes of an Environment that has moved are still here.
    let source = report.sources.iter().find(|it| it.name == name);
    if let Some(source) = source.filter(|_| report.objects.is_empty()) {
        check_local(source)?;
    }
    keys(&report)
}

/// Prints the result of a change to a source.
///
/// # Errors
/// Writing to stdout fails.
pub(crate) fn print_result(context: &Context, source: &str, summary: &str) -> Result<Exit> {
    let answer = json!({"source": source, "message": summary});
    print(context.format(), &answer, |_| {
        format!("{}\n", sanitize(summary))
    })?;
    Ok(Exit::Success)
}

pub(crate) async fn run(arguments: &Source, context: &Context) -> Result<Exit> {
    match &arguments.verb {
        None | Some(SourceAction::List) => {
            let client = context.client().await?;
            let sources = status(&client, context.explicit_namespace_filter()?.as_ref())
                .await?
                .sources;
            let list = List::new("SourceList", sources);
            print(context.format(), &list, |_| {
                table(&list.items, context.palette())
            })?;
            if list.items.is_empty() {
                eprint_line("no sources; add one with `kelson source add NAME URL`");
            }
            Ok(Exit::Success)
        }
        Some(SourceAction::Add(add)) => {
            let object = add.object(context)?;
            let name = declared::source_name(&object.key);
            let request = Request::DeclareSource(DeclareSource { object });
            context.client().await?.submit(request).await?;
            print_result(
                context,
                &name,
                &format!("tracking {name}; check progress with `kelson source`"),
            )
        }
        Some(SourceAction::Remove { name, yes }) => remove(name, *yes, context).await,
        Some(SourceAction::Fetch { name, timeout }) => {
            super::fetch::run(name.as_deref(), *timeout, context).await
        }
    }
}

async fn remove(name: &str, is_confirmed: bool, context: &Context) -> Result<Exit> {
    let client = context.client().await?;
    let report = status(&client, None).await?;
    let keys = keys(&report)?;
    let declaring = keys
        .iter()
        .filter(|key| declared::declares_source(&key.kind));
    let names: Vec<String> = declaring.map(declared::source_name).collect();
    let name = resolve_name(
        Some(name),
        names.iter().map(String::as_str),
        &context.namespace()?,
    )?;
    let object =
        declared::source_key(name).ok_or_else(|| Failure::usage("no object declares it"))?;
    let object_count = report
        .objects
        .iter()
        .filter(|it| it.source.as_deref() == Some(name))
        .count();
    let view = client.get("/v1/object", &object_query(&object)).await?;
    let deletes = view.pointer("/spec/onRemove") == Some(&json!("delete"));
    if deletes && object_count > 0 && !is_confirmed {
        let objects = pluralize(u64::try_from(object_count)?, "object");
        let message = format!(
            "removing \"{name}\" would delete up to {objects}, because it has `onRemove: delete`"
        );
        return Err(Failure::new(Exit::Refused, message)
            .with_hint("pass --yes to confirm")
            .into());
    }
    client
        .submit(Request::RemoveObject(RemoveObject { object }))
        .await?;
    let summary = format!("{name} is removed; `kelson drift orphans` lists its orphaned objects");
    print_result(context, name, &summary)
}

impl Add {
    /// Builds the Source object, validated like a manifest.
    fn object(&self, context: &Context) -> Result<DesiredObject> {
        if !is_valid_name(&self.name) {
            let message = format!(
                "invalid name '{}': use 1 to 63 characters of a-z, 0-9 and -",
                self.name
            );
            return Err(Failure::usage(message).into());
        }
        let mut spec = match self.spec.as_deref().map(from_yaml) {
            None => Map::new(),
            Some(Some(Value::Object(spec))) => spec,
            Some(_) => return Err(Failure::usage("--spec must be a YAML mapping").into()),
        };
        let mut put = |part: &str, field: &str, value: Value| {
            let part = spec.entry(part).or_insert_with(|| json!({}));
            part.as_object_mut()
                .map(|part| part.insert(field.to_owned(), value));
        };
        put("git", "url", json!(self.url));
        for (field, value) in [
            ("branch", &self.branch),
            ("tag", &self.tag),
            ("commit", &self.commit),
            ("semver", &self.semver),
            ("path", &self.path),
            ("interval", &self.interval),
            ("credentials", &self.login),
            ("webhook", &self.webhook),
        ] {
            value
                .iter()
                .for_each(|value| put("git", field, json!(value)));
        }
        if !self.signer.is_empty() {
            let read = |file: &PathBuf| Ok(read_text(file, 16 << 10)?.trim().to_owned());
            let signers: Result<Vec<String>> = self.signer.iter().map(read).collect();
            put("verify", "signers", json!(signers?));
        }
        if self.all_kinds {
            put(
                "may",
                "kinds",
                ["*"]
                    .into_iter()
                    .chain(RESERVED_KINDS)
                    .chain([kelson_model::route::ROUTE])
                    .collect(),
            );
        }
        let spec = Kinds::new([]).0.normalise(SOURCE, &Value::Object(spec));
        let spec = Spec::from(spec.map_err(|it| Failure::usage(it.message).with_hint(it.hint))?);
        let read = SourceSpec::from_spec(&spec).map_err(Failure::usage)?;
        if let Some((_, message, hint)) = declaration_errors(&read).into_iter().next() {
            return Err(Failure::usage(message).with_hint(hint).into());
        }
        Ok(DesiredObject {
            key: ObjectKey::new(SOURCE, context.namespace()?, &self.name),
            labels: Default::default(),
            lifecycle: Lifecycle::default(),
            spec,
            origin: Origin {
                file: String::new(),
                line: 0,
                column: None,
            },
            written: None,
            commits: Vec::new(),
        })
    }
}

fn table(sources: &[SourceStatus], palette: Palette) -> String {
    let mut table = Table::new([
        "SOURCE", "TRACKS", "APPLIED", "BY", "SYNC", "HEALTH", "MESSAGE",
    ]);
    for source in sources {
        let held = source
            .held
            .iter()
            .map(|it| format!("{}: {}", it.reason, it.message));
        let errors = source
            .errors
            .iter()
            .map(|it| format!("{} {} {}", it.file, it.code, it.message));
        let (pins, others): (Vec<&Override>, Vec<&Override>) =
            (source.overrides.iter()).partition(|it| matches!(it.order, Order::Pin(_)));
        let overrides = others.iter().map(ToString::to_string);
        let kept = source
            .kept
            .iter()
            .map(|it| format!("{}: {}", it.object, it.message));
        // Always show a pin, since it explains why this revision is applied.
        let mut parts: Vec<String> = pins.iter().map(ToString::to_string).collect();
        parts.extend(held.chain(errors).chain(overrides).chain(kept).next());
        table.push([
            Cell::plain(&source.name),
            Cell::plain(&source.branch),
            Cell::optional(source.applied.as_deref().map(short_revision)),
            Cell::optional(source.applied_by.as_deref()),
            Cell::new(source.sync.to_string(), sync_tint(source.sync)),
            Cell::new(source.health.to_string(), health_tint(source.health)),
            Cell::optional((!parts.is_empty()).then(|| parts.join("; "))),
        ]);
    }
    table.render(palette)
}

#[cfg(test)]
mod tests {
    use kelson_model::principal::Principal;
    use kelson_model::time::WallTime;

    use super::*;

    #[test]
    fn a_pin_is_listed_before_the_promotion_that_it_overrides() {
        let reported = |order: Order| Override {
            order,
            by: Principal::new("ada", "cli"),
            reason: String::new(),
            at: WallTime(0),
            lasts: None,
            by_team: false,
        };
        let orders = [Order::Promote, Order::Pin].into_iter();
        let orders = orders.filter_map(|order| "a".repeat(40).parse().ok().map(order));
        let source = SourceStatus {
            overrides: orders.map(reported).collect(),
            ..SourceStatus::default()
        };
        let table = table(&[source], Palette::plain());
        let both = "pinned to aaaaaaa by ada (cli); promoted to";
        assert!(table.contains(both), "{table}");
    }

    #[test]
    fn a_source_outside_the_namespace_is_not_reported_as_missing_everywhere() {
        let limit = Namespace::default_namespace();
        let message = |limit: Option<&Namespace>| {
            let found = resolve_name_in(
                Some("team"),
                ["dev"].into_iter(),
                limit,
                &Namespace::default_namespace(),
            );
            found.err().map(|it| it.message).unwrap_or_default()
        };
        assert!(message(Some(&limit)).ends_with("namespace \"default\""));
        assert_eq!(message(None), "there is no source team");
    }

    #[test]
    fn a_source_is_resolved_by_full_name_or_unique_suffix() {
        let names = [
            "dev",
            "Environment/dev",
            "Source/shop/web",
            "Source/bank/web",
        ];
        let top = Namespace::default_namespace();
        let of = |input| resolve_name(input, names.into_iter(), &top).ok();
        assert_eq!(of(Some("dev")), Some("dev"));
        assert_eq!(of(Some("environment/dev")), Some("Environment/dev"));
        assert_eq!(of(Some("shop/web")), Some("Source/shop/web"));
        assert_eq!([of(Some("web")), of(Some("eb")), of(None)], [None; 3]);
        assert_eq!(
            resolve_name(None, ["dev"].into_iter(), &top).ok(),
            Some("dev")
        );
    }
}
