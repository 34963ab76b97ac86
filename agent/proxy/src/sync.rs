//! The proxy's end of the discovery stream.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use kelson_model::discovery::{Change, Interest};
use kelson_model::feature::Feature;
use serde_json::Value;
use tokio::net::UnixStream;
use tokio::net::unix::{ReadHalf, WriteHalf};
use tokio::sync::watch;

use crate::control::{read_frame, send};
use crate::node::Node;

/// Sends subscriptions and load reports, and applies changes until the stream closes.
pub(crate) async fn run(node: Arc<Node>, mut stream: UnixStream) {
    let (reader, writer) = stream.split();
    let ((barriers, received), (flushed, applied)) = (watch::channel(0), watch::channel(0));
    let ended = tokio::try_join!(
        subscribe(&node, writer, applied),
        apply(&node, reader, barriers),
        flush(&node, received, flushed)
    );
    if let Err(error) = ended
        && node.is_synced.swap(false, Relaxed)
    {
        tracing::info!(%error, "the discovery stream closed; serving the last known state");
    }
    node.catalog.disconnect();
}

/// Passes on each barrier once the changes before it are in effect. Later changes do not wait.
async fn flush(
    node: &Node,
    mut received: watch::Receiver<u64>,
    flushed: watch::Sender<u64>,
) -> io::Result<()> {
    while received.changed().await.is_ok() {
        let barrier = *received.borrow_and_update();
        if let Some(ingress) = &node.ingress {
            ingress.flush().await;
        }
        if node.virtual_ips.flush().await {
            flushed.send_replace(barrier);
        }
    }
    Ok(())
}

async fn subscribe(
    node: &Node,
    mut writer: WriteHalf<'_>,
    mut applied: watch::Receiver<u64>,
) -> io::Result<()> {
    let open = Interest::Open {
        services: node.catalog.open(),
        is_ingress: node.ingress.is_some(),
        acknowledges: true,
        wants_nodes: true,
        known_nodes: node.catalog.network().digest(),
        reports_load: true,
        route_version: Some(Feature::ExtendedRoutes.since()),
    };
    send(&mut writer, &open).await?;
    drop(open);
    loop {
        let interests = tokio::select! {
            interests = node.catalog.interests() => interests,
            report = node.catalog.load().next_report() => vec![Interest::Load(report)],
            Ok(()) = applied.changed() => vec![Interest::Applied(*applied.borrow_and_update())],
        };
        for interest in interests {
            send(&mut writer, &interest).await?;
        }
    }
}

async fn apply(
    node: &Node,
    mut reader: ReadHalf<'_>,
    barriers: watch::Sender<u64>,
) -> io::Result<()> {
    node.has_skipped.store(false, Relaxed);
    loop {
        let mut changes = decode(node, &read_frame(&mut reader).await?)?;
        // These are not part of the stored catalog, which private keys must not reach.
        let transient: Vec<_> = changes
            .extract_if(.., |it| {
                matches!(
                    it,
                    Change::Tls(_) | Change::Passwords(_) | Change::Peers(_) | Change::Barrier(_)
                )
            })
            .collect();
        let is_synced = changes.iter().any(|it| matches!(it, Change::Synced { .. }));
        if !changes.is_empty() {
            node.store.apply(changes);
        }
        node.is_synced.fetch_or(is_synced, Relaxed);
        for change in transient {
            match (change, &node.ingress) {
                (Change::Peers(peers), _) => drop(node.peers.send_replace(peers)),
                (Change::Barrier(number), _) => barriers.send_modify(|it| *it = number),
                (keys, Some(ingress)) => tokio::task::block_in_place(|| ingress.apply(&keys)),
                (_, None) => {}
            }
        }
    }
}

/// Skips the changes that only a newer release knows. Their errors could quote a key.
fn decode(node: &Node, frame: &[u8]) -> io::Result<Vec<Change>> {
    serde_json::from_slice(frame).or_else(|_| {
        node.has_skipped.store(true, Relaxed);
        let values = serde_json::from_slice::<Vec<Value>>(frame);
        let values = values.map_err(|_| io::ErrorKind::InvalidData)?.into_iter();
        Ok(values
            .filter_map(|it| serde_json::from_value(it).ok())
            .collect())
    })
}
