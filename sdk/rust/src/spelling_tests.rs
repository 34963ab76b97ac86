#![expect(clippy::unwrap_used, reason = "tests")]

use serde_json::{Value, json};

use crate::testing::Stage;
use crate::{Defined, Framework, Problem, Runner, Schedules, Spec, Work, Workload, field};

#[derive(serde::Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "camelCase")]
struct Quiz {
    question_number: u32,
}

impl Spec for Quiz {
    fn tend(&self, _: &mut Work<'_, '_>) -> Result<(), String> {
        field!(run.comand).of(&Value::Null);
        Ok(())
    }

    fn problems(&self, _: &Value) -> Vec<Problem> {
        let at = |field| Problem::new(field, "wrong");
        match self.question_number {
            0 => vec![
                at(field!()),
                at(field!(questionNumber)),
                at(field!(run.env["a/b"])),
                at(field!(placement.constraints[0].maxPer)),
                at(field!([1].name)).within(&field!(ports)),
            ],
            1 => vec![at(field!(question_number))],
            2 => vec![at(field!(ports[0].nmae))],
            3 => vec![at(field!(ports.name))],
            _ => vec![at(field!(command))],
        }
    }
}

impl Defined for Quiz {
    fn framework() -> Framework {
        Framework::new("quiz", "1").kind::<Self>()
    }
}

fn validate(number: u32) -> Result<String, String> {
    let about = json!({"kind": "Quiz", "spec": {"questionNumber": number}});
    Runner::<Schedules<Quiz>>::default().ask(&Stage::default(), "validate", &about.to_string())
}

#[test]
fn problems_are_at_fields_of_the_struct_or_of_the_template() {
    validate(0).unwrap();
    let told = ["question_number", "ports[…].nmae", "ports.name", "/command"];
    for (number, field) in (1..).zip(told) {
        let error = validate(number).unwrap_err();
        assert!(error.contains(field), "{error}");
    }
}

#[test]
fn a_misspelt_field_that_is_only_read_fails_the_turn() {
    let mut stage = Stage::default();
    stage.workloads.push(Workload::default());
    stage.names.insert(0, "first".to_owned());
    stage
        .specs
        .insert((0, 0), json!({"questionNumber": 0}).to_string());
    let outcome = Runner::<Schedules<Quiz>>::default().turn(&stage, 0, 0, 1);
    assert!(outcome.unwrap_err().contains("field!(run.comand)"));
}
