//! Firing and resolving alerts.

use kelson_model::alert::AlertSeverity;
use kelson_model::history::Outcome;
use kelson_state::command::{AlertTransition, Command, RecordAlerts};

use crate::support::world::{World, service, spec, through_snapshot};

pub(crate) fn transition(name: &str, reason: Option<&str>) -> Command {
    let transitions = vec![AlertTransition {
        object: service(name),
        severity: AlertSeverity::Critical,
        reason: reason.map(str::to_owned),
        message: "0 of 1 healthy".to_owned(),
    }];
    Command::RecordAlerts(RecordAlerts { transitions })
}

#[test]
fn an_alert_fires_and_resolves_once_even_if_its_object_is_deleted() {
    let mut world = World::new();
    world.serve(&service("web"), spec("a", 1));
    for name in ["web", "web", "unknown"] {
        world.done(transition(name, Some("Unavailable")));
    }
    assert_eq!(through_snapshot(&world.state).alerts.len(), 1);
    world.commit(Vec::new(), vec![service("web")]);
    for name in ["web", "web", "unknown"] {
        world.done(transition(name, None));
    }
    assert!(world.state.alerts.is_empty());
    let rows = Vec::from_iter(world.state.history.iter().filter(|it| it.alert.is_some()));
    let outcomes = Vec::from_iter(rows.iter().map(|it| (it.outcome, it.source.as_str())));
    assert_eq!(
        outcomes,
        [(Outcome::Firing, "dev"), (Outcome::Resolved, "dev")]
    );
    assert_eq!(rows[0].alert, rows[1].alert);
}
