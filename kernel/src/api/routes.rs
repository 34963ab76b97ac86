//! The table of HTTP routes, from which the router and the OpenAPI document are built.
//!
//! A route is denied until `auth/access_control.rs` gives it a role.

use kelson_model::cluster_move::{ARRIVAL_PATH, MOVE_PATH, MovePreview};
use kelson_model::ownership::{ClusterView, REPORT_PATH};
use kelson_model::rollback::UndoPlan;
use kelson_model::summary::Paged;
use kelson_model::view::List;
use kelson_model::volume_transfer::{RestorePreview, RestoreQuery, TransferView};
use kelson_model::workload_record::WorkloadRecordView;
use kelson_model::{
    audit, backup, backup_status, ca, cluster, config, dependencies, endpoints, enrol, framework,
    grant, history, id, image_pins, loss, member, moves, preview, report, repository, request,
    secret, spec, summary, token, usage, view, workload_ca,
};
use kelson_telemetry::recommendation::Recommendations;
use kelson_telemetry::report::{AccessLog, MetricsHistory};
use kelson_telemetry::timeline::Timeline;

use crate::api::openapi::operation::{Content, Method, Operation, get, json, post};
use crate::api::package_port::{InstallReport, InstallRequest, InstalledPackages, PackageView};
use crate::api::rollback_warnings::WithWarnings;
use crate::api::router::Route;
use crate::api::{handlers, lists, summaries, telemetry};
use crate::network::ingress::CERTIFICATES_PATH;

const BINARY: &str = "application/octet-stream";
const CHILDREN: &str = "children:boolean";
const OBJECT: &str = "kind! namespace name!";
const OPTIONAL_OBJECT: &str = "kind namespace name";
const PERIOD: &str = "kind namespace name agent since until stale:boolean min_index:integer";
const OBJECT_FILTERS: &str =
    "namespace kind name health sync source selector workloads:boolean after";

/// All routes.
pub(super) fn routes() -> impl Iterator<Item = Route> {
    let groups = [
        monitoring(),
        workloads(),
        gitops(),
        packages(),
        frameworks(),
        nodes(),
        security(),
    ];
    groups.into_iter().flatten()
}

fn download(path: &'static str, summary: &'static str, media_type: &'static str) -> Operation {
    Operation::new(Method::Get, path, summary).ok(Content::Raw(media_type))
}

fn websocket(path: &'static str, summary: &'static str) -> Operation {
    let meaning = "A WebSocket with the subprotocol kelson.v1";
    Operation::new(Method::Get, path, summary).response(101, meaning, Content::Empty)
}

fn monitoring() -> Vec<Route> {
    vec![
        download("/healthz", "Check liveness", "text/plain")
            .public()
            .to(handlers::monitoring::healthz),
        get::<view::Readiness>("/readyz", "Check readiness")
            .response(503, "Not ready", json::<view::Readiness>())
            .public()
            .to(handlers::monitoring::readyz),
        download("/metrics", "Scrape metrics", "text/plain")
            .query("tasks:boolean")
            .to(handlers::monitoring::metrics),
        download("/v1/openapi.json", "Get this document", "application/json")
            .to(handlers::queries::openapi),
        get::<view::MemberInfo>("/v1/info", "Describe this member").to(handlers::monitoring::info),
        get::<summary::Overview>("/v1/overview", "Summarize health and capacity")
            .query(CHILDREN)
            .read("namespace")
            .to(summaries::overview::get),
        get::<List<summary::SearchResult>>("/v1/search", "Search names and IDs")
            .read("q! limit:integer")
            .to(summaries::search::get),
        get::<summary::ChangeCursor>("/v1/changes", "Wait for any change")
            .query("since:integer cluster")
            .to(summaries::changes::wait),
        download("/v1/watch", "Stream changed rows", "application/jsonl")
            .query("kinds namespace name rows:boolean ownership:boolean resume:integer cluster")
            .to(handlers::streaming::watch_rows),
        get::<Paged<List<view::EventView>>>("/v1/events", "List events")
            .query(CHILDREN)
            .read("since:integer kind namespace name")
            .paged()
            .to(lists::events::list),
        get::<Timeline>("/v1/timeline", "List changes and failures with curves")
            .query(PERIOD)
            .query("points:integer limit:integer")
            .to(telemetry::timeline)
            .on_leader(),
        get::<MetricsHistory>("/v1/metrics/history", "Get past usage and requests")
            .query(PERIOD)
            .query("points:integer ingress:boolean")
            .to(telemetry::history),
        get::<Recommendations>("/v1/metrics/recommendations", "Recommend resource requests")
            .query(PERIOD)
            .query("min_history")
            .to(telemetry::recommendations),
        get::<AccessLog>("/v1/access-log", "Read the access log")
            .query(PERIOD)
            .query("limit:integer errors:boolean q")
            .to(telemetry::access_log),
    ]
}

fn workloads() -> Vec<Route> {
    vec![
        get::<Paged<report::StatusReport>>("/v1/status", "Get the status of sources and objects")
            .query(CHILDREN)
            .read(OBJECT_FILTERS)
            .paged()
            .to(lists::objects::status),
        get::<Paged<List<view::ObjectView>>>("/v1/objects", "List objects")
            .query(CHILDREN)
            .read(OBJECT_FILTERS)
            .paged()
            .to(lists::objects::list),
        get::<view::ObjectView>("/v1/object", "Get an object")
            .read(OBJECT)
            .to(handlers::queries::object),
        get::<dependencies::DependencyGraph>("/v1/object/dependencies", "Get a dependency graph")
            .read(OBJECT)
            .to(handlers::dependencies::get),
        get::<WorkloadRecordView>("/v1/object/record", "Get revisions, restarts and failures")
            .read(OBJECT)
            .to(handlers::workload_record::get),
        get::<WithWarnings<UndoPlan>>("/v1/plan/undo", "Preview the rollback of a workload")
            .read(OBJECT)
            .query("to:integer abort:boolean")
            .to(handlers::workload_record::undo_plan),
        get::<view::WhyReport>("/v1/why", "Explain an object's status")
            .read("kind namespace name! to")
            .to(handlers::why::why)
            .on_leader(),
        get::<Paged<report::TaskList>>("/v1/tasks", "List tasks")
            .query(CHILDREN)
            .read("namespace all:boolean kind name agent state selector after")
            .paged()
            .to(lists::tasks::list),
        get::<report::TaskRow>("/v1/task", "Get a task")
            .read("task!")
            .to(lists::tasks::get),
        get::<List<view::NamespaceView>>("/v1/namespaces", "List namespaces")
            .read("namespace")
            .to(handlers::queries::namespaces),
        get::<Paged<List<view::VolumeView>>>("/v1/volumes", "List volumes")
            .query(CHILDREN)
            .read("namespace kind name agent state")
            .paged()
            .to(lists::volumes::list),
        get::<List<TransferView>>("/v1/volumes/transfers", "List moves and restores")
            .read("namespace")
            .to(handlers::transfers::list),
        get::<List<kelson_model::object::ObjectKey>>(
            "/v1/volumes/restorable",
            "List objects whose backed-up volumes lack data",
        )
        .read("namespace")
        .to(handlers::transfers::restorable),
        post::<RestoreQuery, RestorePreview>("/v1/plan/restore", "Preview a restore of volumes")
            .query(OBJECT)
            .to(handlers::transfers::preview),
        get::<backup_status::BackupList>("/v1/backups", "List the backups in the stores")
            .read("namespace store")
            .to(handlers::store_backups::backups),
        download("/v1/backups/dump", "Download a dump", BINARY)
            .query("namespace store backup")
            .to(handlers::dumps::read),
        get::<List<backup_status::BackupStatus>>("/v1/backups/status", "Get the status of backups")
            .query(CHILDREN)
            .read("namespace")
            .to(handlers::store_backups::status),
        get::<List<endpoints::ServiceView>>("/v1/endpoints", "List endpoints")
            .query(CHILDREN)
            .read(OPTIONAL_OBJECT)
            .to(handlers::endpoints::services),
        get::<Vec<endpoints::TargetGroup>>("/v1/endpoints/prometheus", "List Prometheus targets")
            .query(CHILDREN)
            .read("kind namespace name port")
            .to(handlers::endpoints::prometheus),
        get::<endpoints::VirtualIpReport>("/v1/virtual-ips", "List virtual IPs")
            .read("namespace")
            .to(handlers::endpoints::virtual_ips),
        get::<List<usage::UsageRow>>("/v1/usage", "Measure resource usage")
            .query(CHILDREN)
            .read(OPTIONAL_OBJECT)
            .to(handlers::usage::list_usage),
        get::<usage::UsageTotal>("/v1/usage/total", "Measure total usage")
            .query(CHILDREN)
            .read(OPTIONAL_OBJECT)
            .to(handlers::usage::total_usage),
        download("/v1/logs", "Read a task's output", BINARY)
            .query("task! stream tail:integer lines:integer since_time")
            .query("timestamps:boolean follow:boolean")
            .to(handlers::streaming::logs),
        websocket("/v1/logs/socket", "Read a task's output from a browser")
            .query("task! stream tail:integer lines:integer since_time")
            .query("timestamps:boolean follow:boolean")
            .to(handlers::log_socket::logs),
        websocket("/v1/exec", "Run a command in a task")
            .query("task! command! tty:boolean columns:integer rows:integer term actor")
            .to(handlers::task_access::exec),
        websocket("/v1/port-forward", "Connect to a task's port")
            .query("task! port! actor")
            .to(handlers::task_access::port_forward),
        get::<request::Beginning>("/v1/client", "Start a client session")
            .to(handlers::writes::client),
        post::<request::Submission, request::Answer>("/v1/requests", "Submit a change")
            .query("anyway:boolean")
            .response(409, "Rejected", json::<request::Answer>())
            .to(handlers::writes::requests),
    ]
}

fn gitops() -> Vec<Route> {
    vec![
        get::<List<history::Happening>>("/v1/history", "List the sync history")
            .query("source namespace before:integer limit:integer")
            .to(handlers::history::list),
        get::<WithWarnings<repository::RollbackTarget>>(
            "/v1/history/rollback",
            "Get the rollback target",
        )
        .query("source! namespace")
        .to(handlers::sources::rollback_target),
        get::<List<repository::SourceView>>("/v1/sources", "List sources")
            .query(CHILDREN)
            .read("namespace")
            .to(handlers::sources::list_sources),
        get::<List<ClusterView>>("/v1/clusters", "List the Environments of all clusters")
            .to(handlers::clusters::list_clusters),
        download(REPORT_PATH, "Report to another cluster", "application/json")
            .to(handlers::clusters::report)
            .on_leader(),
        download(
            CERTIFICATES_PATH,
            "Encrypt certificates for the target of a move",
            "application/json",
        )
        .query("source!")
        .to(handlers::cluster_moves::certificates)
        .on_leader(),
        get::<Option<MovePreview>>(MOVE_PATH, "Preview the move of an Environment")
            .query("source! to!")
            .to(handlers::cluster_moves::departure)
            .on_leader(),
        post::<serde_json::Value, MovePreview>(ARRIVAL_PATH, "Check another cluster's move")
            .to(handlers::cluster_moves::arrival)
            .on_leader(),
        get::<List<repository::Branch>>("/v1/git/branches", "List branches")
            .query("source!")
            .to(handlers::git::branches)
            .on_leader(),
        get::<List<repository::Commit>>("/v1/git/commits", "List commits")
            .query("source! revision limit:integer")
            .to(handlers::git::commits)
            .on_leader(),
        get::<repository::RevisionDiff>("/v1/git/diff", "Compare two revisions")
            .query("source! from to!")
            .to(handlers::git::diff)
            .on_leader(),
        get::<repository::RevisionPlan>("/v1/git/plan", "Plan a revision")
            .query("source! revision! alone:boolean")
            .to(handlers::git::plan)
            .on_leader(),
        get::<report::DriftReport>("/v1/drift", "Get the drift report")
            .query(CHILDREN)
            .read("namespace")
            .to(handlers::queries::drift),
        get::<report::FetchReport>("/v1/fetch", "Get a source's last fetch")
            .read(OBJECT)
            .to(handlers::queries::last_fetch)
            .on_leader(),
        post::<preview::PlanRequest, preview::Preview>("/v1/plan", "Preview placements")
            .query("namespace")
            .to(handlers::previews::plan)
            .on_leader(),
        post::<image_pins::ResolveRequest, image_pins::Resolution>(
            "/v1/images/resolve",
            "Resolve an image tag",
        )
        .query("namespace")
        .to(handlers::images::resolve)
        .on_leader(),
        post::<spec::Spec, image_pins::PrefetchStatus>("/v1/images/prefetch", "Pre-pull images")
            .query(OBJECT)
            .to(handlers::images::prefetch)
            .on_leader(),
    ]
}

fn packages() -> Vec<Route> {
    vec![
        get::<List<PackageView>>("/v1/packages", "List the built-in packages")
            .to(handlers::packages::catalog),
        get::<InstalledPackages>("/v1/packages/instances", "List installed packages")
            .query("source!")
            .to(handlers::packages::instances)
            .on_leader(),
        post::<InstallRequest, InstallReport>("/v1/packages/plan", "Plan an install")
            .to(handlers::packages::plan)
            .body_limit(handlers::packages::MAX_BODY)
            .on_leader(),
        post::<InstallRequest, InstallReport>("/v1/packages/install", "Install a package")
            .response(422, "Refused", json::<InstallReport>())
            .to(handlers::packages::install)
            .body_limit(handlers::packages::MAX_BODY)
            .on_leader(),
    ]
}

fn frameworks() -> Vec<Route> {
    vec![
        get::<List<view::KindView>>("/v1/kinds", "List kinds and their schemas")
            .read("")
            .to(handlers::queries::kinds),
        get::<List<view::FrameworkView>>("/v1/frameworks", "List frameworks")
            .read("")
            .to(handlers::queries::list_frameworks)
            .on_leader(),
        get::<List<view::LogLineView>>("/v1/frameworks/logs", "Read a scheduler's log")
            .query("name! namespace tail:integer")
            .to(handlers::frameworks::logs)
            .on_leader(),
        get::<List<framework::SeatUsage>>("/v1/frameworks/usage", "List the usage of seats")
            .to(handlers::frameworks::usage)
            .on_leader(),
        post::<view::ResetRequest, view::ResetReport>("/v1/frameworks/reset", "Retry paused seats")
            .to(handlers::frameworks::reset)
            .on_leader(),
        post::<view::QueryRequest, view::QueryReport>("/v1/frameworks/query", "Query a scheduler")
            .to(handlers::frameworks::query)
            .on_leader(),
        get::<request::CallReport>("/v1/frameworks/call", "Wait for a scheduler command")
            .query("framework! namespace! call:integer!")
            .to(handlers::frameworks::call),
        download("/v1/frameworks/recording", "Download a recording", BINARY)
            .query("framework! namespace!")
            .to(handlers::frameworks::recording)
            .on_leader(),
        post::<framework::RecordRequest, framework::RecordRequest>(
            "/v1/frameworks/recording",
            "Start or stop recording",
        )
        .to(handlers::frameworks::record)
        .on_leader(),
    ]
}

fn nodes() -> Vec<Route> {
    vec![
        get::<Paged<List<view::AgentView>>>("/v1/agents", "List agents")
            .read("agent state selector")
            .paged()
            .to(lists::agents::list),
        get::<summary::ClusterMap>("/v1/map", "Get the load of all agents")
            .read("group q state selector")
            .to(summaries::map::get),
        post::<loss::LossRequest, loss::LossPreview>("/v1/plan/loss", "Preview the loss of nodes")
            .to(handlers::previews::loss)
            .on_leader(),
        get::<List<kelson_model::pool::PoolSize>>("/v1/pools", "Get the nodes that pools need")
            .to(handlers::pools::list)
            .on_leader(),
        get::<List<moves::Move>>("/v1/rebalance", "Propose task moves")
            .read("most:integer empty:boolean")
            .to(handlers::queries::rebalance),
        get::<member::MemberList>("/v1/members", "List members")
            .read("")
            .to(handlers::members::list)
            .on_leader(),
        post::<member::MemberRequest, member::MemberAnswer>("/v1/members", "Change the membership")
            .to(handlers::members::change)
            .on_leader(),
        download("/v1/snapshot", "Download a backup", BINARY).to(handlers::backup::snapshot),
        post::<backup::BackupKeysRequest, backup::BackupKeysAnswer>(
            "/v1/snapshot/keys",
            "Export the encrypted keys for a backup",
        )
        .to(handlers::backup::keys)
        .on_leader(),
        Operation::new(Method::Post, "/v1/blobs", "Store a blob")
            .body(Content::Raw(BINARY))
            .ok(json::<id::Digest>())
            .to(handlers::writes::store_blob),
        post::<cluster::ClusterRequest, cluster::ClusterChange>("/v1/cluster", "Change an upgrade")
            .to(handlers::upgrade::change),
        get::<cluster::ReplacementAnswer>("/v1/cluster/replacement", "Get a node's upgrade target")
            .to(handlers::upgrade::get_instruction),
        post::<cluster::ProgramNews, cluster::ReplacementAnswer>(
            "/v1/cluster/replacement",
            "Report a node's upgrade",
        )
        .to(handlers::upgrade::report_progress),
        download("/v1/cluster/program", "Download the target binary", BINARY)
            .to(handlers::upgrade::download_binary),
    ]
}

fn security() -> Vec<Route> {
    vec![
        get::<List<token::TokenView>>("/v1/tokens", "List tokens")
            .to(handlers::tokens::list_tokens),
        post::<token::TokenRequest, token::TokenAnswer>("/v1/tokens", "Create a token")
            .to(handlers::tokens::create),
        post::<token::RevokeRequest, token::RevokeAnswer>("/v1/tokens/revoke", "Revoke a token")
            .to(handlers::tokens::revoke),
        get::<grant::AccessList>("/v1/access", "List access rules").to(handlers::grants::list),
        post::<grant::AccessRequest, grant::AccessAnswer>("/v1/access", "Change access rules")
            .to(handlers::grants::change),
        get::<grant::AccessCheck>("/v1/access/check", "Check a role")
            .query("role! who namespace")
            .to(handlers::grants::check),
        get::<Paged<audit::AuditList>>("/v1/audit", "Read the audit log")
            .query("since:integer wait:boolean")
            .paged()
            .to(handlers::audit::list),
        get::<audit::RefusedList>("/v1/audit/refused", "List denied requests")
            .to(handlers::audit::list_denials),
        post::<enrol::EnrolRequest, enrol::EnrolAnswer>("/v1/enrol", "Join a node")
            .public()
            .to(handlers::enrollment::enroll)
            .body_limit(handlers::enrollment::MAX_BODY),
        post::<enrol::RenewRequest, enrol::EnrolAnswer>("/v1/renew", "Renew a certificate")
            .to(handlers::enrollment::renew),
        get::<enrol::AuthoritiesAnswer>("/v1/authorities", "Get the trusted CAs")
            .public()
            .to(handlers::ca::get_bundle),
        post::<enrol::FollowRequest, enrol::FollowRequest>(
            "/v1/authorities/followed",
            "Acknowledge a CA change",
        )
        .to(handlers::ca::acknowledge),
        post::<String, String>("/v1/authorities/key", "Transfer the CA key between members")
            .query("since:integer!")
            .to(handlers::ca::receive_key),
        get::<ca::CaReport>("/v1/ca", "Get the state of CA rotation").to(handlers::ca::report),
        post::<ca::CaRequest, ca::CaReport>("/v1/ca", "Rotate the CA").to(handlers::ca::rotate),
        get::<workload_ca::WorkloadCaReport>("/v1/workload-ca", "List the workload CAs")
            .to(handlers::workload_ca::show),
        post::<workload_ca::WorkloadCaRotation, workload_ca::WorkloadCaReport>(
            "/v1/workload-ca",
            "Rotate the workload CA",
        )
        .to(handlers::workload_ca::rotate)
        .on_leader(),
        get::<config::ConfigReport>("/v1/config", "List the cluster configuration")
            .to(handlers::config::list),
        post::<config::ConfigRequest, config::ConfigAnswer>(
            "/v1/config",
            "Change the cluster configuration",
        )
        .to(handlers::config::change)
        .on_leader(),
        get::<secret::KeysReport>("/v1/secrets/keys", "List secret keys")
            .to(handlers::secrets::keys)
            .on_leader(),
        post::<secret::KeysRequest, secret::KeysReport>("/v1/secrets/keys", "Rotate secret keys")
            .to(handlers::secrets::change)
            .on_leader(),
        post::<secret::ShowRequest, secret::ShowAnswer>("/v1/secrets/show", "Re-encrypt a secret")
            .to(handlers::secrets::show),
        post::<String, bool>("/v1/secrets/ring", "Transfer secret keys between members")
            .to(handlers::secrets::receive_keyring),
    ]
}
