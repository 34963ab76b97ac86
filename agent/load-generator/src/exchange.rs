//! One API request that must succeed.

use http::{Request, StatusCode};
use kelson_trust::{DialError, HttpClient};

use crate::error::FleetError;

/// Maximum size of a response.
const MAX_RESPONSE_BYTES: usize = 64 << 20;

/// Sends a request and returns the response body.
///
/// # Errors
/// The connection fails, or the status is not 200.
pub async fn exchange(
    client: &HttpClient,
    method: &str,
    path: &str,
    body: String,
) -> Result<String, FleetError> {
    let request = Request::builder().method(method).uri(path);
    let request = request.body(body.into()).map_err(std::io::Error::other)?;
    let response = client.fetch(request, MAX_RESPONSE_BYTES).await;
    let response = response.map_err(|error| match error.find::<DialError>() {
        Some(error) => FleetError::Unreachable(error.clone()),
        None => FleetError::Io(error.into()),
    })?;
    let answer = String::from_utf8_lossy(response.body()).into_owned();
    if response.status() == StatusCode::OK {
        Ok(answer)
    } else {
        Err(FleetError::Refused(format!(
            "the request was rejected: {answer}"
        )))
    }
}
