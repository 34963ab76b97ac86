//! The client with which a member reads another cluster.
//!
//! *Guarantees*: the token is sent only to a member whose CA has the fingerprint in that token. No
//! request changes the other cluster, so a reader's token is enough.

use std::time::Duration;

use axum::body::Bytes;
use axum::http::{HeaderValue, Method, Request, header};
use kelson_model::config::{ConfigKind, ConfigValues};
use kelson_model::object::is_valid_name;
use kelson_model::ownership::{ClusterReport, REPORT_PATH, SELF_FIELD};
use kelson_state::clusters::misnamed;
use kelson_trust::{Addresses, ClientTls, Dialer, HttpClient, Protocol, Redactor, Token};
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use crate::handle::kernel::Kernel;

/// Long enough to pass over two members that do not answer.
const TIMEOUT: Duration = Duration::from_secs(8);
const MAX_ANSWER_BYTES: usize = 32 << 20;

/// Checks an entry of kind `cluster`.
pub(super) fn validate_cluster(name: &str, values: &ConfigValues) -> Result<(), String> {
    if !is_valid_name(name) {
        return Err("the name must be up to 63 of a-z, 0-9 and -".to_owned());
    }
    match values.get(SELF_FIELD) {
        None => ClusterClient::new(name, values).map(drop),
        Some("true") if values.fields.len() == 1 => Ok(()),
        Some(_) => {
            Err("set either `self=true`, which names this cluster, or `url` and `token`".to_owned())
        }
    }
}

/// A client of one other cluster, which keeps its connection alive.
pub(crate) struct ClusterClient {
    name: String,
    dialer: Dialer,
    http: HttpClient,
    authorization: Option<HeaderValue>,
}

impl ClusterClient {
    /// The client of a configured cluster.
    pub(crate) fn of(kernel: &Kernel, name: &str) -> Result<Self, String> {
        let values = kernel.config_entry(ConfigKind::Cluster, name);
        let values = values.ok_or_else(|| "it is not configured here".to_owned())?;
        values.error.clone().map_or(Ok(()), Err)?;
        Self::new(name, &values)
    }

    fn new(name: &str, values: &ConfigValues) -> Result<Self, String> {
        let urls = Vec::from_iter(values.list("url"));
        if urls.is_empty() {
            return Err("`url` is required, unless `self=true` names this cluster".to_owned());
        }
        let addresses = Addresses::new(&urls).map_err(|it| format!("`url`: {it}"))?;
        let (dialer, authorization) = if urls.iter().any(|it| it.starts_with("http://")) {
            if !addresses.iter().all(|it| it.is_loopback()) {
                return Err("`url` must be https://, or http:// for a loopback address".to_owned());
            }
            (Dialer::plain(addresses), None)
        } else {
            let missing = "`token` is required; create a reader's in that cluster";
            let token = values.get("token").ok_or(missing)?.parse::<Token>();
            let token = token.map_err(|it| it.to_string())?;
            if !token.role.is_user_role() {
                return Err("`token` lets a node join; create a reader's instead".to_owned());
            }
            let tls = ClientTls::pinned(&token.ca_fingerprint, Protocol::Http1);
            let tls = tls.map_err(|it| it.to_string())?;
            let bearer = HeaderValue::from_str(&format!("Bearer {}", token.to_line().expose()));
            let mut bearer = bearer.map_err(|it| it.to_string())?;
            bearer.set_sensitive(true);
            (Dialer::secure(addresses, tls), Some(bearer))
        };
        Ok(Self {
            name: name.to_owned(),
            http: dialer.clone().into_http_client(),
            dialer,
            authorization,
        })
    }

    /// A client with a new connection, which tries the next member first.
    pub(crate) fn at_next_member(&self) -> Self {
        self.dialer.skip_preferred();
        Self {
            name: self.name.clone(),
            dialer: self.dialer.clone(),
            http: self.dialer.clone().into_http_client(),
            authorization: self.authorization.clone(),
        }
    }

    /// Reads the cluster's report, and checks that it is that cluster's. `own` is this one's ID.
    pub(crate) async fn report(&self, own: &str) -> Result<ClusterReport, String> {
        let report: ClusterReport = self.call(Method::GET, REPORT_PATH, Vec::new()).await?;
        match &report.name {
            _ if report.id == own => Err(format!(
                "its `url` leads to this cluster; run `kelson config set cluster {} self=true url= \
                 token=`",
                self.name
            )),
            Some(name) if *name != self.name => Err(misnamed(name)),
            Some(_) | None => Ok(report),
        }
    }

    /// Sends a request with a body of JSON, or an empty one.
    pub(crate) async fn call<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Vec<u8>,
    ) -> Result<T, String> {
        let mut request = Request::builder().method(method).uri(path);
        if !body.is_empty() {
            request = request.header(header::CONTENT_TYPE, "application/json");
        }
        if let Some(bearer) = &self.authorization {
            request = request.header(header::AUTHORIZATION, bearer.clone());
        }
        let request = request
            .body(Bytes::from(body))
            .map_err(|it| it.to_string())?;
        let mut redactor = Redactor::default();
        redactor.add_headers(request.headers());
        let response = timeout(TIMEOUT, self.http.fetch(request, MAX_ANSWER_BYTES)).await;
        let late = |_| format!("no answer within {} s", TIMEOUT.as_secs());
        let response = response.map_err(late)?.map_err(|it| it.to_string())?;
        let (status, body) = (response.status().as_u16(), response.body());
        match status {
            200 => serde_json::from_slice(body).map_err(|it| format!("invalid answer: {it}")),
            401 => Err("it does not accept the token, which may have expired".to_owned()),
            _ => Err(format!("it answers {status}{}", redactor.explain(body))),
        }
    }
}
