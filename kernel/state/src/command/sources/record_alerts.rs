//! Fires and resolves alerts. Each transition is an event of its object, and a history row that
//! queues the notification.

use kelson_model::alert::{Alert, AlertSeverity};
use kelson_model::history::{Happening, Outcome};
use kelson_model::object::ObjectKey;

use crate::context::Context;
use crate::reply::Reply;
use crate::state::State;

/// Records the transitions that the leader has observed. A repeated one has no effect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordAlerts {
    /// In order.
    pub transitions: Vec<AlertTransition>,
}

/// The start or the end of an alert.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AlertTransition {
    /// The object.
    pub object: ObjectKey,
    /// Which of its alerts.
    pub severity: AlertSeverity,
    /// Why it fires; `None` resolves it.
    pub reason: Option<String>,
    /// The text of the notification.
    pub message: String,
}

form!(RecordAlerts { transitions });
form!(AlertTransition { object, severity, reason as Name, message });

pub(crate) fn apply(state: &mut State, context: &Context, command: &RecordAlerts) -> Reply {
    for transition in &command.transitions {
        let key = &transition.object;
        let object = state.objects.get(key).cloned();
        let open = state.alert(key, transition.severity).cloned();
        let (alert, outcome, event) = match (open, &transition.reason, &object) {
            (None, Some(reason), Some(object)) => {
                let alert = Alert {
                    object: key.clone(),
                    severity: transition.severity,
                    reason: reason.clone(),
                    since: context.wall,
                    source: object.source.clone().unwrap_or_default(),
                };
                state.open_alert(alert.clone());
                (alert, Outcome::Firing, "AlertFiring")
            }
            (Some(alert), None, _) => {
                state.close_alert(&alert);
                (alert, Outcome::Resolved, "AlertResolved")
            }
            (None, None, _) | (None, Some(_), None) | (Some(_), Some(_), _) => continue,
        };
        let revision = object.as_ref().and_then(|it| it.revision.as_ref());
        let row = context.history_row(&alert.source, revision, outcome, &transition.message);
        state.push_event(context.event(event, Some(key), row.message.clone()));
        state.push_history(Happening {
            alert: Some(Box::new(alert)),
            ..row
        });
    }
    context.done(None)
}
