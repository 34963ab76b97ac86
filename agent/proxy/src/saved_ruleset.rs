//! Reports a saved host firewall that cannot be reloaded, because it lists Kelson's owned tables.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use kelson_agent_network::lists_twin;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::node::Node;

/// What the nftables service loads on Debian, Fedora and Alpine.
const FILES: [&str; 3] = [
    "/etc/nftables.conf",
    "/etc/sysconfig/nftables.conf",
    "/etc/nftables.nft",
];
const INTERVAL: Duration = Duration::from_secs(10);

/// Reads the files again after each change.
pub(crate) async fn watch(node: Arc<Node>) {
    let mut checked = None;
    loop {
        let modified = FILES.map(|file| fs::metadata(file).and_then(|it| it.modified()).ok());
        if checked.replace(modified) != checked {
            node.saved_ruleset
                .send_replace(spawn_blocking(problem).await.unwrap_or_default());
        }
        sleep(INTERVAL).await;
    }
}

fn problem() -> Option<String> {
    let file = FILES
        .into_iter()
        .find(|file| fs::read_to_string(file).is_ok_and(|it| lists_twin(&it)))?;
    Some(format!(
        "{file} contains Kelson's tables, so reloading the firewall will fail; \
         delete each table `kelson_*` from the file"
    ))
}
