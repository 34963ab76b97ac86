//! `kind: Witness`: runs one task, and reports the specification as its scheduler saw it.

use kelson_sdk::serde_json::{Value, json};
use kelson_sdk::{Call, Framework, Slots, Span, Spec, Turn, Work};
use schemars::{JsonSchema, Schema};
use serde::Deserialize;

const MARKER: &[u8] = b"own-fields:";

/// The marker, then blanks. A test writes field names there in the built component, because the
/// names that the template gains later are unknown at build time.
static OWN_FIELDS: [u8; 1024] = {
    let mut bytes = [b' '; 1024];
    bytes.split_at_mut(MARKER.len()).0.copy_from_slice(MARKER);
    bytes
};

fn add_own_fields(schema: &mut Schema) {
    let bytes = std::hint::black_box(&OWN_FIELDS);
    let names = String::from_utf8_lossy(bytes.split_at(const { MARKER.len() }).1);
    if let Some(Value::Object(fields)) = schema.get_mut("properties") {
        for name in names.split_whitespace() {
            fields.insert(name.to_owned(), json!({"type": "integer"}));
        }
    }
}

#[derive(Deserialize, JsonSchema)]
#[schemars(transform = add_own_fields)]
struct Witness {
    #[serde(default = "one")]
    witnesses: u32,
}

fn one() -> u32 {
    1
}

impl Spec for Witness {
    const COUNT: Option<&str> = Some("witnesses");

    fn tend(&self, work: &mut Work<'_, '_>) -> Result<(), String> {
        let spec = work.turn.read.spec(work.row.id, work.row.generation);
        if work.turn.read.shared::<Value>("spec")? != spec {
            work.turn.share("spec", &spec);
        }
        Slots::count(self.witnesses)
            .healthy_after(Span(0))
            .keep(work);
        Ok(())
    }
}

/// Returns the last specification, and how often this was called: both are stored state.
fn seen(turn: &mut Turn<'_>, _: &Call) -> Result<Value, String> {
    let calls = turn.read.shared::<u64>("calls")?.unwrap_or(0) + 1;
    turn.share("calls", &calls);
    Ok(json!({"calls": calls, "spec": turn.read.shared::<Value>("spec")?}))
}

kelson_sdk::export_framework!(
    Witnesses = Framework::new("witness", "1.0.0")
        .kind::<Witness>()
        .verb("seen", seen)
);
