//! Error responses, in the format of the API.

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use kelson_model::code::Code;
use kelson_model::request::Refusal;
use kelson_model::view::ErrorReport;

#[derive(Debug, Clone)]
pub(crate) struct WebError {
    status: StatusCode,
    code: Code,
    message: String,
    hint: &'static str,
}

impl WebError {
    pub(crate) fn new(status: StatusCode, code: Code, message: impl ToString) -> Self {
        Self {
            status,
            code,
            message: message.to_string(),
            hint: "",
        }
    }

    pub(crate) fn invalid(message: impl ToString) -> Self {
        Self::new(StatusCode::BAD_REQUEST, Code::UnreadableRequest, message)
    }

    pub(crate) fn unavailable(message: impl ToString) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, Code::Unavailable, message)
    }

    pub(crate) fn login_failed(message: impl ToString) -> Self {
        Self::new(StatusCode::FORBIDDEN, Code::Unauthenticated, message)
    }

    pub(crate) fn with_hint(self, hint: &'static str) -> Self {
        Self { hint, ..self }
    }
}

impl IntoResponse for WebError {
    fn into_response(self) -> Response {
        let error = Refusal {
            code: self.code.into(),
            message: self.message,
            hint: self.hint.to_owned(),
        };
        (self.status, Json(ErrorReport { error })).into_response()
    }
}
