//! Rejects specification fields that the cluster version does not support.
//!
//! A specification is stored as JSON, so codec versions do not cover it. An older member would
//! ignore such a field or fail to parse the template, and its state would diverge.

use kelson_model::autoscale::AUTOSCALE_SINCE;
use kelson_model::backup_schedule::MANUAL;
use kelson_model::backup_spec::{BACKUPS_SINCE, LOADS_SINCE};
use kelson_model::backup_store::REPOSITORY_IDS_SINCE;
use kelson_model::backup_test::TESTS_SINCE;
use kelson_model::capability::Capability;
use kelson_model::cluster::CLUSTER;
use kelson_model::code::Code;
use kelson_model::declared::{Tenancy, declares_source};
use kelson_model::grants::GRANTS_SINCE;
use kelson_model::limits::LIMITS_SINCE;
use kelson_model::namespace::NAMESPACE;
use kelson_model::object::ObjectKey;
use kelson_model::request::{Refusal, SetField};
use kelson_model::route::{EXTENDED_SINCE, ROUTES_SINCE, RouteSpec};
use kelson_model::task_network::TASK_NETWORK_SINCE;
use kelson_model::task_security::SECURITY_SINCE;
use kelson_model::volume::SHARED_VOLUMES_SINCE;
use kelson_model::volume_transfer::ChangeVolumes;
use serde_json::Value;

use super::template_fields::newer_field;
use crate::command::{Command, RecordAudit, set_at};
use crate::reply::refusal;
use crate::state::State;
use crate::version::{CLUSTER_VERSION, SINCE};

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
        return require(state, SINCE, action.name());
    }
    if let Command::RecordAudit(action) = command
        && action.is_read()
    {
        return require(state, RecordAudit::READS_SINCE, action.name());
    }
    if let Command::RecordAudit(action @ RecordAudit::ExportKeys) = command {
        return require(state, RecordAudit::EXPORT_SINCE, action.name());
    }
    if let Command::RecordAudit(action @ RecordAudit::ReadDump(_)) = command {
        return require(state, LOADS_SINCE, action.name());
    }
    if let Command::ChangeVolumes(ChangeVolumes::Restore(request)) = command
        && (!request.dependencies.is_empty()
            || request.volumes.iter().any(|it| it.origin.is_some()))
    {
        return require(
            state,
            LOADS_SINCE,
            "a restore with commands or dependencies",
        );
    }
    if matches!(command, Command::SetField(set) if set.is_revert()) {
        return require(state, SINCE, "'drift revert'");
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
    // An older member would let a declared source change any object.
    if declares_source(&key.kind) {
        require(state, SINCE, &format!("'kind' of {key}"))?;
        if (key.kind == CLUSTER || key.kind == NAMESPACE) && spec.get("network").is_some() {
            require(state, TASK_NETWORK_SINCE, &format!("'network' of {key}"))?;
        }
        for field in ["/may/tcpPorts", "/may/authUrls", "/may/backupUrls"] {
            if spec.pointer(field).is_some() {
                require(state, EXTENDED_SINCE, &format!("'{field}' of {key}"))?;
            }
        }
        if spec.pointer("/may/hostAccess").is_some() {
            let field = format!("'/may/hostAccess' of {key}");
            require(state, Tenancy::HOST_ACCESS_SINCE, &field)?;
        }
    }
    if spec.get("autoscale").is_some() && state.autoscaled_count(key).is_some() {
        require(state, AUTOSCALE_SINCE, &format!("'autoscale' of {key}"))?;
    }
    if state.is_shared_volume(key) && spec.get("size").is_some() {
        require(state, SHARED_VOLUMES_SINCE, &format!("'kind' of {key}"))?;
    }
    for field in [
        "/backup/dump/load",
        "/backup/dump/loadAtStart",
        "/backup/mask",
    ] {
        if state.is_shared_volume(key) && spec.pointer(field).is_some() {
            require(state, LOADS_SINCE, &format!("'{field}' of {key}"))?;
        }
    }
    if state.is_backup_store(key) && spec.pointer("/password/secretRef").is_some() {
        require(state, BACKUPS_SINCE, &format!("'kind' of {key}"))?;
    }
    // An older leader would report `manual` as an invalid schedule, and take no test.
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
            require(state, TESTS_SINCE, &format!("'schedule: manual' of {key}"))?;
        }
        if backup.get("test").is_some() {
            require(state, TESTS_SINCE, &format!("'backup.test' of {key}"))?;
        }
    }
    if state.is_backup_store(key) && spec.pointer("/credentials/sessionToken").is_some() {
        require(
            state,
            REPOSITORY_IDS_SINCE,
            &format!("'sessionToken' of {key}"),
        )?;
    }
    if state.is_route(key)
        && let Ok(route) = RouteSpec::from_spec(&spec.clone().into())
    {
        require(state, ROUTES_SINCE, &format!("'kind' of {key}"))?;
        if let Some(field) = route.extended_field() {
            require(state, EXTENDED_SINCE, &format!("'{field}' of {key}"))?;
        }
    }
    if key.kind == NAMESPACE && spec.get("security").is_some() {
        require(state, SECURITY_SINCE, &format!("'security' of {key}"))?;
    }
    for (kind, field, since) in [
        (NAMESPACE, "/security/grants", GRANTS_SINCE),
        (CLUSTER, "/backup", BACKUPS_SINCE),
        (NAMESPACE, "/maxLimits", LIMITS_SINCE),
        ("AgentPool", "/ingress/acme/profile", 5),
        ("Service", "/restart/policy", 4),
        ("Service", "/startOrder", 4),
        ("Daemon", "/update/onFailure", 4),
    ] {
        if key.kind == kind && spec.pointer(field).is_some() {
            require(state, since, &format!("'{field}' of {key}"))?;
        }
    }
    if state.cluster_version < 4 {
        let mut templates = state.template_reader(key).read(spec).into_iter().flatten();
        if templates.any(|it| Capability::for_interpolation(&it).is_some()) {
            require(
                state,
                4,
                &format!("expanding a secret or ${{NAME:url}} in {key}"),
            )?;
        }
    }
    for field in ["/component/url", "/component/pullSecret"] {
        if key.kind == "Framework" && spec.pointer(field).is_some() {
            require(state, 3, &format!("'{field}' of {key}"))?;
        }
    }
    // An older member would publish the endpoints that are on standby.
    let steps = spec.pointer("/update/steps").and_then(Value::as_array);
    let holds_traffic = |step: &Value| step.get("holdTraffic") == Some(&Value::Bool(true));
    if key.kind == "Service" && steps.is_some_and(|it| it.iter().any(holds_traffic)) {
        require(state, EXTENDED_SINCE, &format!("'holdTraffic' of {key}"))?;
    }
    let has_analysis = |step: &Value| step.get("analysis").is_some();
    if key.kind == "Service" && steps.is_some_and(|it| it.iter().any(has_analysis)) {
        require(state, 4, &format!("'analysis' of {key}"))?;
    }
    match newer_field(spec, state.template_reader(key)) {
        Some((field, since)) => require(state, since, &format!("'{field}' of {key}")),
        None => Ok(()),
    }
}

fn require(state: &State, since: u32, what: &str) -> Result<(), Refusal> {
    let version = state.cluster_version;
    if since <= version {
        return Ok(());
    }
    let message =
        format!("{what} requires cluster version {since}, but the cluster has version {version}");
    let hint = "upgrade every member, then retry";
    Err(refusal(Code::ClusterVersionTooLow, message, hint))
}
