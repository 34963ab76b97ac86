//! `kind: Flock`: a small framework with a configuration, a check and a command of its own. In
//! tests it competes with `service` for too little capacity.

use kelson_sdk::serde_json::{Value, from_value, json};
use kelson_sdk::{Call, Framework, Problem, Slots, Span, Spec, Turn, Work, field};
use schemars::JsonSchema;
use serde::Deserialize;

/// Birds that fly for ever.
#[derive(Deserialize, JsonSchema)]
struct Flock {
    /// How many.
    #[serde(default = "one")]
    #[schemars(range(max = 10_000))]
    birds: u32,
    /// What they sing.
    #[cfg(feature = "song")]
    #[expect(dead_code, reason = "nobody listens")]
    song: Option<String>,
}

fn one() -> u32 {
    1
}

#[derive(Default, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct Config {
    /// No flock is larger.
    max_birds: Option<u32>,
}

impl Spec for Flock {
    const COUNT: Option<&str> = Some("birds");
    const AUTOSCALES: bool = true;

    fn tend(&self, work: &mut Work<'_, '_>) -> Result<(), String> {
        let config: Config = from_value(work.turn.read.config()).unwrap_or_default();
        let birds = self.birds.min(config.max_birds.unwrap_or(u32::MAX));
        Slots::count(birds).healthy_after(Span(0)).keep(work);
        Ok(())
    }

    fn problems(&self, whole: &Value) -> Vec<Problem> {
        let grounded = || Problem::new(field!(run.command), "an ostrich cannot fly");
        Vec::from_iter((field!(run.command).of(whole) == "ostrich").then(grounded))
    }
}

/// Adds seeds to those of the namespace, and returns the total.
fn feed(turn: &mut Turn<'_>, call: &Call) -> Result<Value, String> {
    let before: u64 = turn.read.shared("seeds")?.unwrap_or(0);
    let more = call.arguments.get("seeds").and_then(Value::as_u64);
    let seeds = before.saturating_add(more.unwrap_or(1));
    turn.share("seeds", &seeds);
    Ok(json!({"seeds": seeds}))
}

kelson_sdk::export_framework!(
    Birds = Framework::new("birds", env!("CARGO_PKG_VERSION"))
        .kind::<Flock>()
        .config::<Config>()
        .verb("feed", feed)
);
