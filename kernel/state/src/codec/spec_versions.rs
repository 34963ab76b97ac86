//! Rejects specification fields that the cluster version does not support.
//!
//! A specification is stored as JSON, so codec versions do not cover it. Under an older cluster
//! version, `apply` would ignore such a field or fail to parse the template.

use kelson_model::backup_schedule::MANUAL;
use kelson_model::capability::Capability;
use kelson_model::cluster::CLUSTER;
use kelson_model::code::Code;
use kelson_model::declared::declares_source;
use kelson_model::feature::Feature;
use kelson_model::namespace::NAMESPACE;
use kelson_model::object::ObjectKey;
use kelson_model::request::{Refusal, SetField};
use kelson_model::route::RouteSpec;
use kelson_model::volume_transfer::ChangeVolumes;
use serde_json::Value;

use super::template_fields::newer_field;
use crate::command::{Command, RecordAudit, set_at};
use crate::reply::refusal;
use crate::state::State;
use crate::version::CLUSTER_VERSION;

/// Rejects a command that sets a field which the cluster version does not have.
pub(super) fn check_spec_fields(command: &Command, state: &State) -> Result<(), Refusal> {
    if state.cluster_version >= CLUSTER_VERSION {
        return Ok(());
    }
    if let Command::Stage(stage) = command {
        let mut objects = stage.objects.iter();
        return objects.try_for_each(|it| check(state, &it.key, &it.spec.value()));
    }
    if let Command::RecordAudit(
        action @ (RecordAudit::ShowSecret(_) | RecordAudit::CreateKey(_) | RecordAudit::DropKey(_)),
    ) = command
    {
        return require(state, Feature::Secrets, action.name());
    }
    if let Command::RecordAudit(action) = command
        && action.is_read()
    {
        return require(state, Feature::ReadAudit, action.name());
    }
    if let Command::RecordAudit(action @ RecordAudit::ExportKeys) = command {
        return require(state, Feature::KeyExport, action.name());
    }
    if let Command::RecordAudit(action @ RecordAudit::ReadDump(_)) = command {
        return require(state, Feature::DumpLoads, action.name());
    }
    if let Command::ChangeVolumes(ChangeVolumes::Restore(request)) = command
        && (!request.dependencies.is_empty()
            || request.volumes.iter().any(|it| it.origin.is_some()))
    {
        return require(
            state,
            Feature::DumpLoads,
            "a restore with commands or dependencies",
        );
    }
    if matches!(command, Command::SetConfig(set) if set.key.starts_with("cluster/")) {
        return require(state, Feature::Clusters, "an entry of kind cluster");
    }
    if matches!(command, Command::SetField(set) if set.is_revert()) {
        return require(state, Feature::DriftRevert, "'drift revert'");
    }
    if let Command::SetField(set) = command
        && let Some(spec) = spec_after(state, set)
    {
        return check(state, &set.object, &spec);
    }
    Ok(())
}

/// The specification after an edit; `None` if the command will be rejected.
fn spec_after(state: &State, set: &SetField) -> Option<Value> {
    let mut spec = state.objects.get(&set.object)?.spec.value();
    set_at(&mut spec, set.path.strip_prefix("/spec")?, &set.value)?;
    Some(spec)
}

fn check(state: &State, key: &ObjectKey, spec: &Value) -> Result<(), Refusal> {
    let require_field =
        |feature, field: &str| require(state, feature, &format!("'{field}' of {key}"));
    if declares_source(&key.kind) {
        require_field(Feature::DeclaredSources, "kind")?;
        if (key.kind == CLUSTER || key.kind == NAMESPACE) && spec.get("network").is_some() {
            require_field(Feature::TaskNetwork, "network")?;
        }
        for field in ["/may/tcpPorts", "/may/authUrls", "/may/backupUrls"] {
            if spec.pointer(field).is_some() {
                require_field(Feature::ExtendedRoutes, field)?;
            }
        }
        if spec.pointer("/may/hostAccess").is_some() {
            require_field(Feature::HostAccess, "/may/hostAccess")?;
        }
        if spec.get("cluster").is_some() {
            require_field(Feature::Clusters, "cluster")?;
        }
        for field in ["each", "steps", "namespace", "vars", "instance"] {
            if spec.get(field).is_some() {
                require_field(Feature::Fleets, field)?;
            }
        }
    }
    if spec.get("autoscale").is_some() && state.autoscaled_count(key).is_some() {
        require_field(Feature::Autoscaling, "autoscale")?;
    }
    if state.is_shared_volume(key) && spec.get("size").is_some() {
        require_field(Feature::SharedVolumes, "kind")?;
    }
    for field in [
        "/backup/dump/load",
        "/backup/dump/loadAtStart",
        "/backup/mask",
    ] {
        if state.is_shared_volume(key) && spec.pointer(field).is_some() {
            require_field(Feature::DumpLoads, field)?;
        }
    }
    if state.is_backup_store(key) && spec.pointer("/password/secretRef").is_some() {
        require_field(Feature::Backups, "kind")?;
    }
    // A leader of version 4 would report `manual` as an invalid schedule, and take no test.
    let places = state.template_reader(key).pointers(spec);
    let volumes = places
        .iter()
        .filter_map(|it| spec.pointer(it)?.get("volumes")?.as_array());
    let own = (key.kind == CLUSTER || state.is_shared_volume(key)).then_some(spec);
    for backup in volumes
        .flatten()
        .chain(own)
        .filter_map(|it| it.get("backup"))
    {
        if backup.get("schedule").is_some_and(|it| it == MANUAL) {
            require_field(Feature::BackupTests, "schedule: manual")?;
        }
        if backup.get("test").is_some() {
            require_field(Feature::BackupTests, "backup.test")?;
        }
    }
    if state.is_backup_store(key) && spec.pointer("/credentials/sessionToken").is_some() {
        require_field(Feature::RepositoryIds, "sessionToken")?;
    }
    if state.is_route(key)
        && let Ok(route) = RouteSpec::from_spec(&spec.clone().into())
    {
        require_field(Feature::Routes, "kind")?;
        if let Some(field) = route.extended_field() {
            require_field(Feature::ExtendedRoutes, field)?;
        }
    }
    if key.kind == NAMESPACE && spec.get("security").is_some() {
        require_field(Feature::TaskSecurity, "security")?;
    }
    for (kind, field, feature) in [
        (NAMESPACE, "/security/grants", Feature::Grants),
        (NAMESPACE, "/security/imageKeys", Feature::ImageKeys),
        (CLUSTER, "/backup", Feature::Backups),
        (NAMESPACE, "/maxLimits", Feature::Limits),
        ("AgentPool", "/ingress/acme/profile", Feature::AcmeProfiles),
        ("Service", "/restart/policy", Feature::Restarts),
        ("Service", "/startOrder", Feature::StartOrder),
        ("Daemon", "/update/onFailure", Feature::DaemonRollback),
    ] {
        if key.kind == kind && spec.pointer(field).is_some() {
            require_field(feature, field)?;
        }
    }
    if !state.has(Feature::Interpolation) {
        let mut templates = state.template_reader(key).read(spec).into_iter().flatten();
        if templates.any(|it| Capability::for_interpolation(&it).is_some()) {
            require(
                state,
                Feature::Interpolation,
                &format!("expanding a secret or ${{NAME:url}} in {key}"),
            )?;
        }
    }
    for field in ["/component/url", "/component/pullSecret"] {
        if key.kind == "Framework" && spec.pointer(field).is_some() {
            require_field(Feature::ComponentUrls, field)?;
        }
    }
    let steps = spec.pointer("/update/steps").and_then(Value::as_array);
    let holds_traffic = |step: &Value| step.get("holdTraffic") == Some(&Value::Bool(true));
    if key.kind == "Service" && steps.is_some_and(|it| it.iter().any(holds_traffic)) {
        require_field(Feature::ExtendedRoutes, "holdTraffic")?;
    }
    let has_analysis = |step: &Value| step.get("analysis").is_some();
    if key.kind == "Service" && steps.is_some_and(|it| it.iter().any(has_analysis)) {
        require_field(Feature::CanaryAnalysis, "analysis")?;
    }
    match newer_field(spec, state.template_reader(key)) {
        Some((field, since)) => require_version(state, since, &format!("'{field}' of {key}")),
        None => Ok(()),
    }
}

fn require(state: &State, feature: Feature, what: &str) -> Result<(), Refusal> {
    require_version(state, feature.since(), what)
}

fn require_version(state: &State, since: u32, what: &str) -> Result<(), Refusal> {
    let version = state.cluster_version;
    if since <= version {
        return Ok(());
    }
    let message =
        format!("{what} requires cluster version {since}, but the cluster has version {version}");
    let hint = "upgrade every member, then retry";
    Err(refusal(Code::ClusterVersionTooLow, message, hint))
}
