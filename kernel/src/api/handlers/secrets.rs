//! Serves secret values to agents and namespace administrators, and manages the cluster's secret
//! keys.
//!
//! *Guarantees:* an agent gets only the secrets of its own tasks. A value is always encrypted for
//! the recipient's key. Disclosures to users and requested key changes are audited before they
//! happen.

use axum::Extension;
use axum::body::Bytes;
use axum::extract::State as Shared;
use axum::http::StatusCode;
use kelson_model::access::Role;
use kelson_model::code::Code;
use kelson_model::id::TaskId;
use kelson_model::object::is_valid_name;
use kelson_model::principal::Principal;
use kelson_model::secret::{KeysChange, KeysRequest, SecretName, ShowAnswer, ShowRequest, key_id};
use kelson_proto::v1;
use kelson_state::assignment::secret_of;
use kelson_state::authz::{AccessScope, Requester};
use kelson_state::command::{Command, RecordAudit};
use kelson_trust::{AgeKey, Keyring, Secret, SecretError, encrypt};
use tonic::{Request, Response, Status};

use super::tokens::{parse, require_success};
use crate::api::auth::access_control::deny;
use crate::api::http::{HttpError, HttpResult, reply};
use crate::api::read_consistency;
use crate::api::read_consistency::ReadConsistency;
use crate::handle::kernel::Kernel;
use crate::replication::secret_keys::replicated_keys;
use crate::replication::workload_ca::reseal;
use kelson_kernel_runtime::blocking::blocking;

/// The gRPC service from which agents fetch secrets.
pub(crate) struct SecretService(pub(crate) Kernel);

#[tonic::async_trait]
impl v1::secrets_server::Secrets for SecretService {
    async fn get(
        &self,
        request: Request<v1::SecretRequest>,
    ) -> Result<Response<v1::WrappedSecret>, Status> {
        let Self(kernel) = self;
        let who = request.extensions().get::<Requester>().cloned();
        let who = who.unwrap_or(Requester::Anonymous(None));
        let params = request.into_inner();
        let task = TaskId(params.task);
        // This member may not know yet that the agent was marked gone.
        let caught_up = kernel.member().read_barrier().await;
        caught_up.map_err(|error| Status::unavailable(error.to_string()))?;
        let of = |agent| secret_of(&kernel.state(), agent, task, &params.name);
        let named = match &who {
            Requester::Local => of(None),
            Requester::Known(known) => known.agent().and_then(|agent| of(Some(agent))),
            Requester::Anonymous(_) => None,
        };
        let Some((secret, digest)) = named else {
            let message =
                format!("{task} is not an active task of this agent that uses this secret");
            return Err(deny(kernel, &who, "/kelson.v1.Secrets/Get", message));
        };
        let value = kernel.open_secret(&secret, &digest).await.map_err(|why| {
            let message = format!("at {}, {why}", kernel.config().identity.member);
            match why.is_transient() {
                true => Status::unavailable(message),
                false => Status::failed_precondition(message),
            }
        })?;
        let wrapped = blocking(move || encrypt(&secret, &value, &[params.recipient])).await;
        let wrapped = wrapped.map_err(|error| Status::internal(error.to_string()))?;
        let file = wrapped.map_err(|error| Status::invalid_argument(error.to_string()))?;
        Ok(Response::new(v1::WrappedSecret { file }))
    }
}

fn refused(message: impl Into<String>, hint: &str) -> HttpError {
    HttpError::new(StatusCode::CONFLICT, Code::SecretRefused, message, hint)
}

/// Authorizes an operation and commits its audit record.
async fn authorize_and_audit(
    kernel: &Kernel,
    who: &Requester,
    principal: Principal,
    action: RecordAudit,
) -> Result<(), HttpError> {
    let action = Command::RecordAudit(action);
    require_success(kernel.propose_for(who, principal, action).await).map(drop)
}

/// Re-encrypts a secret file for the user's key.
pub(crate) async fn show(
    Shared(kernel): Shared<Kernel>,
    Extension(who): Extension<Requester>,
    body: Bytes,
) -> HttpResult {
    let params: ShowRequest = parse(&body)?;
    let secret = params.secret;
    if !is_valid_name(&secret.name) {
        return Err(HttpError::bad_request("invalid secret name"));
    }
    let action = RecordAudit::ShowSecret(secret.clone());
    authorize_and_audit(&kernel, &who, params.principal, action).await?;
    let ring = kernel.keys().ring();
    let wrapped = blocking(move || {
        let value = ring.open(&secret, params.file.as_bytes());
        let file = value.and_then(|value| encrypt(&secret, &value, &[params.recipient]));
        file.map_err(|error| format!("cannot decrypt the secret {secret}: {error}"))
    });
    let wrapped = wrapped.await;
    let file = wrapped.map_err(|error| HttpError::unavailable(error.to_string()))?;
    let file = file.map_err(|message| refused(message, "see docs/gitops/secrets.md"))?;
    reply(ShowAnswer { file })
}

/// Lists the keys once a majority holds them. Generates the first key if there is none.
pub(crate) async fn keys(Shared(kernel): Shared<Kernel>) -> HttpResult {
    reply(
        replicated_keys(&kernel)
            .await
            .map_err(HttpError::unavailable)?,
    )
}

/// Creates or drops a key and lists the resulting keys.
pub(crate) async fn change(
    Shared(kernel): Shared<Kernel>,
    Extension(who): Extension<Requester>,
    body: Bytes,
) -> HttpResult {
    let KeysRequest { principal, change } = parse(&body)?;
    // Authorize first, so that errors do not reveal which secrets are in use.
    if let Err(refusal) = kernel.allow(&who, &[Role::Admin], &AccessScope::ClusterWide) {
        kernel.record_denial(&who, "/v1/secrets/keys", &refusal);
        return Err(HttpError::from_refusal(StatusCode::FORBIDDEN, refusal));
    }
    let changed = match change {
        KeysChange::New => {
            if kernel.keys().ring().keys().len() >= Keyring::MAX_KEYS {
                let message = format!("a cluster is limited to {} keys", Keyring::MAX_KEYS);
                return Err(refused(message, "keep using the newest key"));
            }
            let key = AgeKey::generate();
            authorize_and_audit(
                &kernel,
                &who,
                principal,
                RecordAudit::CreateKey(key_id(&key.public())),
            )
            .await?;
            kernel.change_keys(|ring| ring.add(key)).await
        }
        KeysChange::Drop { key, anyway } => {
            ensure_key_droppable(&kernel, &key, anyway).await?;
            super::config::reencrypt(&kernel, &who, &principal, &key).await?;
            reseal(&kernel).await.map_err(HttpError::unavailable)?;
            authorize_and_audit(&kernel, &who, principal, RecordAudit::DropKey(key.clone()))
                .await?;
            kernel.change_keys(move |ring| ring.drop_key(&key)).await
        }
    };
    changed.map_err(HttpError::unavailable)?;
    keys(Shared(kernel)).await
}

/// Refuses to drop the newest key, or the only key that decrypts a secret in use.
async fn ensure_key_droppable(kernel: &Kernel, key: &str, anyway: bool) -> Result<(), HttpError> {
    let ring = kernel.keys().ring();
    let keys = ring.keys();
    if !keys.iter().any(|known| known.key == key) {
        let hint = "`kelson secret keys` lists them";
        return Err(refused("the cluster has no such key", hint));
    }
    if keys.last().is_some_and(|newest| newest.key == key) {
        let hint = "create a new key first: kelson secret rotate --new-key";
        return Err(refused("this is the newest key", hint));
    }
    if anyway {
        return Ok(());
    }
    let state = read_consistency::state(kernel, ReadConsistency::Linearizable).await?;
    if let Some((owner, _)) = state.acme.iter().find(|(_, it)| it.key_id == key) {
        let message = format!("the ACME key of {owner} is still encrypted with this key");
        return Err(refused(
            message,
            "retry in a few seconds, or once its certificate is renewed",
        ));
    }
    let failed = |error: &dyn ToString| HttpError::unavailable(error.to_string());
    let used = blocking(move || state.secrets_in_use()).await;
    let mut files: Vec<(SecretName, Vec<u8>)> = Vec::new();
    let mut without = Keyring::clone(&ring);
    without.drop_key(key);
    for (secret, digest) in used.map_err(|error| failed(&error))? {
        let file = kernel.secret_file(&digest).await;
        files.push((secret, file.map_err(|error| failed(&error))?));
    }
    let dependent = blocking(move || {
        files.into_iter().find(|(secret, file)| {
            // A secret that a fleet shares has the name of an enclosing namespace.
            let opens = matches!(ring.open(secret, file), Ok(_) | Err(SecretError::WrongName));
            opens && without.open(secret, file) == Err(SecretError::NoKey)
        })
    });
    match dependent.await.map_err(|error| failed(&error))? {
        Some((secret, _)) => Err(refused(
            format!("the secret {secret} is in use, and no other key decrypts it"),
            "run `kelson secret rotate` in its repository, commit, and wait for the rollouts",
        )),
        None => Ok(()),
    }
}

/// Receives another member's keyring.
pub(crate) async fn receive_keyring(Shared(kernel): Shared<Kernel>, body: Bytes) -> HttpResult {
    let text = serde_json::from_slice::<String>(&body)
        .ok()
        .map(Secret::new);
    let ring = text.and_then(|text| Keyring::from_text(&text));
    let ring = ring.ok_or_else(|| HttpError::bad_request("invalid keys"))?;
    kernel
        .merge_keys(ring)
        .await
        .map_err(HttpError::unavailable)?;
    reply(true)
}
