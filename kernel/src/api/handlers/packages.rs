//! `/v1/packages`: the built-in catalog, the instances of a source, and installs.
//!
//! An install changes no state. It becomes a commit, which is audited when its source accepts it.

use axum::Extension;
use axum::body::Bytes;
use axum::extract::State as Shared;
use axum::http::{StatusCode, Uri};
use axum::response::IntoResponse;
use kelson_state::authz::Requester;

use super::git::{LISTINGS, RENDERINGS};
use super::sources::SourceQuery;
use super::{frameworks, git, tokens};
use crate::api::git_port::Repositories;
use crate::api::http::{HttpError, HttpResult, list, offload, reply};
use crate::api::package_port::{InstallReport, InstallRequest};
use crate::handle::kernel::Kernel;

/// Largest body of a request.
pub(crate) const MAX_BODY: usize = 256 << 10;
const MAX_OPTIONS: usize = 100;

pub(crate) async fn catalog(Extension(port): Extension<Repositories>) -> HttpResult {
    offload(move || {
        let port = port.as_deref();
        let port = port.ok_or_else(|| HttpError::unavailable("this member has no catalog"))?;
        list("PackageList", port.catalog())
    })
    .await
}

pub(crate) async fn instances(
    Shared(kernel): Shared<Kernel>,
    Extension(port): Extension<Repositories>,
    Extension(who): Extension<Requester>,
    uri: Uri,
) -> HttpResult {
    let SourceQuery { source } = git::parse(&uri)?;
    let installed = git::run(&kernel, &port, who, source, &LISTINGS, |port, call| {
        port.instances(call)
    });
    reply(installed.await?)
}

pub(crate) async fn plan(
    Shared(kernel): Shared<Kernel>,
    Extension(port): Extension<Repositories>,
    Extension(who): Extension<Requester>,
    body: Bytes,
) -> HttpResult {
    reply(run(&kernel, &port, who, &body, true).await?)
}

pub(crate) async fn install(
    Shared(kernel): Shared<Kernel>,
    Extension(port): Extension<Repositories>,
    Extension(who): Extension<Requester>,
    body: Bytes,
) -> HttpResult {
    let report = run(&kernel, &port, who, &body, false).await?;
    if report.commit.is_none() && report.patch.is_none() {
        return Ok((StatusCode::UNPROCESSABLE_ENTITY, axum::Json(report)).into_response());
    }
    reply(report)
}

async fn run(
    kernel: &Kernel,
    port: &Repositories,
    who: Requester,
    body: &[u8],
    is_dry_run: bool,
) -> Result<InstallReport, HttpError> {
    let request: InstallRequest = tokens::parse(body)?;
    if request.set.len() > MAX_OPTIONS {
        let message = format!("`set` has more than {MAX_OPTIONS} options");
        return Err(HttpError::bad_request(message));
    }
    frameworks::wait_for_built_ins(kernel).await?;
    let source = request.source.clone();
    let report = git::run(kernel, port, who, source, &RENDERINGS, |port, call| {
        port.install(call, request, is_dry_run)
    });
    let mut report = report.await?;
    if let Some(plan) = &mut report.plan {
        git::add_agents(plan, &kernel.state());
    }
    Ok(report)
}
