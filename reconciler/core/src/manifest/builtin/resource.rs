//! Validates the resource names that tasks request and agents declare.

use kelson_model::resources::check_resource_name;

use crate::manifest::diagnostics::foreign_fields::{Equivalent, field_equivalent};
use crate::manifest::diagnostics::suggestions::nearest;

/// The well-known resources.
const WELL_KNOWN: [&str; 4] = ["cpus", "disk", "gpus", "memory"];

/// The error for using ports as a resource.
pub(crate) const NO_PORTS: &str = "ports are not a countable resource: tasks declare them in `ports`, and agents assign \
     them from --port-range";

/// Whether a name means ports.
pub(crate) fn is_port_name(name: &str) -> bool {
    matches!(name, "port" | "ports")
}

/// Whether a task may ask for a resource of this name.
pub(crate) fn is_resource(name: &str) -> bool {
    WELL_KNOWN.contains(&name) || check_resource(name).is_ok()
}

/// Checks that an agent can declare a resource of this name.
///
/// # Errors
/// The name is invalid; or it is a likely typo of a well-known resource, and would create one that
/// nothing else uses; or it refers to ports, which it would not count.
pub fn check_resource(name: &str) -> Result<(), String> {
    if is_port_name(name) {
        return Err(NO_PORTS.to_owned());
    }
    match intended_resource(name).filter(|intended| *intended != name) {
        Some(intended) => Err(format!(
            "unknown resource '{name}': did you mean {intended}?"
        )),
        None => check_resource_name(name),
    }
}

/// The well-known resource of which `name` is a synonym or a typo.
pub(crate) fn intended_resource(name: &str) -> Option<&'static str> {
    if let Some(Equivalent::Renamed(place)) = field_equivalent(name) {
        return place.strip_prefix("resources.");
    }
    let closest = nearest(name, WELL_KNOWN.into_iter())?;
    // Names such as `tpus` and `npus` are not typos.
    let is_other = name.ends_with("pus") && closest.word != name;
    (!is_other).then_some(closest.word)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn typos_of_well_known_resources_are_rejected_and_other_names_accepted() {
        for name in ["tapes", "tpus", "seats.cad", "licences"] {
            assert_eq!(check_resource(name), Ok(()), "{name}");
        }
        for (name, intended) in [
            ("gpu", "gpus"),
            ("nvidia.com/gpu", "gpus"),
            ("cpsu", "cpus"),
            ("mem", "memory"),
            ("memroy", "memory"),
        ] {
            let found = check_resource(name).err().unwrap_or_default();
            assert!(
                found.ends_with(&format!("did you mean {intended}?")),
                "{name}: {found}"
            );
            assert!(!is_resource(name) && is_resource(intended));
        }
        assert!(check_resource("cpus").is_err() && check_resource("Tapes").is_err());
    }
}
