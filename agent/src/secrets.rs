//! Fetches a task's secrets from the kernel and passes them to its shim.
//!
//! *Flow:* they are requested when the task is prepared, encrypted to a key that this process
//! generated. The shim receives them as its standard input; see `shim/src/secrets.rs`. They stay in
//! memory until the task terminates, so that it can restart without the kernel.
//! *Guarantees:* no value is written to disk or included in an error.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use kelson_agent_core::TaskOrder;
use kelson_model::id::TaskId;
use kelson_model::secret::SecretName;
use kelson_proto::v1::SecretRequest;
use kelson_proto::v1::secrets_client::SecretsClient;
use kelson_trust::{AgeKey, Plaintext};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};
use tonic::Code;
use tonic::transport::Channel;

use crate::connection::retry_backoff;
use kelson_shim::SecretBundle;

/// The total time allowed for fetching a secret.
const FETCH_TIMEOUT: Duration = Duration::from_secs(60);
/// A request without a reply for this long is retried.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum number of concurrent requests per namespace. Namespaces share no limit, so hung requests
/// do not block other tenants.
const MAX_FETCHES_PER_NAMESPACE: usize = 8;

/// Fetches secrets, and keeps them for shims that are yet to be started.
#[derive(Debug)]
pub(crate) struct Secrets {
    channel: Channel,
    key: AgeKey,
    /// The concurrency limit of each namespace that has a request in flight.
    fetches: Mutex<BTreeMap<String, Weak<Semaphore>>>,
    staged: Mutex<BTreeMap<TaskId, SecretBundle>>,
}

impl Secrets {
    pub(crate) fn new(channel: Channel) -> Self {
        Self {
            channel,
            key: AgeKey::generate(),
            fetches: Mutex::default(),
            staged: Mutex::default(),
        }
    }

    fn staged(&self) -> MutexGuard<'_, BTreeMap<TaskId, SecretBundle>> {
        self.staged.lock()
    }

    fn namespace_limit(&self, namespace: &str) -> Arc<Semaphore> {
        let mut all = self.fetches.lock();
        all.retain(|_, fetches| fetches.strong_count() > 0);
        let known = all.get(namespace).and_then(Weak::upgrade);
        let fetches = known.unwrap_or_else(|| Arc::new(Semaphore::new(MAX_FETCHES_PER_NAMESPACE)));
        all.insert(namespace.to_owned(), Arc::downgrade(&fetches));
        fetches
    }

    /// Stores a task's secrets until it terminates.
    pub(crate) fn stage(&self, task: TaskId, bundle: SecretBundle) {
        self.staged().insert(task, bundle);
    }

    /// Copies a task's staged secrets.
    pub(crate) fn copy(&self, task: TaskId) -> Option<SecretBundle> {
        self.staged().get(&task).cloned()
    }

    /// Takes a task's staged secrets.
    pub(crate) fn take(&self, task: TaskId) -> Option<SecretBundle> {
        self.staged().remove(&task)
    }

    /// Fetches a secret that a task references, retrying transient errors.
    ///
    /// # Errors
    /// A human-readable message.
    pub(crate) async fn get(&self, order: &TaskOrder, name: &str) -> Result<Plaintext, String> {
        let describe = |what: &dyn std::fmt::Display| format!("the secret '{name}': {what}");
        let secret = SecretName {
            namespace: order.namespace.parse().map_err(|error| describe(&error))?,
            name: name.to_owned(),
        };
        let request = SecretRequest {
            task: order.original().0,
            name: name.to_owned(),
            recipient: self.key.public(),
        };
        let (mut backoff, mut left) = (retry_backoff(), FETCH_TIMEOUT);
        let fetches = self.namespace_limit(&order.namespace);
        loop {
            let permit = fetches.acquire().await;
            // The wait for a permit does not count against the timeout.
            let begun = Instant::now();
            let mut client = SecretsClient::new(self.channel.clone());
            let answer = timeout(REQUEST_TIMEOUT, client.get(request.clone())).await;
            drop(permit);
            let why = match answer {
                Ok(Ok(wrapped)) => {
                    let opened = self.key.open(&secret, wrapped.get_ref().file.as_bytes());
                    return opened.map_err(|error| describe(&error));
                }
                Ok(Err(status)) if is_permanent(status.code()) => {
                    return Err(describe(&status.message()));
                }
                Ok(Err(status)) => status.message().to_owned(),
                Err(_) => "the kernel does not respond".to_owned(),
            };
            tracing::info!(%secret, why, "a secret could not be fetched");
            sleep(backoff.next_delay()).await;
            left = left.saturating_sub(begun.elapsed());
            if left.is_zero() {
                return Err(describe(&why));
            }
        }
    }
}

/// Whether a retry would fail in the same way.
pub(crate) fn is_permanent(code: Code) -> bool {
    matches!(
        code,
        Code::FailedPrecondition
            | Code::InvalidArgument
            | Code::PermissionDenied
            | Code::Unimplemented
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn hung_requests_in_one_namespace_do_not_block_another() {
        let secrets = Secrets::new(Channel::from_static("http://127.0.0.1:1").connect_lazy());
        let shop = secrets.namespace_limit("shop");
        assert_eq!(
            shop.forget_permits(MAX_FETCHES_PER_NAMESPACE),
            MAX_FETCHES_PER_NAMESPACE
        );
        assert_eq!(secrets.namespace_limit("shop").available_permits(), 0);
        assert_eq!(
            secrets.namespace_limit("bank").available_permits(),
            MAX_FETCHES_PER_NAMESPACE
        );
    }
}
