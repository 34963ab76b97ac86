//! Serves the gRPC and HTTP APIs on one listener.

use std::future::Future;
use std::io;

use axum::extract::{MatchedPath, Request, State};
use axum::middleware::{Next, from_fn, from_fn_with_state};
use axum::response::Response;
use axum::{Extension, Router};
use kelson_proto::v1::agents_server::AgentsServer;
use kelson_proto::v1::certificates_server::CertificatesServer;
use kelson_proto::v1::configuration_server::ConfigurationServer;
use kelson_proto::v1::discovery_server::DiscoveryServer;
use kelson_proto::v1::kernel_server::KernelServer;
use kelson_proto::v1::relay_server::RelayServer;
use kelson_proto::v1::secrets_server::SecretsServer;
use kelson_trust::Listener;
use tokio::net::TcpListener;

use super::git_port::Repositories;
use crate::api::agents::agent_service;
use crate::api::agents::certificate_service::CertificateService;
use crate::api::agents::config_service::ConfigService;
use crate::api::auth::access_control;
use crate::api::handlers::secrets::SecretService;
use crate::api::handlers::tokens::TrustExtension;
use crate::api::relay_service::RelayService;
use crate::api::{connections, grpc_service, http};
use crate::handle::kernel::Kernel;
use crate::metrics::Metrics;
use crate::network::discovery::DiscoveryService;
use crate::security::trust_store::MemberTrust;

/// Serves the API in plaintext on a loopback listener until `shutdown` completes.
///
/// # Errors
/// The listener is not loopback-only, or it failed.
pub async fn run_api(
    kernel: Kernel,
    listener: TcpListener,
    shutdown: impl Future<Output = ()> + Send + 'static,
) -> io::Result<()> {
    serve_api(kernel, Listener::plain(listener)?, None, shutdown).await
}

/// Serves the API until `shutdown` completes, then redirects agents to the other members. Over TLS,
/// `trust` is used to enroll nodes.
///
/// # Errors
/// The listener failed.
pub async fn serve_api(
    kernel: Kernel,
    listener: Listener,
    trust: Option<MemberTrust>,
    shutdown: impl Future<Output = ()> + Send + 'static,
) -> io::Result<()> {
    serve_with_ui(kernel, listener, trust, Router::new(), None, shutdown).await
}

/// Like [`serve_api`], with the web UI and the repositories behind `/v1/git`. Of `ui`,
/// only `/` and paths under `/ui` are public.
///
/// # Errors
/// The listener failed.
pub async fn serve_with_ui(
    kernel: Kernel,
    listener: Listener,
    trust: Option<MemberTrust>,
    ui: Router,
    repositories: Repositories,
    shutdown: impl Future<Output = ()> + Send + 'static,
) -> io::Result<()> {
    let agents = AgentsServer::new(agent_service::AgentService::new(kernel.clone()))
        .max_decoding_message_size(kelson_proto::MAX_MESSAGE)
        .max_encoding_message_size(kelson_proto::MAX_MESSAGE);
    let clients = KernelServer::new(grpc_service::ClientService::new(kernel.clone()))
        .max_decoding_message_size(kelson_proto::MAX_MESSAGE)
        .max_encoding_message_size(kelson_proto::MAX_MESSAGE);
    let relay = RelayServer::new(RelayService::new(kernel.clone()))
        .max_decoding_message_size(kelson_proto::MAX_MESSAGE)
        .max_encoding_message_size(kelson_proto::MAX_MESSAGE);
    let (serving, is_serving) = tokio::sync::watch::channel(());
    let discovery = DiscoveryService::new(kernel.clone(), is_serving);
    let certificates = CertificateService::new(kernel.clone());
    let mut grpc = tonic::service::Routes::new(agents)
        .add_service(clients)
        .add_service(DiscoveryServer::new(discovery))
        .add_service(ConfigurationServer::new(ConfigService(kernel.clone())))
        .add_service(SecretsServer::new(SecretService(kernel.clone())))
        .add_service(CertificatesServer::new(certificates))
        .add_service(relay);
    // Over TLS, only the acceptor serves Raft, because it verifies the sending member.
    if trust.is_none() {
        grpc = grpc.add_service(kernel.member().service());
    }
    let grpc = grpc.prepare().into_axum_router();
    let metrics = kernel.metrics().clone();
    let own = kernel.clone();
    let shutdown = async move {
        shutdown.await;
        drop(serving);
        own.sessions().redirect_all("this member is shutting down");
    };
    let router = super::router::router(kernel.clone())
        .merge(ui.layer(from_fn(crate::api::auth::origin_check::reject_cross_origin)))
        .merge(grpc)
        .fallback(http::no_such_route)
        .layer(Extension(repositories))
        .layer(Extension(TrustExtension(trust)))
        .layer(from_fn_with_state(
            kernel,
            access_control::authorize_request,
        ))
        .layer(from_fn_with_state(metrics, count_response));
    connections::serve(listener, router, shutdown).await
}

/// Counts a response when its headers are ready.
async fn count_response(State(metrics): State<Metrics>, request: Request, next: Next) -> Response {
    let route = request.extensions().get::<MatchedPath>().cloned();
    let response = next.run(request).await;
    let route = route.as_ref().map_or("none", MatchedPath::as_str);
    metrics.record_request(route, response.status().as_u16());
    response
}
