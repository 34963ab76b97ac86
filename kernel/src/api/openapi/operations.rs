//! The parameters, request type and response type of every route in `routes.rs`.

use kelson_model::summary::Paged;
use kelson_model::view::List;
use kelson_model::{
    audit, ca, cluster, dependencies, endpoints, enrol, framework, grant, history, id, image_pins,
    member, moves, preview, report, repository, request, secret, spec, summary, token, usage, view,
};

use super::operation::{Content, Operation, get, json, post};
use crate::api::{InstallReport, InstallRequest, InstalledPackages, PackageView};

const BINARY: &str = "application/octet-stream";
const OBJECT: &str = "kind! namespace name!";
const OPTIONAL_OBJECT: &str = "kind namespace name";
const OBJECT_FILTERS: &str = "namespace kind health sync source selector workloads:boolean";

/// All operations.
pub(super) fn operations() -> impl Iterator<Item = Operation> {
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
    Operation::new("get", path, summary).ok(Content::Raw(media_type))
}

fn websocket(path: &'static str, summary: &'static str) -> Operation {
    let meaning = "A WebSocket with the subprotocol kelson.v1";
    Operation::new("get", path, summary).response(101, meaning, Content::Empty)
}

fn monitoring() -> Vec<Operation> {
    vec![
        download("/healthz", "Check liveness", "text/plain").public(),
        get::<view::Readiness>("/readyz", "Check readiness")
            .response(503, "Not ready", json::<view::Readiness>())
            .public(),
        download("/metrics", "Scrape metrics", "text/plain").query("tasks:boolean"),
        download("/v1/openapi.json", "Get this document", "application/json"),
        get::<view::MemberInfo>("/v1/info", "Describe this member"),
        get::<summary::Overview>("/v1/overview", "Summarize health and capacity").read("namespace"),
        get::<List<summary::SearchResult>>("/v1/search", "Search names and IDs")
            .read("q! limit:integer"),
        get::<summary::ChangeCursor>("/v1/changes", "Wait for any change")
            .query("since:integer cluster"),
        download("/v1/watch", "Stream changed rows", "application/jsonl")
            .query("kinds namespace resume:integer cluster"),
        get::<Paged<List<view::EventView>>>("/v1/events", "List events")
            .read("since:integer kind namespace name")
            .paged(),
    ]
}

fn workloads() -> Vec<Operation> {
    vec![
        get::<Paged<report::StatusReport>>("/v1/status", "Get the status of sources and objects")
            .read(OBJECT_FILTERS)
            .paged(),
        get::<Paged<List<view::ObjectView>>>("/v1/objects", "List objects")
            .read(OBJECT_FILTERS)
            .paged(),
        get::<view::ObjectView>("/v1/object", "Get an object").read(OBJECT),
        get::<dependencies::DependencyGraph>("/v1/object/dependencies", "Get a dependency graph")
            .read(OBJECT),
        get::<view::WhyReport>("/v1/why", "Explain an object's status")
            .read("kind namespace name!"),
        get::<Paged<report::TaskList>>("/v1/tasks", "List tasks")
            .read("namespace all:boolean kind name agent state selector")
            .paged(),
        get::<report::TaskRow>("/v1/task", "Get a task").read("task!"),
        get::<List<view::NamespaceView>>("/v1/namespaces", "List namespaces").read("namespace"),
        get::<Paged<List<view::VolumeView>>>("/v1/volumes", "List volumes")
            .read("namespace kind name agent state")
            .paged(),
        get::<List<endpoints::ServiceView>>("/v1/endpoints", "List endpoints")
            .read(OPTIONAL_OBJECT),
        get::<Vec<endpoints::TargetGroup>>("/v1/endpoints/prometheus", "List Prometheus targets")
            .read("kind namespace name port"),
        get::<endpoints::VirtualIpReport>("/v1/virtual-ips", "List virtual IPs").read("namespace"),
        get::<List<usage::UsageRow>>("/v1/usage", "Measure resource usage").read(OPTIONAL_OBJECT),
        get::<usage::UsageTotal>("/v1/usage/total", "Measure total usage").read(OPTIONAL_OBJECT),
        download("/v1/logs", "Read a task's output", BINARY)
            .query("task! stream tail:integer lines:integer since_time")
            .query("timestamps:boolean follow:boolean"),
        websocket("/v1/exec", "Run a command in a task")
            .query("task! command! tty:boolean columns:integer rows:integer term actor"),
        websocket("/v1/port-forward", "Connect to a task's port").query("task! port! actor"),
        get::<request::Beginning>("/v1/client", "Start a client session"),
        post::<request::Submission, request::Answer>("/v1/requests", "Submit a change").response(
            409,
            "Rejected",
            json::<request::Answer>(),
        ),
    ]
}

fn gitops() -> Vec<Operation> {
    vec![
        get::<List<history::Happening>>("/v1/history", "List the sync history")
            .query("source before:integer limit:integer"),
        get::<repository::RollbackTarget>("/v1/history/rollback", "Get the rollback target")
            .query("source!"),
        get::<List<repository::SourceView>>("/v1/sources", "List sources").read("namespace"),
        get::<List<repository::Branch>>("/v1/git/branches", "List branches").query("source!"),
        get::<List<repository::Commit>>("/v1/git/commits", "List commits")
            .query("source! revision limit:integer"),
        get::<repository::RevisionDiff>("/v1/git/diff", "Compare two revisions")
            .query("source! from to!"),
        get::<repository::RevisionPlan>("/v1/git/plan", "Plan a revision")
            .query("source! revision!"),
        get::<report::DriftReport>("/v1/drift", "Get the drift report").read("namespace"),
        get::<report::FetchReport>("/v1/fetch", "Get a source's last fetch").read(OBJECT),
        post::<preview::PlanRequest, preview::Preview>("/v1/plan", "Preview placements")
            .query("namespace"),
        post::<image_pins::ResolveRequest, image_pins::Resolution>(
            "/v1/images/resolve",
            "Resolve an image tag",
        )
        .query("namespace"),
        post::<spec::Spec, image_pins::PrefetchStatus>("/v1/images/prefetch", "Pre-pull images")
            .query(OBJECT),
    ]
}

fn packages() -> Vec<Operation> {
    vec![
        get::<List<PackageView>>("/v1/packages", "List the built-in packages"),
        get::<InstalledPackages>("/v1/packages/instances", "List installed packages")
            .query("source!"),
        post::<InstallRequest, InstallReport>("/v1/packages/plan", "Plan an install"),
        post::<InstallRequest, InstallReport>("/v1/packages/install", "Install a package")
            .response(422, "Refused", json::<InstallReport>()),
    ]
}

fn frameworks() -> Vec<Operation> {
    vec![
        get::<List<view::KindView>>("/v1/kinds", "List kinds and their schemas").read(""),
        get::<List<view::FrameworkView>>("/v1/frameworks", "List frameworks").read(""),
        get::<List<view::LogLineView>>("/v1/frameworks/logs", "Read a scheduler's log")
            .query("name! namespace tail:integer"),
        get::<List<framework::SeatUsage>>("/v1/frameworks/usage", "List the usage of seats"),
        post::<view::ResetRequest, view::ResetReport>("/v1/frameworks/reset", "Retry paused seats"),
        post::<view::QueryRequest, view::QueryReport>("/v1/frameworks/query", "Query a scheduler"),
        get::<request::CallReport>("/v1/frameworks/call", "Wait for a scheduler command")
            .query("framework! namespace! call:integer!"),
        download("/v1/frameworks/recording", "Download a recording", BINARY)
            .query("framework! namespace!"),
        post::<framework::RecordRequest, framework::RecordRequest>(
            "/v1/frameworks/recording",
            "Start or stop recording",
        ),
    ]
}

fn nodes() -> Vec<Operation> {
    vec![
        get::<Paged<List<view::AgentView>>>("/v1/agents", "List agents")
            .read("agent state selector")
            .paged(),
        get::<summary::ClusterMap>("/v1/map", "Get the load of all agents")
            .read("group q state selector"),
        get::<List<moves::Move>>("/v1/rebalance", "Propose task moves")
            .read("most:integer empty:boolean"),
        get::<member::MemberList>("/v1/members", "List members").read(""),
        post::<member::MemberRequest, member::MemberAnswer>("/v1/members", "Change the membership"),
        download("/v1/snapshot", "Download a backup", BINARY),
        Operation::new("post", "/v1/blobs", "Store a blob")
            .body(Content::Raw(BINARY))
            .ok(json::<id::Digest>()),
        post::<cluster::ClusterRequest, cluster::ClusterChange>("/v1/cluster", "Change an upgrade"),
        get::<cluster::ReplacementAnswer>("/v1/cluster/replacement", "Get a node's upgrade target"),
        post::<cluster::ProgramNews, cluster::ReplacementAnswer>(
            "/v1/cluster/replacement",
            "Report a node's upgrade",
        ),
        download("/v1/cluster/program", "Download the target binary", BINARY),
    ]
}

fn security() -> Vec<Operation> {
    vec![
        get::<List<token::TokenView>>("/v1/tokens", "List tokens"),
        post::<token::TokenRequest, token::TokenAnswer>("/v1/tokens", "Create a token"),
        post::<token::RevokeRequest, token::RevokeAnswer>("/v1/tokens/revoke", "Revoke a token"),
        get::<grant::AccessList>("/v1/access", "List access rules"),
        post::<grant::AccessRequest, grant::AccessAnswer>("/v1/access", "Change access rules"),
        get::<grant::AccessCheck>("/v1/access/check", "Check a role").query("role! who namespace"),
        get::<Paged<audit::AuditList>>("/v1/audit", "Read the audit log")
            .query("since:integer wait:boolean")
            .paged(),
        get::<audit::RefusedList>("/v1/audit/refused", "List denied requests"),
        post::<enrol::EnrolRequest, enrol::EnrolAnswer>("/v1/enrol", "Join a node").public(),
        post::<enrol::RenewRequest, enrol::EnrolAnswer>("/v1/renew", "Renew a certificate"),
        get::<enrol::AuthoritiesAnswer>("/v1/authorities", "Get the trusted CAs").public(),
        post::<enrol::FollowRequest, enrol::FollowRequest>(
            "/v1/authorities/followed",
            "Acknowledge a CA change",
        ),
        post::<String, String>("/v1/authorities/key", "Transfer the CA key between members")
            .query("since:integer!"),
        get::<ca::CaReport>("/v1/ca", "Get the state of CA rotation"),
        post::<ca::CaRequest, ca::CaReport>("/v1/ca", "Rotate the CA"),
        get::<secret::KeysReport>("/v1/secrets/keys", "List secret keys"),
        post::<secret::KeysRequest, secret::KeysReport>("/v1/secrets/keys", "Rotate secret keys"),
        post::<secret::ShowRequest, secret::ShowAnswer>("/v1/secrets/show", "Re-encrypt a secret"),
        post::<String, bool>("/v1/secrets/ring", "Transfer secret keys between members"),
    ]
}
