//! Inspects a component's imports, description and memory requirement.

use std::collections::BTreeMap;

use kelson_model::framework::{Description, Limits};
use kelson_model::id::Digest;
use kelson_model::quantity::Bytes;
use serde::Serialize;
use serde_json::json;
use wit_component::DecodedWasm;
use wit_parser::WorldItem;

use crate::certify::min_memory;
use crate::scenario::{RunMode, Scenario, ScenarioRun, Subject};

/// The output of `kelson framework inspect`.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Inspection {
    /// The digest with which a manifest can pin it.
    pub digest: Digest,
    /// The size of its file.
    pub bytes: usize,
    /// The imported functions, by interface.
    pub imports: BTreeMap<String, Vec<String>>,
    /// The smallest memory class in which an instance starts; `None` if none suffices.
    pub memory: Option<Bytes>,
    /// The default limits.
    pub limits: Limits,
    /// Its self-description, including schemas.
    pub description: Description,
}

/// Inspects a loaded component.
///
/// # Errors
/// Its types cannot be read.
pub fn inspect(subject: &Subject, component: &[u8]) -> Result<Inspection, String> {
    let decoded = wit_component::decode(component).map_err(|error| format!("{error:#}"))?;
    let DecodedWasm::Component(resolve, world) = decoded else {
        return Err("it contains only interfaces and no code".to_owned());
    };
    let mut imports = BTreeMap::new();
    for (name, item) in resolve.worlds.get(world).iter().flat_map(|it| &it.imports) {
        if let WorldItem::Interface { id, .. } = item {
            let functions = resolve.interfaces.get(*id).into_iter();
            let functions = functions.flat_map(|it| it.functions.keys().cloned());
            imports.insert(resolve.name_world_key(name), functions.collect());
        }
    }
    let empty = Scenario::from_value(&json!({"steps": []}))?;
    Ok(Inspection {
        digest: subject.digest.clone(),
        bytes: component.len(),
        imports,
        memory: min_memory(&ScenarioRun::new(subject, &empty, RunMode::Warm)),
        limits: Limits::default(),
        description: subject.description.clone(),
    })
}
