//! The routes of `exec` and `port-forward`.
//!
//! *Guarantees:* the agent receives a request only after its audit row is committed. Repeated
//! connections to one port share a row for a minute, so that they do not flood the audit log.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Extension;
use axum::extract::{Query, State as Shared};
use axum::http::{StatusCode, Uri};
use kelson_model::access::Role;
use kelson_model::code::Code;
use kelson_model::id::TaskId;
use kelson_model::principal::Principal;
use kelson_model::text;
use kelson_proto::v1::{self, stream_request::Request};
use kelson_state::authz::{AccessScope, Requester};
use kelson_state::command::{Command, RecordTaskAccess, TaskTool};
use parking_lot::{Mutex, MutexGuard};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::tokens::require_success;
use crate::api::auth::revocation::AccessPermit;
use crate::api::http::{HttpError, HttpResult};
use crate::api::read_consistency;
use crate::api::read_consistency::ReadConsistency;
use crate::api::websocket::{Handshake, refusal_of};
use crate::handle::kernel::Kernel;

/// Bytes of a program or port that the audit log keeps.
const TARGET_BYTES: usize = 256;
/// How long an audit row covers further connections.
const AUDIT_INTERVAL: Duration = Duration::from_secs(60);

/// A user, their address, a task and a port.
type Forward = (Principal, Option<IpAddr>, TaskId, String);

/// The forwards that this member has audited recently; clones share them.
#[derive(Clone, Default)]
pub(crate) struct AuditedForwards(Arc<Mutex<BTreeMap<Forward, Instant>>>);

impl AuditedForwards {
    fn recent(&self) -> MutexGuard<'_, BTreeMap<Forward, Instant>> {
        let mut all = self.0.lock();
        all.retain(|_, audited| audited.elapsed() < AUDIT_INTERVAL);
        all
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ExecQuery {
    task: String,
    /// A JSON array of strings.
    command: String,
    #[serde(default)]
    tty: bool,
    columns: Option<u16>,
    rows: Option<u16>,
    term: Option<String>,
    actor: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ForwardQuery {
    task: String,
    port: String,
    actor: Option<String>,
}

/// A parsed request.
struct Access {
    task: TaskId,
    tool: TaskTool,
    target: String,
    /// Names the user where there is no authentication.
    actor: Option<String>,
    request: Request,
    /// Absent if each request gets its own audit row.
    audited: Option<AuditedForwards>,
}

fn query<T: DeserializeOwned>(uri: &Uri) -> Result<T, HttpError> {
    let query = Query::try_from_uri(uri).map(|Query(query)| query);
    query.map_err(|error| HttpError::bad_request(error.body_text()))
}

fn task_id(text: &str) -> Result<TaskId, HttpError> {
    text.parse::<TaskId>()
        .map_err(|error| HttpError::bad_request(error.to_string()))
}

pub(crate) async fn exec(
    Shared(kernel): Shared<Kernel>,
    Extension(who): Extension<Requester>,
    uri: Uri,
    handshake: Handshake,
) -> HttpResult {
    let query: ExecQuery = query(&uri)?;
    let task = task_id(&query.task)?;
    let command: Vec<String> = serde_json::from_str(&query.command).unwrap_or_default();
    let Some(program) = command.first().filter(|it| !it.is_empty()) else {
        return Err(HttpError::bad_request(
            r#"`command` must be a JSON array of strings, such as ["ls","-l"]"#,
        ));
    };
    let terminal = query.tty.then(|| v1::Terminal {
        columns: query.columns.unwrap_or(80).into(),
        rows: query.rows.unwrap_or(24).into(),
        name: query.term.unwrap_or_else(|| "xterm".to_owned()),
    });
    let access = Access {
        task,
        tool: TaskTool::Exec,
        audited: None,
        target: program.clone(),
        actor: query.actor,
        request: Request::Exec(v1::ExecRequest {
            task: task.0,
            command,
            terminal,
        }),
    };
    open(kernel, who, access, handshake).await
}

pub(crate) async fn port_forward(
    Shared(kernel): Shared<Kernel>,
    Extension(audited): Extension<AuditedForwards>,
    Extension(who): Extension<Requester>,
    uri: Uri,
    handshake: Handshake,
) -> HttpResult {
    let ForwardQuery { task, port, actor } = query(&uri)?;
    let task = task_id(&task)?;
    let access = Access {
        task,
        tool: TaskTool::PortForward,
        audited: Some(audited),
        target: port.clone(),
        actor,
        request: Request::Forward(v1::ForwardRequest { task: task.0, port }),
    };
    open(kernel, who, access, handshake).await
}

async fn open(kernel: Kernel, who: Requester, access: Access, handshake: Handshake) -> HttpResult {
    let state = read_consistency::state(&kernel, ReadConsistency::Linearizable).await?;
    let task = state
        .tasks
        .get(access.task)
        .filter(|it| !it.state().is_terminal());
    let Some((agent, object)) = task.map(|it| (it.agent(), it.object().clone())) else {
        let message = format!("task {} does not exist or has exited", access.task);
        let hint = "see `kelson tasks`";
        return Err(HttpError::new(
            StatusCode::NOT_FOUND,
            Code::NoSuchTask,
            message,
            hint,
        ));
    };
    let place = AccessScope::In(object.namespace.clone());
    let target = text::truncate(&access.target, TARGET_BYTES);
    let record = Command::RecordTaskAccess(RecordTaskAccess {
        task: access.task,
        object,
        tool: access.tool,
        target: target.clone(),
    });
    let principal = Principal::new(access.actor.as_deref().unwrap_or("anonymous"), "api");
    let forward = (
        who.principal(principal.clone()),
        who.from(),
        access.task,
        target,
    );
    let audited = access.audited.as_ref();
    if audited.is_some_and(|it| it.recent().contains_key(&forward)) {
        // The rules may have changed while this member caught up.
        let allowed = kernel.allow(&who, &[Role::Operator], &place);
        allowed.map_err(|refusal| HttpError::from_refusal(StatusCode::FORBIDDEN, refusal))?;
    } else {
        require_success(kernel.propose_for(&who, principal, record).await)?;
        if let Some(audited) = audited {
            audited.recent().insert(forward, Instant::now());
        }
    }
    let stream = kernel.open_stream(agent, access.request).await;
    let permit = AccessPermit {
        kernel,
        who,
        roles: &[Role::Operator],
        place,
    };
    Ok(handshake.serve(stream.map_err(refusal_of), permit))
}
