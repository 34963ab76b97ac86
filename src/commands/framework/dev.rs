//! `kelson framework dev`: rebuilds on every save and runs the result in place of the committed
//! component.
//!
//! *Flow:* build, upload the component, and set the Framework's digest manually. That is an
//! ordinary upgrade, and shows as drift by its author. On exit, the digest from git is restored.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use kelson_api_client::Client;
use kelson_api_client::object_query;
use kelson_model::id::Digest;
use kelson_model::object::{DriftPolicy, ObjectKey, Sync};
use kelson_model::request::{Request, SetField};
use kelson_model::view::{FrameworkView, List, ObjectView};
use kelson_plugin_host::WasmHost;
use kelson_workbench::Project;
use serde_json::{Value, json};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::authoring::build;
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::output::{self, Palette, eprint_line, sanitize};
use crate::processes::shutdown::ShutdownSignals;
use crate::runtime;

/// The polling interval for source files and the framework's status.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

pub(crate) fn run(host: Arc<WasmHost>, context: &Context) -> Result<Exit> {
    let project = Project::open(Path::new("."))?;
    runtime::run_daemon(async {
        let mut signals = ShutdownSignals::watch(false)?;
        let client = context.client().await?;
        // Only `kelson dev` serves plain HTTP.
        if client.address().dialer().scheme() != "http" {
            let message = format!(
                "{} is not a `kelson dev` cluster; refusing to upgrade its framework on save",
                client.address()
            );
            return Err(Failure::usage(message)
                .with_hint("start `kelson dev` in this folder")
                .into());
        }
        let mut session = DevSession {
            client,
            host,
            key: None,
            committed: None,
            last_status: String::new(),
        };
        let ended = tokio::select! {
            ended = session.watch(&project) => ended,
            _ = signals.next() => Ok(()),
        };
        session.revert().await?;
        ended.map(|()| Exit::Success)
    })
}

struct DevSession {
    client: Client,
    host: Arc<WasmHost>,
    /// The Framework, once its component is overridden.
    key: Option<ObjectKey>,
    /// The digest that git names, as last seen.
    committed: Option<Value>,
    /// The status line printed last.
    last_status: String,
}

impl DevSession {
    /// Rebuilds on changes. Runs indefinitely once the first component has reached the cluster.
    async fn watch(&mut self, project: &Project) -> Result<()> {
        let mut built = Vec::new();
        loop {
            let sources = project.sources();
            if sources != built {
                built = sources;
                let host = Arc::clone(&self.host);
                let made = spawn_blocking(move || {
                    let (subject, bytes) = build(&host)?;
                    Ok::<_, anyhow::Error>((subject.description().name.clone(), bytes))
                });
                let failure = match made.await? {
                    Ok((name, bytes)) => match self.override_component(&name, bytes).await {
                        Err(error) if self.key.is_none() => return Err(error),
                        put => put.err(),
                    },
                    Err(error) => Some(error),
                };
                if let Some(error) = failure {
                    eprint_line(output::render_error(&error, Palette::for_stderr()).trim_end());
                    eprint_line("save a file to try again");
                }
            }
            self.report_status().await;
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn object(&mut self, key: &ObjectKey) -> Result<ObjectView> {
        let object: ObjectView = self.client.get_as("/v1/object", &object_query(key)).await?;
        if object.status.sync == Sync::Synced {
            self.committed = object.spec.pointer("/digest");
        }
        Ok(object)
    }

    async fn override_component(&mut self, name: &str, component: Vec<u8>) -> Result<()> {
        let all: List<FrameworkView> = self.client.get_as("/v1/frameworks", &[]).await?;
        let Some(known) = all.items.into_iter().find(|it| it.name == name) else {
            let missing = Failure::new(
                Exit::Refused,
                format!("the cluster has no framework {name}"),
            );
            return Err(missing
                .with_hint("commit its manifest and a first component")
                .into());
        };
        let key = ObjectKey::new("Framework", known.namespace, name);
        if self.object(&key).await?.metadata.lifecycle.drift != DriftPolicy::Report {
            let message =
                format!("drift correction would immediately revert the component of {key}");
            let hint = "commit `lifecycle: {drift: report}` in the metadata of its manifest";
            return Err(Failure::new(Exit::Refused, message).with_hint(hint).into());
        }
        let digest: Digest = self.client.store(component.into()).await?;
        self.set(&key, json!(digest)).await?;
        self.key = Some(key);
        self.last_status.clear();
        Ok(())
    }

    async fn set(&self, key: &ObjectKey, digest: Value) -> Result<(), Failure> {
        let set = SetField {
            object: key.clone(),
            path: "/spec/digest".to_owned(),
            value: digest,
        };
        self.client.submit(Request::SetField(set)).await?;
        Ok(())
    }

    /// Prints the framework's status if it has changed.
    async fn report_status(&mut self) {
        let Some(key) = self.key.clone() else { return };
        let now = match self.object(&key).await {
            Ok(ObjectView { status, .. }) => {
                let whose = match status.sync {
                    Sync::Synced => "as committed",
                    Sync::OutOfSync | Sync::Unknown => "as saved",
                };
                let message = status.message.map(|it| format!(": {it}"));
                format!(
                    "{key}, {whose}, is {}{}",
                    status.health,
                    message.unwrap_or_default()
                )
            }
            Err(error) => error.to_string(),
        };
        if now != self.last_status {
            eprint_line(&sanitize(&now));
            self.last_status = now;
        }
    }

    async fn revert(&mut self) -> Result<()> {
        let Some(key) = self.key.take() else {
            return Ok(());
        };
        if self.object(&key).await?.status.sync == Sync::Synced {
            return Ok(());
        }
        match self.committed.take() {
            Some(digest) => {
                self.set(&key, digest).await?;
                eprint_line(&format!("reverting {key} to the committed component"));
            }
            None => eprint_line(&format!(
                "{key} keeps the last saved component until a commit changes it"
            )),
        }
        Ok(())
    }
}
