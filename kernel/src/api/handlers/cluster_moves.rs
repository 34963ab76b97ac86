//! Previews the move of an Environment. Its owner lists its needs, and the target what it lacks.
//! During the move, the owner also serves its certificates.

use std::collections::BTreeSet;

use axum::body::Bytes;
use axum::extract::State as Shared;
use axum::http::Method;
use kelson_model::cluster_move::{ARRIVAL_PATH, Departure, Inventory, MovePreview};
use kelson_model::secret::SecretName;
use kelson_state::State;
use kelson_state::clusters::{fit, inventory, rerun_warning};

use super::tokens::parse;
use crate::api::http::{HttpError, HttpResult, QueryParams, offload, reply};
use crate::api::read_consistency::{self, ReadConsistency};
use crate::configuration::clusters::ClusterClient;
use crate::handle::kernel::Kernel;
use crate::network::ingress::export_certificates;

/// Maximum number of secrets that one request has decrypted.
const MAX_SECRETS: usize = 256;

/// Answers `null` if the target is this cluster.
pub(crate) async fn departure(Shared(kernel): Shared<Kernel>, params: QueryParams) -> HttpResult {
    let (Some(source), Some(to)) = (params.source.as_deref(), params.to.as_deref()) else {
        return Err(HttpError::bad_request("`source` and `to` are required"));
    };
    let state = params.state(&kernel).await?;
    if state.own_cluster() == Some(to) {
        return reply(None::<MovePreview>);
    }
    let mut needs = inventory(&state, source);
    needs.secrets = secret_files(&kernel, &state, &needs).await?;
    let mut obstacles = Vec::from_iter(state.departure_obstacle(source));
    obstacles.extend(rerun_warning(&state, source));
    if state.own_cluster().is_none() {
        obstacles.push("this cluster has no name".to_owned());
    }
    drop(state);
    match ask(&kernel, source, to, &needs).await {
        Ok(theirs) => obstacles.extend(theirs.iter().map(|it| format!("in \"{to}\", {it}"))),
        Err(why) => obstacles.push(format!("the cluster \"{to}\" cannot be asked: {why}")),
    }
    reply(preview(&needs, obstacles))
}

fn preview(needs: &Inventory, obstacles: Vec<String>) -> MovePreview {
    let sizes = needs.volumes.iter().map(|it| it.size.0);
    MovePreview {
        volumes: needs.volumes.len() as u64,
        bytes: sizes.fold(0, u64::saturating_add),
        obstacles,
    }
}

/// The secrets of the objects, encrypted as they are in the repository.
async fn secret_files(
    kernel: &Kernel,
    state: &State,
    needs: &Inventory,
) -> Result<Vec<(SecretName, String)>, HttpError> {
    let objects = needs.objects.iter();
    let blobs = BTreeSet::from_iter(objects.flat_map(|it| state.blobs_of(&it.key, &it.spec)));
    let mut used = state.secrets_in_use();
    used.retain(|it| blobs.contains(&it.1));
    let mut files = Vec::new();
    for (name, digest) in used {
        let file = kernel.secret_file(&digest).await;
        let file = file.map_err(|it| HttpError::unavailable(it.to_string()))?;
        files.push((name, String::from_utf8_lossy(&file).into_owned()));
    }
    Ok(files)
}

async fn ask(
    kernel: &Kernel,
    source: &str,
    to: &str,
    needs: &Inventory,
) -> Result<Vec<String>, String> {
    let body = serde_json::to_vec(&(source, needs)).map_err(|it| it.to_string())?;
    let client = ClusterClient::of(kernel, to)?;
    let answer: MovePreview = client.call(Method::POST, ARRIVAL_PATH, body).await?;
    Ok(answer.obstacles)
}

/// Takes the name of a source and its inventory. It changes nothing.
pub(crate) async fn arrival(Shared(kernel): Shared<Kernel>, body: Bytes) -> HttpResult {
    let (source, needs): (String, Inventory) = parse(&body)?;
    if needs.volumes.len() > Departure::MAX_VOLUMES || needs.secrets.len() > MAX_SECRETS {
        return Err(HttpError::bad_request("too many volumes or secrets"));
    }
    let state = read_consistency::state(&kernel, ReadConsistency::Linearizable).await?;
    offload(move || {
        let mut lacks = fit(&state, &source, &needs).err().unwrap_or_default();
        for (name, file) in &needs.secrets {
            if let Err(error) = kernel.check_secret(name, file.as_bytes()) {
                lacks.push(format!("the secret {name} cannot be used: {error}"));
            }
        }
        reply(preview(&needs, lacks))
    })
    .await
}

/// Only the cluster that the Environment is moving to can decrypt the answer.
pub(crate) async fn certificates(
    Shared(kernel): Shared<Kernel>,
    params: QueryParams,
) -> HttpResult {
    let Some(source) = params.source.as_deref() else {
        return Err(HttpError::bad_request("`source` is required"));
    };
    let all = export_certificates(&kernel, source).await;
    reply(all.map_err(HttpError::unavailable)?)
}
