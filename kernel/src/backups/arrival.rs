//! Probes the backup stores of an Environment that is arriving from another cluster.
//!
//! *Caveats*: the secrets of a store that moves too are not here before the switch. Its probe shows
//! that the S3 server answers, or that the directory has a repository, but not which one.

use kelson_model::cluster_move::MovingStore;
use kelson_model::id::AgentId;
use kelson_restic::{Access, Error, ErrorKind, Job, Operation};
use tokio::time::timeout;

use super::repositories::PROBE_TIMEOUT;
use crate::handle::kernel::Kernel;

/// Stands for the secrets of a store that this cluster does not have yet.
const PLACEHOLDER: &str = "kelson-probe";

impl Kernel {
    /// Checks that an agent could continue the backups of an arriving Environment.
    ///
    /// # Errors
    /// It cannot reach the store, or does not find the source's repository there.
    pub(crate) async fn probe_arriving_store(
        &self,
        source: &str,
        store: &MovingStore,
        agent: AgentId,
    ) -> Result<(), String> {
        let (namespace, name) = (&store.key.namespace, &store.key.name);
        let is_declared = self.state().backup_store(namespace, name).is_ok();
        let mut access = match is_declared {
            true => self.backup_access(namespace, name).await?,
            false => self.access_without_secrets(source, store)?,
        };
        // A store with another URL in this cluster is meant to have another repository.
        if access.location == store.location && store.repository.is_some() {
            access.is_used = true;
            access.expected.id.clone_from(&store.repository);
        }
        let is_directory = access.location.starts_with("file://");
        let job = Job::Run(access, Operation::Probe);
        let error = match timeout(PROBE_TIMEOUT, self.run_job(agent, &job, drop)).await {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(error)) => error,
            Err(_) => Error::failed(format!("no result within {PROBE_TIMEOUT:?}")),
        };
        let is_from_placeholder = match is_directory {
            true => error.kind == ErrorKind::WrongKey,
            // Servers reject unknown keys in many ways.
            false => ![ErrorKind::Unreachable, ErrorKind::NotInstalled].contains(&error.kind),
        };
        match is_from_placeholder && !is_declared {
            true => Ok(()),
            false => Err(self.on_agent(agent, &error)),
        }
    }

    fn access_without_secrets(&self, source: &str, store: &MovingStore) -> Result<Access, String> {
        let tenancy = self.state().tenancy(source);
        let tenancy = tenancy.ok_or_else(|| format!("{source} is not declared"))?;
        if let Some(why) = tenancy.backup_denial(&store.location) {
            return Err(why);
        }
        let (key, secret) = (&store.key, || PLACEHOLDER.to_owned());
        let mut access = Access {
            store: key.name.clone(),
            region: store.region.clone(),
            ca: store.ca.clone(),
            access_key: secret(),
            secret_key: secret(),
            ..Access::new(key.namespace.clone(), store.location.clone(), secret())
        };
        access.expected.owner = format!("{}/{} -n {}", key.kind, key.name, key.namespace);
        Ok(access)
    }
}
