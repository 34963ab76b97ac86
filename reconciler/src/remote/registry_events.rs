//! Recognizes the notifications of registries that announce no new image.
//!
//! A registry may report every pull, including the image updater's own requests. Answering those
//! with another check would never end.

use serde::Deserialize;

/// The relevant fields of CNCF Distribution, which GitLab also runs, and of Harbor.
#[derive(Deserialize)]
struct Notification {
    events: Option<Vec<Event>>,
    #[serde(rename = "type")]
    kind: Option<String>,
}

#[derive(Deserialize)]
struct Event {
    action: String,
    target: Option<Target>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Target {
    media_type: Option<String>,
}

/// Whether a body reports only pulls, or uploads of the blobs that precede a manifest.
pub(super) fn is_irrelevant_event(body: &[u8]) -> bool {
    let is_irrelevant = |event: &Event| {
        let kind = event
            .target
            .as_ref()
            .and_then(|it| it.media_type.as_deref());
        event.action == "pull" || kind == Some("application/octet-stream")
    };
    serde_json::from_slice::<Notification>(body).is_ok_and(|it| {
        it.kind.as_deref() == Some("PULL_ARTIFACT")
            || it.events.is_some_and(|all| all.iter().all(is_irrelevant))
    })
}
