//! Streams a dump from its store. A trailer reports an early end.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use axum::Extension;
use axum::body::{Body, Bytes};
use axum::extract::State as Shared;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use axum::response::IntoResponse;
use futures_util::stream::{self, BoxStream, StreamExt as _};
use http_body::Frame;
use kelson_model::code::Code;
use kelson_model::principal::Principal;
use kelson_model::request::Refusal;
use kelson_state::authz::Requester;
use kelson_state::command::{Command, RecordAudit};

use super::logs::TRAILER;
use super::tokens::require_success;
use crate::api::http::{HttpError, HttpResult, QueryParams};
use crate::handle::kernel::Kernel;

fn refusal(message: String) -> Refusal {
    Refusal {
        code: Code::BackupRefused.into(),
        message,
        hint: "see `kelson backup list`".to_owned(),
    }
}

pub(crate) async fn read(
    Shared(kernel): Shared<Kernel>,
    Extension(who): Extension<Requester>,
    params: QueryParams,
    headers: HeaderMap,
) -> HttpResult {
    let (Some(namespace), Some(store), Some(id)) =
        (params.namespace()?, &params.store, &params.backup)
    else {
        return Err(HttpError::bad_request(
            "`namespace`, `store` and `backup` are required",
        ));
    };
    let refused = |why| HttpError::from_refusal(StatusCode::CONFLICT, refusal(why));
    let listed = kernel.list_backups(&namespace, store, None).await;
    let backup = listed
        .map_err(refused)?
        .items
        .into_iter()
        .find(|it| it.id == *id);
    let backup = backup.filter(|it| it.file.is_some());
    let backup = backup.ok_or_else(|| refused(format!("the store {store} has no dump {id:.8}")))?;
    let audit = Command::RecordAudit(RecordAudit::ReadDump(backup.object.clone()));
    let principal = Principal::new("somebody", "api");
    require_success(kernel.propose_for(&who, principal, audit).await)?;
    let (first, rest) = kernel.open_dump(&backup).await.map_err(refused)?;
    let accepted = headers.get(header::TE).and_then(|it| it.to_str().ok());
    let has_trailers = accepted.is_some_and(|it| it.contains("trailers"));
    let rest = stream::unfold(Some(rest), move |rest| async move {
        let rest = rest?;
        match rest.recv().await {
            Ok(chunk) => Some((Ok(Frame::data(chunk?)), Some(rest))),
            Err(error) => Some((interrupt(&error.message, has_trailers), None)),
        }
    });
    let frames = stream::iter([Ok(Frame::data(first))]).chain(rest);
    let content = (header::CONTENT_TYPE, "application/octet-stream");
    let body = Body::new(Frames(frames.boxed()));
    Ok(([content, (header::TRAILER, TRAILER)], body).into_response())
}

/// Without a trailer, the response is aborted: a clean end would look like a complete dump.
fn interrupt(why: &str, has_trailers: bool) -> io::Result<Frame<Bytes>> {
    let refusal = refusal(format!("the dump is incomplete: {why}"));
    match HeaderValue::from_bytes(serde_json::json!(refusal).to_string().as_bytes()) {
        Ok(value) if has_trailers => {
            let name = HeaderName::from_static(TRAILER);
            Ok(Frame::trailers(HeaderMap::from_iter([(name, value)])))
        }
        Ok(_) | Err(_) => Err(io::Error::other(refusal.message)),
    }
}

struct Frames(BoxStream<'static, io::Result<Frame<Bytes>>>);

impl http_body::Body for Frames {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        self.0.poll_next_unpin(context)
    }
}
