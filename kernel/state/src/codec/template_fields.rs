//! The cluster version that the fields of a task template need.
//!
//! The fields of version 2 are listed here, because they have schema defaults and count only when
//! set to another value. Later ones are in [`kelson_model::template_fields`].

use kelson_model::capability::Capability;
use kelson_model::feature::Feature;
use kelson_model::secret::SECRET_REF;
use kelson_model::template::TaskTemplate;
use kelson_model::template_reader::TemplateReader;
use serde_json::Value;

/// The resources that every cluster version has.
const ALWAYS: [&str; 3] = ["cpus", "memory", "disk"];

/// Returns the first template field that a specification sets and the reader's cluster version
/// lacks, with the version that it needs.
pub(super) fn newer_field<'a>(
    spec: &'a Value,
    reader: TemplateReader<'_>,
) -> Option<(&'a str, u32)> {
    let mut all = reader.pointers(spec).into_iter().zip(reader.read(spec));
    all.find_map(|(place, template)| {
        let later = reader
            .used(spec, &place)
            .into_iter()
            .map(|it| (it.path, it.since));
        let shared = template
            .iter()
            .any(|it| it.ports.iter().any(|port| it.shares_number(port)));
        let later = later.chain(shared.then_some((
            "one port for TCP and UDP",
            Feature::SharedPortNumbers.since(),
        )));
        let is_nested = TaskTemplate::from_spec(spec, &place)
            .is_ok_and(|it| it.has_nested_or_unmounted_volume());
        let later = later.chain(is_nested.then_some((
            "a volume without a path, or with a nested path",
            Feature::SharedVolumes.since(),
        )));
        let filter = template.as_ref().ok().and_then(Capability::for_port_filter);
        let later = later.chain(filter.map(|_| {
            (
                "`publish` in the node's network",
                Feature::PortFilters.since(),
            )
        }));
        let second = template
            .ok()
            .and_then(|it| of_version_2(&it, spec.pointer(&place)?));
        let mut used = later.chain(second.map(|(name, feature)| (name, feature.since())));
        used.find(|(_, since)| *since > reader.version)
    })
}

fn of_version_2<'a>(template: &TaskTemplate, written: &'a Value) -> Option<(&'a str, Feature)> {
    let fields = [
        (
            "placement",
            Feature::Placement,
            !template.placement.is_default(),
        ),
        ("volumes", Feature::Volumes, !template.volumes.is_empty()),
        (
            SECRET_REF,
            Feature::Secrets,
            template.run.secrets().next().is_some(),
        ),
        (
            "priority",
            Feature::Priorities,
            !template.priority.is_default(),
        ),
    ];
    let field = fields
        .into_iter()
        .find_map(|(name, feature, is_set)| is_set.then_some((name, feature)));
    field.or_else(|| {
        // An unknown resource counts even if its amount is zero.
        let mut names = written
            .get("resources")?
            .as_object()?
            .keys()
            .map(String::as_str);
        let name = names.find(|name| !ALWAYS.contains(name))?;
        Some((name, Feature::CustomResources))
    })
}
