//! The request bodies that each kind of webhook needs.

use std::str::FromStr;

use kelson_model::history::{Happening, Outcome};
use kelson_model::id::Digest;
use kelson_model::report::API_VERSION;
use kelson_model::text::truncate;
use kelson_model::time::WallTime;
use kelson_trust::{Fetcher, Secret};
use serde::Serialize;
use serde_json::{Value, json};

use super::delivery_error::DeliveryError::{self, Permanent};

const MAX_DISCORD_CONTENT: usize = 2000;
const MAX_PAGERDUTY_SUMMARY: usize = 1024;
/// Alertmanager resolves an alert after five minutes, unless it is repeated or has an end.
const ALERT_LIFETIME_MS: u64 = 365 * 24 * 3_600_000;

/// The API that a webhook implements.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Api {
    /// Also suits Slack and Mattermost, which read `text`.
    Kelson,
    Discord,
    Teams,
    PagerDuty,
    Alertmanager,
}

impl FromStr for Api {
    type Err = DeliveryError;

    fn from_str(value: &str) -> Result<Self, DeliveryError> {
        match value {
            "kelson" => Ok(Self::Kelson),
            "discord" => Ok(Self::Discord),
            "teams" => Ok(Self::Teams),
            "pagerduty" => Ok(Self::PagerDuty),
            "alertmanager" => Ok(Self::Alertmanager),
            _ => Err(Permanent(
                "`format` must be kelson, discord, teams, pagerduty or alertmanager".to_owned(),
            )),
        }
    }
}

impl Api {
    fn of(host: &str, path: &[&str]) -> Self {
        let is_in = |domains: &[&str]| {
            let mut rests = domains.iter().filter_map(|it| host.strip_suffix(it));
            rests.any(|it| it.is_empty() || it.ends_with('.'))
        };
        match path {
            // With a further segment, such as `slack`, Discord expects that service's body.
            ["api", .., "webhooks", _, _] if is_in(&["discord.com", "discordapp.com"]) => {
                Self::Discord
            }
            [.., "triggers", "manual", "paths", "invoke"] => Self::Teams,
            _ if is_in(&["logic.azure.com", "api.powerplatform.com"]) => Self::Teams,
            [.., "enqueue"] if is_in(&["pagerduty.com"]) => Self::PagerDuty,
            [.., "api", "v1" | "v2", "alerts"] => Self::Alertmanager,
            _ => Self::Kelson,
        }
    }
}

/// The address of a webhook, and the bodies that it accepts.
#[derive(Debug)]
pub(super) struct Endpoint {
    url: Secret,
    api: Api,
    /// PagerDuty's integration key, and its URL for events that are no alerts.
    pagerduty: Option<(Secret, Secret)>,
}

impl Endpoint {
    /// Without a `format`, the URL decides.
    ///
    /// # Errors
    /// A field is invalid or missing. The message quotes none.
    pub(super) fn new(
        url: &str,
        format: Option<&str>,
        routing_key: Option<&str>,
    ) -> Result<Self, DeliveryError> {
        let parsed = Fetcher::check_url(url)?;
        let path = Vec::from_iter(parsed.path().split('/').filter(|it| !it.is_empty()));
        let api = match (format, routing_key) {
            (Some(format), _) => format.parse()?,
            (None, Some(_)) => Api::PagerDuty,
            (None, None) => Api::of(parsed.host_str().unwrap_or_default(), &path),
        };
        let mut pagerduty = None;
        if api == Api::PagerDuty {
            let (prefix, own_key) = match path.as_slice() {
                [prefix @ .., "integration", key, "enqueue"] => (prefix, Some(*key)),
                [prefix @ .., "v2", "enqueue"] | [prefix @ .., "v2", "change", "enqueue"] => {
                    (prefix, None)
                }
                other => (other, None),
            };
            let key = routing_key.or(own_key).ok_or_else(|| {
                Permanent("PagerDuty requires `routing-key`, the integration key".to_owned())
            })?;
            let mut changes = parsed.clone();
            changes.set_path(&[prefix, &["v2", "change", "enqueue"]].concat().join("/"));
            pagerduty = Some((Secret::new(key), Secret::new(changes)));
        }
        Ok(Self {
            url: Secret::new(url),
            api,
            pagerduty,
        })
    }

    pub(super) fn routing_key(&self) -> Option<&Secret> {
        self.pagerduty.as_ref().map(|it| &it.0)
    }

    /// Where an event goes. A deployment is a change event in PagerDuty, which pages nobody.
    pub(super) fn url(&self, event: &Happening) -> &Secret {
        let changes = self.pagerduty.as_ref().filter(|_| event.alert.is_none());
        changes.map_or(&self.url, |it| &it.1)
    }

    /// Keeps a value in a template from becoming a link, a mention or markup.
    pub(super) fn escape(&self) -> fn(String) -> String {
        match self.api {
            Api::Kelson => escape_for_slack,
            Api::Discord => escape_markdown,
            Api::Teams | Api::PagerDuty | Api::Alertmanager => std::convert::identity,
        }
    }

    pub(super) fn body(&self, text: &str, event: &Happening) -> Result<String, DeliveryError> {
        let body = match self.api {
            Api::Kelson => return notification(text, event),
            Api::Discord => json!({
                "content": String::from_iter(text.chars().take(MAX_DISCORD_CONTENT)),
                "allowed_mentions": {"parse": []},
            }),
            // A workflow of the user's own may read the other fields.
            Api::Teams => json!({
                "apiVersion": API_VERSION, "kind": "Notification", "text": text, "happening": event,
                "type": "message", "attachments": [adaptive_card(text)],
            }),
            Api::PagerDuty => pagerduty(self.routing_key().map(Secret::expose), text, event),
            Api::Alertmanager => alertmanager(text, event),
        };
        Ok(body.to_string())
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Notification<'a> {
    api_version: &'a str,
    kind: &'a str,
    text: &'a str,
    happening: &'a Happening,
}

/// Kelson's own body, for webhooks and commands.
pub(super) fn notification(text: &str, happening: &Happening) -> Result<String, DeliveryError> {
    let notification = Notification {
        api_version: API_VERSION,
        kind: "Notification",
        text,
        happening,
    };
    serde_json::to_string(&notification).map_err(|error| Permanent(error.to_string()))
}

fn escape_for_slack(value: String) -> String {
    let value = value.replace('&', "&amp;");
    value.replace('<', "&lt;").replace('>', "&gt;")
}

fn escape_markdown(value: String) -> String {
    let escape = |it: char| {
        "\\*_~`|[]<>#"
            .contains(it)
            .then_some('\\')
            .into_iter()
            .chain([it])
    };
    value.chars().flat_map(escape).collect()
}

/// Unlike a text block, a text run is not read as Markdown.
fn adaptive_card(text: &str) -> Value {
    json!({
        "contentType": "application/vnd.microsoft.card.adaptive",
        "content": {
            "type": "AdaptiveCard", "version": "1.2",
            "$schema": "http://adaptivecards.io/schemas/adaptive-card.json",
            "body": [{"type": "RichTextBlock", "inlines": [{"type": "TextRun", "text": text}]}],
        },
    })
}

fn pagerduty(key: Option<&str>, text: &str, event: &Happening) -> Value {
    let (summary, at) = (truncate(text, MAX_PAGERDUTY_SUMMARY), event.at.to_string());
    let Some(alert) = &event.alert else {
        let payload = json!({"summary": summary, "source": event.source, "timestamp": at});
        return json!({"routing_key": key, "payload": payload});
    };
    let (object, severity) = (&alert.object, alert.severity.as_str());
    let identity = format!("{} {object} {severity} {}", object.namespace, alert.since);
    json!({
        "routing_key": key,
        "event_action": if event.outcome == Outcome::Firing { "trigger" } else { "resolve" },
        "dedup_key": Digest::of(identity.as_bytes()).hex(),
        "payload": {
            "summary": summary, "source": object.to_string(), "severity": severity,
            "timestamp": at, "class": alert.reason, "group": event.source,
        },
    })
}

fn alertmanager(text: &str, event: &Happening) -> Value {
    let annotations = json!({"summary": text});
    let Some(alert) = &event.alert else {
        let labels = json!({
            "alertname": "KelsonEvent", "severity": "info", "source": event.source,
            "outcome": event.outcome.as_str(), "number": event.number.to_string(),
        });
        return json!([{"labels": labels, "annotations": annotations}]);
    };
    let end = match event.outcome == Outcome::Firing {
        true => WallTime(event.at.0.saturating_add(ALERT_LIFETIME_MS)),
        false => event.at.max(alert.since),
    };
    json!([{
        "labels": {
            "alertname": format!("Kelson{}", alert.reason), "severity": alert.severity.as_str(),
            "source": alert.source, "kind": alert.object.kind, "name": alert.object.name,
            "namespace": alert.object.namespace.to_string(),
        },
        "annotations": annotations,
        "startsAt": alert.since.to_string(),
        "endsAt": end.to_string(),
    }])
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn the_url_selects_the_api() {
        for (url, api) in [
            ("discord.com/api/webhooks/1/a", Api::Discord),
            (
                "canary.discord.com/api/v10/webhooks/1/a?wait=true",
                Api::Discord,
            ),
            ("discord.com/api/webhooks/1/a/slack", Api::Kelson),
            ("notdiscord.com/api/webhooks/1/a", Api::Kelson),
            (
                "a.westus.logic.azure.com:443/workflows/1/triggers/manual/paths/invoke?sig=a",
                Api::Teams,
            ),
            (
                "a.environment.api.powerplatform.com/powerautomate/automations/direct/a",
                Api::Teams,
            ),
            (
                "events.eu.pagerduty.com/integration/key/enqueue",
                Api::PagerDuty,
            ),
            ("alerts.test/prefix/api/v2/alerts", Api::Alertmanager),
            ("hooks.slack.com/services/a/b/c", Api::Kelson),
        ] {
            let endpoint = Endpoint::new(&format!("https://{url}"), None, None).unwrap();
            assert_eq!(endpoint.api, api, "{url}");
        }
        let error = Endpoint::new("https://events.pagerduty.com/v2/enqueue", None, None);
        assert!(error.unwrap_err().to_string().contains("`routing-key`"));
    }
}
