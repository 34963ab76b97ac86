//! `kelson backup accept`: goes on with a repository that is not the expected one.

use anyhow::Result;
use kelson_api_client::Client;
use kelson_model::backup_spec::BACKUP_STORE;
use kelson_model::backup_store::AcceptRepository;
use kelson_model::cluster::CLUSTER;
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::request::Request;

use crate::commands::options::target::Target;
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::output::print;

pub(super) async fn run(client: &Client, context: &Context, store: &Target) -> Result<Exit> {
    let mut kinds = [BACKUP_STORE, CLUSTER].into_iter();
    let kind = kinds.find(|it| store.matches(it, &store.name));
    let kind = kind.ok_or_else(|| Failure::usage("name a BackupStore, or Cluster/NAME"))?;
    let namespace = context.namespace_filter()?;
    let namespace = namespace.unwrap_or_else(Namespace::default_namespace);
    let accept = AcceptRepository {
        object: ObjectKey::new(kind, namespace, &store.name),
    };
    client
        .submit(Request::AcceptRepository(accept.clone()))
        .await?;
    print(context.format(), &accept, |_| {
        format!(
            "accepted the repository of {}; new backups follow, see `kelson backup status`\n",
            accept.object
        )
    })?;
    Ok(Exit::Success)
}
