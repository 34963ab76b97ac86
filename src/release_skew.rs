//! Refuses a rolling upgrade from a release before the last one. Their data still opens.

use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use futures_util::future::join_all;
use kelson_api_client::Client;
use kelson_kernel::Kernel;
use kelson_trust::{ClientTls, Dialer, Protocol, TrustDirectory};
use tokio::time::timeout;

use crate::exit::{Exit, Failure};

/// The cluster version of the last release, from which an upgrade through git can start.
pub(crate) const OLDEST_CLUSTER_VERSION: u32 = 4;
const LAST_RELEASE: &str = "0.2.0";
/// The version that all earlier releases report.
const UNSUPPORTED_RELEASE: &str = "0.1.0";
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// Checks the release of the member that a client talks to. One that does not tell passes.
///
/// # Errors
/// It is older than the last release.
pub(crate) async fn check_member(client: &Client) -> Result<(), Failure> {
    let own = kelson_kernel::version();
    match timeout(PROBE_TIMEOUT, client.member_info()).await {
        Ok(Ok(Some(info))) if info.version == UNSUPPORTED_RELEASE && info.version != own => {
            let message = format!(
                "cannot upgrade from Kelson {UNSUPPORTED_RELEASE} to {own}: the member at {} is \
                 more than one release behind",
                client.address()
            );
            let hint = format!("upgrade all members and agents to {LAST_RELEASE} first");
            Err(Failure::new(Exit::Refused, message).with_hint(hint))
        }
        _ => Ok(()),
    }
}

/// Checks the other members once. Only running ones count, so that a cluster whose members were all
/// stopped can start from the data of any release.
///
/// # Errors
/// One is older than the last release, or this member's certificate is unusable.
pub(crate) async fn check_peers(kernel: &Kernel, data_dir: &Path) -> Result<()> {
    let Some((identity, bundle)) = TrustDirectory::new(data_dir).load()? else {
        return Ok(());
    };
    let tls = ClientTls::new(&bundle, Some(&identity), Protocol::Http1)?;
    let own = kernel.config().identity.member.0;
    let mut clients = Vec::new();
    for peer in kernel.member().members().iter().filter(|it| it.id != own) {
        if let Ok(address) = peer.address.parse() {
            clients.push(Client::new(Dialer::secure(address, tls.clone()).into())?);
        }
    }
    let checks = join_all(clients.iter().map(check_member)).await;
    Ok(checks.into_iter().collect::<Result<(), _>>()?)
}
