//! What the checks of a change need from the cluster.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Result;
use kelson_api_client::Client;
use kelson_model::agent::AgentState;
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::secret::KeysReport;
use kelson_model::view::{AgentView, List, VolumeView};
use kelson_reconciler::source::{ManifestLocation, open_repository};
use kelson_reconciler::{ManifestChecker, Mirror, NamespaceScope, Planner};

use crate::commands::manifests::plan::{now_wall, observe_allowed};
use crate::context::Context;
use crate::dev_directory::{self, Ready};
use crate::exit::{Exit, exit_for_error};

/// A reachable cluster.
pub(super) struct Cluster {
    pub(super) client: Client,
    /// Its objects and sources, unless reading them is denied.
    state: Option<(Mirror, Option<NamespaceScope>)>,
    /// Set if it is a `kelson dev`.
    pub(super) dev: Option<Ready>,
    /// Whether it reads this repository from the disk, so that a commit needs no push.
    pub(super) is_local: bool,
}

impl Cluster {
    /// The inner error says why no cluster can be reached.
    pub(super) async fn connect(context: &Context) -> Result<Result<Self, anyhow::Error>> {
        match Self::fetch(context).await {
            Err(error)
                if !matches!(exit_for_error(&error), Exit::CannotConnect | Exit::TimedOut) =>
            {
                Err(error)
            }
            outcome => Ok(outcome),
        }
    }

    async fn fetch(context: &Context) -> Result<Self> {
        let client = context.client().await?;
        let member = client.member_info().await?;
        let state = match observe_allowed(&client, context).await {
            Err(error) if exit_for_error(&error) == Exit::Refused => None,
            state => Some(state?),
        };
        let dev = member
            .as_ref()
            .and_then(|it| dev_directory::ready_in(it.data_dir.parent()?));
        let git_directory =
            |path: &Path| Some(open_repository(path, None).ok()?.common_dir().to_owned());
        let tracked = member.and_then(|it| git_directory(&it.repository?));
        Ok(Self {
            is_local: tracked.is_some() && tracked == git_directory(Path::new(".")),
            client,
            state,
            dev,
        })
    }

    /// `None` if the caller may not read the cluster's state.
    pub(super) fn planner<'a>(
        &'a self,
        location: &'a ManifestLocation,
        checker: &'a ManifestChecker,
    ) -> Option<Planner<'a>> {
        let (in_force, scope) = self.state.as_ref()?;
        Some(Planner {
            live: in_force,
            scope: scope.as_ref(),
            location,
            checker,
            compare_options: kelson_package_manager::immutable_options,
            now: now_wall(),
        })
    }

    /// The full name of the source that `name` means in a namespace, if that can be determined.
    pub(super) fn qualify(
        &self,
        name: &str,
        namespace: &Namespace,
        checker: &ManifestChecker,
    ) -> String {
        let location = location(None);
        let planner = self.planner(&location, checker);
        planner.map_or_else(|| name.to_owned(), |it| it.qualify(name, namespace))
    }

    /// The manifest directory that the cluster is configured to read.
    pub(super) fn directory(
        &self,
        source: Option<&str>,
        checker: &ManifestChecker,
    ) -> Option<String> {
        let location = location(None);
        let planner = self.planner(&location, checker)?;
        let declared = planner
            .live
            .manifest_directory(&planner.source(source).ok()?.name);
        declared.or_else(|| self.dev.as_ref().filter(|_| self.is_local)?.path.clone())
    }

    /// `None` if they cannot be read; the repository may list them.
    pub(super) async fn keys(&self) -> Option<KeysReport> {
        self.client.get_as("/v1/secrets/keys", &[]).await.ok()
    }

    /// The objects of a namespace that have a volume; `None` if the volumes cannot be read.
    pub(super) async fn volume_owners(&self, namespace: &Namespace) -> Option<Vec<ObjectKey>> {
        let query = [("namespace", namespace.as_str())];
        let volumes: List<VolumeView> = self.client.get_as("/v1/volumes", &query).await.ok()?;
        let current = volumes.items.into_iter().filter(|it| it.role.is_current());
        Some(current.map(|it| it.object).collect())
    }

    /// The attributes of each ready agent; `None` if the agents cannot be read.
    pub(super) async fn ready_agents(&self) -> Option<Vec<BTreeMap<String, String>>> {
        let agents: List<AgentView> = self.client.get_as("/v1/agents", &[]).await.ok()?;
        let ready = agents.items.into_iter();
        let ready = ready.filter(|it| it.state == AgentState::Ready);
        Some(ready.map(|it| it.attributes).collect())
    }
}

/// The working tree of the current repository.
pub(super) fn location(directory: Option<&str>) -> ManifestLocation {
    ManifestLocation {
        repo: ".".into(),
        reference: None,
        path: directory.map(str::to_owned),
        overlay: None,
    }
}
