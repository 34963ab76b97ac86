//! The fields of each kind of entry, and their validation. No message quotes a secret.

use kelson_images::ClusterRegistry;
use kelson_log_shipping::validate_sink;
use kelson_model::config::{ConfigKind, ConfigValues, is_config_name};
use kelson_model::object::Namespace;
use kelson_model::text::trim_input;
use kelson_model::time::WallTime;
use kelson_trust::{ExternalTls, Fetcher, Secret, github_app_jwt};

use super::clusters::validate_cluster;
use super::prometheus::Prometheus;

/// The limit of a name that a manifest refers to.
const MAX_NAME_BYTES: usize = 63;
const MIN_WEBHOOK_SECRET: usize = 16;
const FORGE_FIELDS: [&str; 3] = ["forge", "api", "repository"];
const SINGLE_LINE: [&str; 16] = [
    "commit-email",
    "aws-region",
    "aws-access-key",
    "aws-secret-key",
    "aws-session-token",
    "app-id",
    "routing-key",
    "endpoint",
    "api",
    "repository",
    "api-token",
    "branch",
    "username",
    "token",
    "password",
    "secret",
];

/// The fields that are stored in the clear. Any other is encrypted.
pub(super) fn public_fields(kind: ConfigKind) -> &'static [&'static str] {
    match kind {
        ConfigKind::Receiver => &[
            "sources",
            "forge",
            "api",
            "repository",
            "environment",
            "branch",
            "format",
            "app-id",
        ],
        ConfigKind::Git => &[
            "url",
            "sources",
            "ca.pem",
            "known_hosts",
            "insecure",
            "commit-email",
        ],
        ConfigKind::Webhook => &[],
        ConfigKind::Cluster => &["self", "url"],
        ConfigKind::Prometheus => &["url", "namespaces", "ca.pem", "aws-region"],
        ConfigKind::Registry => &["mirrors", "insecure", "ca.pem", "namespaces"],
        ConfigKind::LogSink => &[
            "url",
            "include",
            "namespaces",
            "labels",
            "buffer",
            "max-message",
            "framing",
            "ca.pem",
        ],
    }
}

fn secret_fields(kind: ConfigKind) -> &'static [&'static str] {
    match kind {
        ConfigKind::Receiver => &[
            "endpoint",
            "signing-key",
            "routing-key",
            "api-token",
            "app-key",
        ],
        // Some forges take the token as the user name.
        ConfigKind::Git => &["username", "token", "password", "identity", "commit-key"],
        ConfigKind::Webhook => &["secret"],
        ConfigKind::Cluster => &["token"],
        ConfigKind::Registry => &["credentials"],
        ConfigKind::LogSink => &["headers", "client.pem"],
        ConfigKind::Prometheus => &[
            "token",
            "username",
            "password",
            "headers",
            "client.pem",
            "aws-access-key",
            "aws-secret-key",
            "aws-session-token",
        ],
    }
}

/// Sets a field, or removes it if the value is empty.
pub(crate) fn set_field(
    kind: ConfigKind,
    values: &mut ConfigValues,
    field: &str,
    value: &str,
) -> Result<(), String> {
    let known = [public_fields(kind), secret_fields(kind)].concat();
    if matches!(field, "command" | "ssh_config") {
        return Err(format!(
            "`{field}` can run programs, so it must be a file on each member"
        ));
    }
    if !known.contains(&field) {
        return Err(format!(
            "unknown field {field:?}; expected one of {}",
            known.join(", ")
        ));
    }
    let mut value = trim_input(value).replace("\r\n", "\n").replace('\r', "\n");
    if field == "sources" {
        value = value.replace(',', "\n");
    }
    if value.contains('\0') {
        return Err(format!(
            "`{field}` contains a NUL character; save it as UTF-8"
        ));
    }
    let has_urls = matches!(kind, ConfigKind::Git | ConfigKind::Cluster);
    if value.contains('\n') && (SINGLE_LINE.contains(&field) || field == "url" && !has_urls) {
        return Err(format!("`{field}` must be a single line"));
    }
    if public_fields(kind).contains(&field) && value.contains("PRIVATE KEY-----") {
        return Err(format!(
            "`{field}` is not encrypted, and contains a private key"
        ));
    }
    match value.is_empty() {
        true => values.fields.remove(field),
        false => values.fields.insert(field.to_owned(), value),
    };
    Ok(())
}

pub(crate) fn validate_name(kind: ConfigKind, name: &str) -> Result<(), String> {
    let (is_valid, rule) = match kind == ConfigKind::Registry {
        true => (
            name.contains(['.', ':']) || name == "localhost",
            "the registry's HOST[:PORT], such as docker.io",
        ),
        false => (
            name.len() <= MAX_NAME_BYTES && !name.contains(':'),
            "up to 63 lowercase letters, digits and `-_.`",
        ),
    };
    ensure(
        is_valid && is_config_name(name),
        &format!("the name must be {rule}"),
    )
}

/// Checks a whole entry. Blocks.
pub(crate) fn validate(kind: ConfigKind, name: &str, values: &ConfigValues) -> Result<(), String> {
    for item in values.list("namespaces").filter(|it| *it != "*") {
        item.parse::<Namespace>()
            .map_err(|error| format!("`namespaces`: {error}"))?;
    }
    match kind {
        ConfigKind::Receiver => validate_receiver(values),
        ConfigKind::Git => validate_git(values),
        ConfigKind::Webhook => ensure(
            values
                .get("secret")
                .is_some_and(|it| it.len() >= MIN_WEBHOOK_SECRET),
            "`secret` must have at least 16 characters",
        ),
        ConfigKind::Registry => ClusterRegistry::parse(name, values)
            .map(drop)
            .map_err(|it| it.to_string()),
        ConfigKind::LogSink => validate_sink(values),
        ConfigKind::Prometheus => Prometheus::new(values).map(drop),
        ConfigKind::Cluster => validate_cluster(name, values),
    }
}

fn ensure(is_valid: bool, message: &str) -> Result<(), String> {
    is_valid.then_some(()).ok_or_else(|| message.to_owned())
}

fn validate_receiver(values: &ConfigValues) -> Result<(), String> {
    let has = |field| values.get(field).is_some();
    ensure(
        has("sources"),
        "`sources` is required: the sources that may use it, such as Source/shop or *",
    )?;
    ensure(
        FORGE_FIELDS
            .into_iter()
            .all(|it| has(it) != has("endpoint"))
            && (has("api-token") || has("app-id")) != has("endpoint"),
        "set either `endpoint`, or all of `forge`, `api`, `repository` and `api-token`",
    )?;
    ensure(
        matches!(
            values.get("forge"),
            None | Some("github" | "gitlab" | "gitea")
        ),
        "`forge` must be github, gitlab or gitea",
    )?;
    let field = if has("endpoint") { "endpoint" } else { "api" };
    let url = values.get(field).unwrap_or_default();
    Fetcher::check_url(url).map_err(|why| {
        format!("`{field}` must be an https:// URL, or http:// for a loopback IP address: {why}")
    })?;
    let format = values.get("format");
    ensure(
        matches!(
            format,
            None | Some("kelson" | "discord" | "teams" | "pagerduty" | "alertmanager")
        ),
        "`format` must be kelson, discord, teams, pagerduty or alertmanager",
    )?;
    let is_pagerduty = format.map_or(url.contains(".pagerduty.com/v2/"), |it| it == "pagerduty");
    ensure(
        !is_pagerduty || has("routing-key") || url.contains("/integration/"),
        "PagerDuty requires `routing-key`, the integration key",
    )?;
    match (values.get("app-id"), values.get("app-key")) {
        (None, None) => Ok(()),
        (Some(app), Some(key)) if values.get("forge") == Some("github") && !has("api-token") => {
            github_app_jwt(app, &Secret::new(key), WallTime(0))
                .map(drop)
                .map_err(str::to_owned)
        }
        _ => Err(
            "a GitHub App needs forge=github, `app-id` and `app-key`, and no `api-token`"
                .to_owned(),
        ),
    }
}

fn validate_git(values: &ConfigValues) -> Result<(), String> {
    let has = |field| values.get(field).is_some();
    ensure(
        has("url"),
        "`url` is required: the URL prefixes that may receive the credentials",
    )?;
    ensure(
        matches!(values.get("insecure"), None | Some("true" | "false")),
        "`insecure` must be true or false",
    )?;
    let has_password = |url: &str| {
        let authority = url.split('/').nth(2).and_then(|it| it.split_once('@'));
        authority.is_some_and(|(user, _)| user.contains(':'))
    };
    ensure(
        !values.list("url").any(has_password),
        "`url` is not encrypted; use `username` and `password`",
    )?;
    ensure(
        !values
            .list("url")
            .chain(values.list("sources"))
            .any(|it| it.contains('*')),
        "`url` and `sources` are prefixes, such as Source/shop; remove the `*`",
    )?;
    ensure(
        !(has("token") && has("password")),
        "set either `token` or `password`",
    )?;
    ensure(
        has("identity") == has("known_hosts"),
        "SSH requires both `identity` and `known_hosts`",
    )?;
    ensure(
        values
            .get("identity")
            .is_none_or(|it| it.contains("PRIVATE KEY-----")),
        "`identity` must be a private key; pass it as identity=@FILE",
    )?;
    ensure(
        values
            .get("commit-key")
            .is_none_or(|it| it.contains("PRIVATE KEY-----")),
        "`commit-key` must be an SSH private key; pass it as commit-key=@FILE",
    )?;
    values
        .get("ca.pem")
        .map_or(Ok(()), |it| ExternalTls::new(Some(it), None).map(drop))
}
