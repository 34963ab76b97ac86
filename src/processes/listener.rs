//! Opens a member's listener, and the dialer for in-process clients: plaintext on loopback, or TLS
//! if the data directory has a multi-node cluster's certificate.

use std::net::SocketAddr;
use std::path::Path;

use anyhow::{Context as _, Result};
use kelson_kernel::MemberTrust;
use kelson_trust::{
    Addresses, ClientTls, Dialer, Listener, ListenerLimits, PortAcceptor, Protocol, ServerTls,
    TrustDirectory,
};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::net::TcpListener;

use super::joining::{JoinOptions, join_as_member};
use super::loopback::{ensure_loopback, reachable};
use super::member_endpoint::{EndpointFlags, MemberEndpoint, with_bound_port};
use super::member_identity::MemberCredentials;
use crate::exit::Failure;
use crate::node_lifecycle::renewal::{CertificateIssuer, CertificateRenewal};

/// The default plaintext listen address.
const DEFAULT_LISTEN: &str = "127.0.0.1:7460";

/// A member's listener, with its TLS identity.
pub(super) struct MemberListener {
    /// The listener.
    pub(super) listener: Listener,
    /// With TLS, the acceptor in front of the listener, which separates member connections from
    /// others.
    pub(super) acceptor: Option<PortAcceptor>,
    /// The bound address.
    pub(super) address: SocketAddr,
    /// Its name and advertised address.
    pub(super) endpoint: MemberEndpoint,
    /// Its identity, with TLS.
    pub(super) certified: Option<MemberCredentials>,
    /// The dialer for in-process clients.
    pub(super) local_dialer: Dialer,
    /// With TLS, the CA state that lets further nodes join.
    pub(super) trust: Option<MemberTrust>,
    /// The renewal of its certificate, if it has one.
    pub(super) renewal: Option<CertificateRenewal>,
}

/// Checks that a data directory has a member's certificate.
///
/// # Errors
/// It has none, or cannot be read.
pub(super) fn ensure_initialized(data_dir: &Path) -> Result<(), Failure> {
    let identity = TrustDirectory::new(data_dir).identity_file();
    identity.metadata().map(drop).map_err(|error| {
        let message = format!("no member certificate at {}: {error}", identity.display());
        Failure::usage(message).with_hint(
            "check --data-dir and that its disk is mounted; for a new member, run `kelson kernel \
             init` or `join`; for development, run `kelson dev`",
        )
    })
}

/// Opens a member's listener at the given address, or else the saved one. With join options, it
/// joins the cluster before serving.
///
/// # Errors
/// The address cannot be bound, a plaintext listener would be reachable from other hosts, the join
/// is rejected, or the certificate is unusable.
pub(super) async fn open(
    data_dir: &Path,
    flags: &EndpointFlags,
    join_options: Option<JoinOptions<'_>>,
) -> Result<MemberListener> {
    let files = raise_open_file_limit();
    let trust_directory = TrustDirectory::new(data_dir);
    let saved = MemberEndpoint::load(data_dir)?;
    let listen = flags.listen.as_deref();
    let listen = listen.or(saved.as_ref().map(|saved| saved.listen.as_str()));
    let is_plain = join_options.is_none() && !trust_directory.identity_file().exists();
    let listen = match listen {
        Some(listen) => listen,
        None if is_plain => DEFAULT_LISTEN,
        None => return Err(Failure::usage("no listen address; pass --listen").into()),
    };
    if is_plain {
        ensure_loopback(listen)?;
    }
    let (tcp, address) = bind(listen).await?;
    let endpoint = MemberEndpoint::new(flags, saved.as_ref(), &with_bound_port(listen, address))?;
    if let Some(join_options) = join_options {
        join_as_member(data_dir, &join_options, &endpoint).await?;
    }
    let local = Addresses::from(kelson_trust::Address::from(reachable(address)));
    let Some((identity, bundle)) = trust_directory.load()? else {
        return Ok(MemberListener {
            listener: Listener::plain(tcp)?,
            acceptor: None,
            address,
            endpoint,
            certified: None,
            local_dialer: Dialer::plain(local),
            trust: None,
            renewal: None,
        });
    };
    let server = ServerTls::new(&identity, &bundle)?;
    let client = ClientTls::new(&bundle, Some(&identity), Protocol::Http2)?;
    let local = Dialer::secure(local, client.clone());
    let trust = MemberTrust::new(trust_directory.clone(), bundle, endpoint.address.clone())?;
    let renewal = CertificateRenewal {
        directory: trust_directory,
        issuer: CertificateIssuer::Local(trust.clone(), endpoint.hosts()),
        kernel: local.clone(),
        server: Some(server.clone()),
        client: client.clone(),
        ca_changes: trust.watch(),
    };
    let (acceptor, listener) = PortAcceptor::new(tcp, server, ListenerLimits::within(files))?;
    Ok(MemberListener {
        listener,
        acceptor: Some(acceptor),
        address,
        endpoint,
        certified: Some(MemberCredentials {
            identity: identity.info().identity.clone(),
            client,
        }),
        local_dialer: local,
        trust: Some(trust),
        renewal: Some(renewal),
    })
}

/// Raises the open file limit to the hard limit, since each connection needs a descriptor. Returns
/// the resulting limit.
fn raise_open_file_limit() -> u64 {
    let maximum = getrlimit(Resource::Nofile).maximum;
    let current = maximum;
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current, maximum }) {
        tracing::warn!(%error, "cannot raise the open file limit");
    }
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

async fn bind(listen: &str) -> Result<(TcpListener, SocketAddr)> {
    let tcp = TcpListener::bind(listen)
        .await
        .map_err(|error| Failure::usage(format!("cannot listen at {listen}: {error}")))?;
    let address = tcp.local_addr().context("the listener has no address")?;
    Ok((tcp, address))
}
