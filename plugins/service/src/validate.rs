//! What is wrong with a Service beyond its schema and its template: numbers that must fit together.

use kelson_sdk::quantity::duration_ms;
use kelson_sdk::serde_json::Value;
use kelson_sdk::{Amount, Problem, checks, template};

use crate::steps::Step;

/// Everything that is wrong with a normalised specification.
pub(crate) fn problems(spec: &Value) -> Vec<Problem> {
    let mut problems = checks::problems(spec, &[]);
    check_update(spec, &mut problems);
    check_times(spec, &mut problems);
    problems
}

fn check_update(spec: &Value, problems: &mut Vec<Problem>) {
    let part = |name: &str| {
        spec.pointer(&format!("/update/{name}"))
            .and_then(Amount::read)
    };
    let is_none =
        |amount: Option<Amount>| matches!(amount, Some(Amount::Count(0) | Amount::Percent(0)));
    let (surge, unavailable) = (part("maxSurge"), part("maxUnavailable"));
    let template = template::read(spec);
    let steps = Step::all(spec).unwrap_or_default();
    let is_alone = template.has_volumes || template.has_fixed_port;
    if let Some(place) = steps.iter().position(|step| step.keep_old && is_alone) {
        problems.push(Problem::new(
            format!("/update/steps/{place}/keepOld"),
            "with volumes or a fixed port, no task runs beside the one that it replaces: drop keepOld",
        ));
    }
    if template.has_volumes {
        // As below.
        let is_wish = surge.is_some_and(|surge| surge != Amount::Count(1)) && !is_none(surge);
        if is_wish {
            problems.push(Problem::new(
                "/update/maxSurge",
                "a slot with volumes has one task at a time: drop maxSurge, and set maxUnavailable for the pace",
            ));
        }
    } else if template.has_fixed_port {
        // 1 is what the default writes; it cannot be told from a wish.
        let is_wish = surge.is_some_and(|surge| surge != Amount::Count(1)) && !is_none(surge);
        if is_wish {
            problems.push(Problem::new(
                "/update/maxSurge",
                "with a fixed port at most one task is started beside the one that it replaces, and only where their ports differ; drop maxSurge, and set maxUnavailable for the pace",
            ));
        }
    } else if is_none(surge) && is_none(unavailable) {
        problems.push(Problem::new(
            "/update",
            "maxSurge and maxUnavailable are both 0: no task could ever be replaced; set one of them to 1",
        ));
    }
}

fn check_times(spec: &Value, problems: &mut Vec<Problem>) {
    let time = |pointer: &str| duration_ms(spec.pointer(pointer)?.as_str()?);
    if let (Some(healthy), Some(deadline)) = (
        time("/update/minHealthyTime"),
        time("/update/progressDeadline"),
    ) && deadline <= healthy
    {
        problems.push(Problem::new(
            "/update/progressDeadline",
            "must be longer than minHealthyTime, or every version would be given up",
        ));
    }
    if let (Some(initial), Some(max)) = (
        time("/restart/backoff/initial"),
        time("/restart/backoff/max"),
    ) && max < initial
    {
        problems.push(Problem::new(
            "/restart/backoff/max",
            "must not be shorter than initial",
        ));
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use kelson_sdk::serde_json::json;

    /// The pointers that are complained about, with the first message.
    fn of(spec: Value) -> Vec<(String, String)> {
        let found = problems(&spec).into_iter();
        found
            .map(|problem| (problem.pointer, problem.message))
            .collect()
    }

    fn only(spec: Value, pointer: &str, word: &str) {
        let found = of(spec);
        let (at, message) = found.first().unwrap();
        assert_eq!((found.len(), at.as_str()), (1, pointer), "{message}");
        assert!(message.contains(word), "{message}");
    }

    #[test]
    fn an_update_must_be_possible() {
        only(
            json!({"update": {"maxSurge": 0, "maxUnavailable": 0}}),
            "/update",
            "both 0",
        );
        only(
            json!({"update": {"maxSurge": "0%", "maxUnavailable": 0}}),
            "/update",
            "both 0",
        );
        let surge = json!({"volumes": [{"name": "a", "path": "a"}], "update": {"maxSurge": 2}});
        only(surge, "/update/maxSurge", "one task at a time");
        let green = json!({"steps": [{"share": 1, "keepOld": true}]});
        let green = json!({"ports": [{"name": "a", "port": 80}], "update": green});
        only(green, "/update/steps/0/keepOld", "fixed port");
        let fixed = |surge: Value| json!({"ports": [{"name": "a", "port": 80}], "update": {"maxSurge": surge, "maxUnavailable": 0}});
        only(fixed(json!(2)), "/update/maxSurge", "fixed port");
        assert_eq!(of(fixed(json!(1))), []);
        assert_eq!(of(fixed(json!(0))), []);
    }

    #[test]
    fn times_must_fit_together() {
        only(
            json!({"update": {"minHealthyTime": "10m", "progressDeadline": "10m"}}),
            "/update/progressDeadline",
            "longer",
        );
        only(
            json!({"restart": {"backoff": {"initial": "10s", "max": "5s"}}}),
            "/restart/backoff/max",
            "initial",
        );
    }
}
