//! Lists and changes the replicated configuration. No response contains a secret field's value.

use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::body::{Body, Bytes};
use axum::extract::{Request, State as Shared};
use axum::http::StatusCode;
use futures_util::future::join_all;
use kelson_kernel_runtime::blocking::blocking;
use kelson_model::code::Code;
use kelson_model::config::{
    ConfigAnswer, ConfigKind, ConfigReport, ConfigRequest, ConfigValues, ConfigView,
};
use kelson_model::id::MemberId;
use kelson_model::principal::Principal;
use kelson_model::secret::MAX_VALUE;
use kelson_state::authz::Requester;
use kelson_state::command::{Command, SetConfig};
use kelson_state::record::ConfigRecord;
use tokio::time::timeout;

use super::tokens::{parse, require_success};
use crate::api::forward::{forward_request, hops};
use crate::api::http::{HttpError, HttpResult, reply};
use crate::api::read_consistency::{self, ReadConsistency};
use crate::configuration::entries::seal;
use crate::configuration::fields::{set_field, validate, validate_name};
use crate::handle::kernel::Kernel;

const MEMBER_TIMEOUT: Duration = Duration::from_secs(3);
const MAX_REPORT_BYTES: usize = 64 << 20;

/// Lists the entries, with the statuses of sinks and receivers from all members. Another member
/// gets only the latter.
pub(crate) async fn list(Shared(kernel): Shared<Kernel>, request: Request) -> HttpResult {
    let mut report = ConfigReport {
        sinks: kernel.metrics().log_sinks().select(|_| true),
        ..ConfigReport::default()
    };
    if kernel.leader_term().is_some() {
        report
            .failing_receivers
            .clone_from(&kernel.receiver_failures().borrow());
    }
    if hops(&request) > 0 {
        return reply(report);
    }
    drop(request);
    let state = read_consistency::state(&kernel, ReadConsistency::Linearizable).await?;
    report.items.extend(
        state
            .config
            .iter()
            .filter_map(|(key, record)| view(&kernel, key, record)),
    );
    let has_sinks = report.items.iter().any(|it| it.kind == ConfigKind::LogSink);
    let mut others = kernel.member().members();
    let leader = kernel.remote_leader().map(|(id, _)| id);
    others.retain(|it| has_sinks && it.id != kernel.member().id() || Some(it.id) == leader);
    let requests = others
        .iter()
        .map(|it| timeout(MEMBER_TIMEOUT, report_of(&kernel, it.id, &it.address)));
    for (result, member) in join_all(requests).await.into_iter().zip(&others) {
        match result {
            Ok(Some(theirs)) => {
                report.sinks.extend(theirs.sinks);
                report.failing_receivers.extend(theirs.failing_receivers);
            }
            Ok(None) | Err(_) => report.unreachable.push(MemberId(member.id).to_string()),
        }
    }
    report.sinks.retain(|it| {
        state
            .config
            .contains_key(&ConfigKind::LogSink.key(&it.sink))
    });
    report
        .sinks
        .sort_by(|a, b| (&a.sink, &a.node).cmp(&(&b.sink, &b.node)));
    reply(report)
}

fn view(kernel: &Kernel, key: &str, record: &ConfigRecord) -> Option<ConfigView> {
    let (kind, name) = ConfigKind::split_key(key)?;
    Some(ConfigView {
        kind,
        name: name.to_owned(),
        fields: record.content.fields.clone().into_iter().collect(),
        secret_fields: record.content.secret_fields.clone(),
        error: kernel.open_config(key, record).error.clone(),
    })
}

async fn report_of(kernel: &Kernel, member: u64, address: &str) -> Option<ConfigReport> {
    let request = Request::get("/v1/config").body(Body::empty()).ok()?;
    let answer = forward_request(kernel, member, address, request)
        .await
        .ok()?;
    let bytes = axum::body::to_bytes(answer.into_body(), MAX_REPORT_BYTES).await;
    serde_json::from_slice(&bytes.ok()?).ok()
}

/// Changes some fields of an entry, or deletes it. Repeating a request changes nothing.
pub(crate) async fn change(
    Shared(kernel): Shared<Kernel>,
    Extension(who): Extension<Requester>,
    body: Bytes,
) -> HttpResult {
    let request: ConfigRequest = parse(&body)?;
    let (kind, key) = (request.kind, request.kind.key(&request.name));
    let refused = |message: String| {
        HttpError::new(
            StatusCode::CONFLICT,
            Code::ConfigRefused,
            format!("invalid {}: {message}", kind.name()),
            "`kelson config set --help` lists the fields",
        )
    };
    validate_name(kind, &request.name).map_err(refused)?;
    let state = read_consistency::state(&kernel, ReadConsistency::Linearizable).await?;
    let record = state.config.get(&key).cloned();
    let before = record.as_ref().map(|it| kernel.open_config(&key, it));
    let mut after = None;
    if !request.delete {
        let (request, before) = (request.clone(), before.clone().zip(record.clone()));
        let merged = blocking(move || merge(&request, before)).await;
        after = Some(
            merged
                .map_err(|it| HttpError::unavailable(it.to_string()))?
                .map_err(refused)?,
        );
    }
    if after.as_ref() == before.as_deref() {
        return reply(ConfigAnswer { changed: false });
    }
    store(
        &kernel,
        (&who, request.principal),
        (kind, &request.name),
        record.as_ref(),
        after,
    )
    .await?;
    reply(ConfigAnswer { changed: true })
}

fn merge(
    request: &ConfigRequest,
    before: Option<(Arc<ConfigValues>, ConfigRecord)>,
) -> Result<ConfigValues, String> {
    let mut values = ConfigValues::default();
    if let Some((before, record)) = before {
        let keeps_secrets = record
            .content
            .secret_fields
            .iter()
            .any(|it| !request.fields.contains_key(it));
        if let Some(error) = before.error.clone().filter(|_| keeps_secrets) {
            return Err(error);
        }
        values.fields.clone_from(&before.fields);
    }
    for (field, value) in &request.fields {
        set_field(request.kind, &mut values, field, value)?;
    }
    if serde_json::to_vec(&values).is_ok_and(|it| it.len() > MAX_VALUE) {
        return Err(format!("its fields exceed {MAX_VALUE} bytes"));
    }
    validate(request.kind, &request.name, &values).map(|()| values)
}

async fn store(
    kernel: &Kernel,
    (who, principal): (&Requester, Principal),
    (kind, name): (ConfigKind, &str),
    before: Option<&ConfigRecord>,
    values: Option<ConfigValues>,
) -> Result<(), HttpError> {
    let content = match values {
        Some(values) => Some(
            seal(kernel, kind, name, values)
                .await
                .map_err(HttpError::unavailable)?,
        ),
        None => None,
    };
    let command = Command::SetConfig(SetConfig {
        key: kind.key(name),
        replaces: before.map(|it| it.version),
        content: content.map(Arc::new),
    });
    require_success(kernel.propose_for(who, principal, command).await).map(drop)
}

/// Re-encrypts the entries that need a secret key, before it is dropped.
pub(super) async fn reencrypt(
    kernel: &Kernel,
    who: &Requester,
    principal: &Principal,
    key_id: &str,
) -> Result<(), HttpError> {
    let state = read_consistency::state(kernel, ReadConsistency::Linearizable).await?;
    for (key, record) in state.config.clone() {
        let values = ConfigValues::clone(&kernel.open_config(&key, &record));
        if record.content.key_id == key_id
            && values.error.is_none()
            && let Some(entry) = ConfigKind::split_key(&key)
        {
            store(
                kernel,
                (who, principal.clone()),
                entry,
                Some(&record),
                Some(values),
            )
            .await?;
        }
    }
    Ok(())
}
