//! Links a draining proxy to its successor, which has the only discovery stream.
//!
//! The predecessor reports the load of its remaining connections, so that their services are not
//! taken for idle. The successor sends it the autoscaled services, so that it can release the
//! requests that it holds.

use std::convert::Infallible;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use kelson_agent_catalog::Catalog;
use kelson_model::discovery::Change;
use kelson_model::load::LoadReport;
use tokio::net::UnixStream;
use tokio::time::sleep;

use crate::control::{Request, open, read_frame, send};

/// The successor can be replaced in turn.
const RETRY: Duration = Duration::from_millis(250);

/// Keeps a link to the current proxy of an agent's data directory, until it is dropped.
pub async fn follow_successor(data_dir: PathBuf, catalog: Catalog) {
    loop {
        let linked = async { report(open(&data_dir, &Request::Drain).await?, &catalog).await };
        let Err(error) = linked.await;
        tracing::debug!(%error, "no link to the next proxy");
        sleep(RETRY).await;
    }
}

async fn report(mut stream: UnixStream, catalog: &Catalog) -> io::Result<Infallible> {
    let (mut reader, mut writer) = stream.split();
    let up = async {
        loop {
            send(&mut writer, &catalog.load().next_report().await).await?;
        }
    };
    let down = async {
        loop {
            catalog.apply(serde_json::from_slice::<Vec<Change>>(
                &read_frame(&mut reader).await?,
            )?);
        }
    };
    tokio::select! {
        failed = up => failed,
        failed = down => failed,
    }
}

/// Answers [`Request::Drain`].
///
/// # Errors
/// The predecessor has exited.
pub async fn serve_predecessor(
    mut stream: UnixStream,
    catalog: &Catalog,
) -> io::Result<Infallible> {
    let ((mut reader, mut writer), mut watch) = (stream.split(), catalog.watch());
    let up = async {
        let mut _guards = Vec::new();
        loop {
            let report: LoadReport = serde_json::from_slice(&read_frame(&mut reader).await?)?;
            _guards = Vec::from_iter(
                report
                    .services
                    .iter()
                    .map(|it| catalog.meter(&it.service).absorb(it)),
            );
        }
    };
    let down = async {
        loop {
            for name in watch.next().await.services {
                if let Some(entry) = catalog
                    .service(&name)
                    .filter(|it| it.service.autoscaled.is_some())
                {
                    let changes = Vec::from_iter(
                        [Change::RemoveService(name)]
                            .into_iter()
                            .chain(entry.changes()),
                    );
                    send(&mut writer, &changes).await?;
                }
            }
        }
    };
    tokio::select! {
        failed = up => failed,
        failed = down => failed,
    }
}
