//! Downloads an image or an artifact ahead of the rollout that needs it.

use kelson_images::{Progress, Pull, Store};
use kelson_model::id::Digest;
use kelson_proto::v1::PrefetchRequest;
use kelson_proto::{Stream, StreamError};
use tokio::sync::watch;

pub(super) async fn serve(
    store: &Store,
    request: PrefetchRequest,
    stream: &Stream,
) -> Result<(), StreamError> {
    stream.accept().await?;
    let (report, mut progress) = watch::channel(String::new());
    let mut download = std::pin::pin!(download(store, &request, &report));
    loop {
        tokio::select! {
            result = &mut download => return result.map_err(|error| match error.is_transient() {
                true => StreamError::unavailable(error),
                false => StreamError::failed(error),
            }),
            _ = progress.changed() => {
                let text = progress.borrow().clone();
                stream.send(text.into()).await?;
            }
        }
    }
}

async fn download(
    store: &Store,
    request: &PrefetchRequest,
    report: &watch::Sender<String>,
) -> Result<(), kelson_images::Error> {
    let PrefetchRequest {
        namespace,
        image,
        url,
        digest,
        pull_secret,
    } = request;
    if image.is_empty() {
        return store.fetch_artifact(url, digest, namespace).await.map(drop);
    }
    let digest = digest.parse::<Digest>().ok();
    let pull = Pull {
        image,
        digest: digest.as_ref(),
        namespace,
        secret: pull_secret.as_deref(),
        holder: None,
        needs_healthcheck: false,
    };
    let report = |it: Progress| drop(report.send_replace(format!("pulling {image}: {it}")));
    store.pull(pull, &report).await.map(drop)
}
