//! Opens the secrets of a repository, and runs operations on it from any member.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use kelson_model::agent::AgentState;
use kelson_model::backup_spec::BACKUP_STORE;
use kelson_model::backup_status::{Backup, BackupList};
use kelson_model::capability::Capability;
use kelson_model::cluster::CLUSTER;
use kelson_model::feature::Feature;
use kelson_model::id::AgentId;
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::secret::{SecretName, SecretRef};
use kelson_proto::v1::BackupRequest;
use kelson_proto::v1::stream_request::Request;
use kelson_restic::{Access, Error, ErrorKind, Job, Operation, Report, Repository};
use kelson_state::State;
use kelson_state::placement::attribute;
use tokio::time::timeout;

use super::known::{expectation, has_known_damage};
use crate::handle::kernel::Kernel;

/// How many agents are tried, since some may lack restic, a route or a mount.
const MAX_AGENTS: usize = 3;
pub(super) const PROBE_TIMEOUT: Duration = Duration::from_secs(60);
/// A list that makes no progress fails much sooner.
const LIST_TIMEOUT: Duration = Duration::from_secs(30 * 60);
const MAINTENANCE_TIMEOUT: Duration = Duration::from_secs(12 * 3600);

pub(super) fn store_key(namespace: &Namespace, store: &str) -> ObjectKey {
    ObjectKey::new(BACKUP_STORE, namespace.clone(), store)
}

/// The agents that can operate on a store: first `near`, then those whose volumes use it.
pub(super) fn agents_for(state: &State, store: &ObjectKey, near: Option<AgentId>) -> Vec<AgentId> {
    let users = state
        .backup_statuses()
        .filter(|it| it.object.namespace == store.namespace && it.store == store.name);
    let homes = users
        .flat_map(|it| state.volumes_of(&it.object))
        .map(|it| it.agent);
    let all = near
        .into_iter()
        .chain(homes)
        .chain(state.agents.keys().copied());
    // An agent of the previous release would overlook the repositories of volumes.
    let agents = state.agents.values();
    let mut agents = agents.filter(|it| it.state != AgentState::Gone);
    let needed = match state.has(Feature::RepositoryIds)
        && agents.any(|it| attribute(it, Capability::TEMPLATE_V5.attribute).is_some())
    {
        true => Capability::TEMPLATE_V5,
        false => Capability::TEMPLATE_V4,
    };
    let mut seen = BTreeSet::new();
    let able = all.filter_map(|id| state.agents.get(&id)).filter(|it| {
        it.state == AgentState::Ready
            && attribute(it, needed.attribute).is_some()
            && seen.insert(it.id)
    });
    able.map(|it| it.id).take(MAX_AGENTS).collect()
}

/// Whether every node could restore a backup from the repository of a volume.
fn separates_volumes(state: &State) -> bool {
    let mut ready = state
        .agents
        .values()
        .filter(|it| it.state == AgentState::Ready);
    state.has(Feature::RepositoryIds)
        && ready.all(|it| attribute(it, Capability::TEMPLATE_V5.attribute).is_some())
}

/// Marks the snapshots that follow the last verified one of their series. A running or interrupted
/// backup leaves them. A tag would need an exclusive lock, which any crashed restic blocks.
fn mark_unverified(state: &State, oldest_first: &mut [Backup]) {
    let mut passed = BTreeSet::new();
    for backup in oldest_first
        .iter_mut()
        .filter(|it| it.cluster == state.cluster)
    {
        let Some((owner, record)) = state.backups.get_key_value(&backup.object) else {
            continue;
        };
        let names = [Some(backup.slot), None].map(|it| (backup.volume.clone(), it));
        let Some((name, status)) = names.iter().find_map(|it| record.series.get_key_value(it))
        else {
            continue;
        };
        backup.unverified = passed.contains(&(owner, name));
        if status
            .last
            .as_ref()
            .is_some_and(|it| backup.id.starts_with(&it.id))
        {
            passed.insert((owner, name));
        }
    }
}

impl Kernel {
    /// The address and the secrets of a namespace's repository.
    ///
    /// # Errors
    /// The store is missing or forbidden, or one of its secrets cannot be opened.
    pub(crate) async fn backup_access(
        &self,
        namespace: &Namespace,
        store: &str,
    ) -> Result<Access, String> {
        let spec = self.state().backup_store(namespace, store)?;
        let location = spec.location().map_err(|it| it.1)?;
        let mut access = Access::new(
            namespace.clone(),
            location,
            self.secret_text(namespace, &spec.password).await?,
        );
        if let Some(keys) = &spec.credentials {
            access.access_key = self.secret_text(namespace, &keys.access_key).await?;
            access.secret_key = self.secret_text(namespace, &keys.secret_key).await?;
            if let Some(token) = &keys.session_token {
                access.session_token = Some(self.secret_text(namespace, token).await?);
            }
        }
        let owner = store_key(namespace, store);
        let (is_used, expected) = expectation(&self.state(), &owner, &access.location);
        Ok(Access {
            store: store.to_owned(),
            separates_volumes: separates_volumes(&self.state()),
            is_used,
            expected,
            has_known_damage: has_known_damage(&self.state(), &owner),
            time: Some(self.wall()),
            is_writable: !spec.read_only,
            region: spec.region,
            ca: spec.ca,
            ..access
        })
    }

    /// The same for the control plane's repository, which a Cluster declares.
    pub(super) async fn control_plane_access(&self, cluster: &ObjectKey) -> Result<Access, String> {
        let spec = self.state().backup_spec(cluster, "").unwrap_or_default();
        let password = spec
            .password
            .ok_or_else(|| format!("{cluster} has no `backup`"))?;
        let password = self.secret_text(&cluster.namespace, &password).await?;
        let access = self.backup_access(&cluster.namespace, &spec.store).await?;
        if password.trim() == access.password.trim() {
            return Err(
                "the control plane needs a password of its own, because agents receive the store's"
                    .to_owned(),
            );
        }
        let (is_used, expected) = expectation(&self.state(), cluster, &access.location);
        Ok(Access {
            is_control_plane: true,
            has_known_damage: has_known_damage(&self.state(), cluster),
            is_used,
            expected,
            password,
            ..access
        })
    }

    async fn secret_text(
        &self,
        namespace: &Namespace,
        secret: &SecretRef,
    ) -> Result<String, String> {
        let name = SecretName {
            namespace: namespace.clone(),
            name: secret.secret_ref.clone(),
        };
        let unusable = |why: &str| format!("cannot use the secret {name}: {why}");
        let digest = secret
            .digest
            .as_ref()
            .ok_or_else(|| unusable("it is not from a commit"))?;
        let value = self
            .open_secret(&name, digest)
            .await
            .map_err(|it| unusable(&it.to_string()))?;
        String::from_utf8(value.expose().to_vec()).map_err(|_| unusable("it is not UTF-8 text"))
    }

    /// Where this member keeps restic's cache.
    pub(super) fn backup_directory(&self) -> PathBuf {
        self.config().data_dir.join("backups")
    }

    /// The backups of all clusters in a namespace's repository, oldest first.
    ///
    /// # Errors
    /// No agent can read the repository.
    pub(crate) async fn list_backups(
        &self,
        namespace: &Namespace,
        store: &str,
        near: Option<AgentId>,
    ) -> Result<BackupList, String> {
        self.operate_on(&store_key(namespace, store), Operation::List, near)
            .await
    }

    /// Runs an operation on the repository of a BackupStore or Cluster.
    pub(crate) async fn operate_on(
        &self,
        owner: &ObjectKey,
        operation: Operation,
        near: Option<AgentId>,
    ) -> Result<BackupList, String> {
        let limit = match operation {
            Operation::Probe => PROBE_TIMEOUT,
            Operation::List => LIST_TIMEOUT,
            Operation::Expire(..) | Operation::Scrub(_) => MAINTENANCE_TIMEOUT,
        };
        let run = async {
            if owner.kind != CLUSTER {
                return self.operate_on_agents(owner, operation, near).await;
            }
            let access = self.control_plane_access(owner).await?;
            let done = Repository::execute(&access, &self.backup_directory(), &operation).await;
            done.map_err(|it| self.on_member(access.explain_denial(it)))
        };
        let silent = |_| {
            Error::new(
                ErrorKind::Unreachable,
                format!("no result within {limit:?}"),
            )
            .to_string()
        };
        let mut found = timeout(limit, run).await.map_err(silent)??;
        mark_unverified(&self.state(), &mut found.items);
        Ok(found)
    }

    async fn operate_on_agents(
        &self,
        store: &ObjectKey,
        operation: Operation,
        near: Option<AgentId>,
    ) -> Result<BackupList, String> {
        let job = Job::Run(
            self.backup_access(&store.namespace, &store.name).await?,
            operation,
        );
        let (agents, mut first_error) = (agents_for(&self.state(), store, near), None);
        for agent in agents {
            let mut found = BackupList::default();
            let collect = |report| match report {
                Report::Backups(part) => found.items.extend(
                    part.into_iter()
                        .filter(|it| it.object.namespace == store.namespace),
                ),
                Report::Unreadable(error) => found.errors.push(error),
                Report::Progress(_)
                | Report::Done
                | Report::Saved(_)
                | Report::SavedUnit(_)
                | Report::Failed(_) => {}
            };
            let Err(error) = self.run_job(agent, &job, collect).await else {
                return Ok(found);
            };
            let message = self.on_agent(agent, &error);
            if matches!(
                error.kind,
                ErrorKind::WrongKey | ErrorKind::Damaged | ErrorKind::Full | ErrorKind::Locked
            ) {
                return Err(message);
            }
            first_error.get_or_insert(message);
        }
        Err(first_error.unwrap_or("no agent is ready to open the store".to_owned()))
    }

    /// Runs a job on an agent, and passes on its reports.
    pub(super) async fn run_job(
        &self,
        agent: AgentId,
        job: &Job,
        mut receive: impl FnMut(Report),
    ) -> Result<(), Error> {
        let broken = |error: kelson_proto::StreamError| Error::failed(error.message);
        let (Job::Backup(access, _)
        | Job::Unit(access, _)
        | Job::Dump(access, _)
        | Job::Run(access, _)) = job;
        let job = serde_json::to_vec(job).map_err(Error::failed)?.into();
        let stream = self
            .open_stream(agent, Request::Backup(BackupRequest { job }))
            .await
            .map_err(broken)?;
        while let Some(message) = stream.recv().await.map_err(broken)? {
            match serde_json::from_slice(&message).map_err(Error::failed)? {
                Report::Failed(error) => return Err(access.explain_denial(error)),
                last @ (Report::Done | Report::Saved(_) | Report::SavedUnit(_)) => {
                    receive(last);
                    return Ok(());
                }
                report => receive(report),
            }
        }
        Err(Error::failed("the agent's session ended"))
    }

    pub(super) fn on_agent(&self, agent: AgentId, error: &Error) -> String {
        let name = self
            .state()
            .agents
            .get(&agent)
            .map(|it| it.description.name.clone());
        format!(
            "on agent \"{}\", {error}",
            name.unwrap_or(agent.to_string())
        )
    }

    pub(super) fn on_member(&self, error: Error) -> String {
        format!("on member {}, {error}", self.config().identity.member)
    }
}
