//! Reads the task templates of a specification, for a given kind and cluster version.
//!
//! *Guarantees*: the result equals that of a binary whose newest cluster version is the given one.
//! A kind's own field is never read as a newer template field of the same name.

use std::borrow::Cow;
use std::collections::BTreeSet;

use serde_json::Value;

use crate::backup_spec;
use crate::capability::Capability;
use crate::feature::Feature;
use crate::framework::KindDescription;
use crate::placement::Constraint;
use crate::spec::find;
use crate::task_network::ROUTED;
use crate::template::{MAX_TEMPLATES, TaskTemplate, template_pointers};
use crate::template_fields::{FIELDS, Field};

/// The `$ref` by which a kind's schema includes the template.
const TEMPLATE: &str = "urn:kelson:template";

/// Reads templates.
#[derive(Debug, Clone, Copy)]
pub struct TemplateReader<'a> {
    /// The kind; `None` if no framework handles it, so that it has no templates.
    pub kind: Option<&'a KindDescription>,
    /// The cluster version.
    pub version: u32,
    /// The versioned fields, normally [`FIELDS`].
    pub fields: &'static [Field],
}

impl<'a> TemplateReader<'a> {
    /// A reader that accepts every field of this binary.
    pub fn newest(kind: Option<&'a KindDescription>) -> Self {
        Self {
            kind,
            version: u32::MAX,
            fields: FIELDS,
        }
    }

    /// The JSON pointers of a specification's templates, with lists expanded.
    pub fn pointers(&self, spec: &Value) -> Vec<String> {
        self.kind
            .map(|kind| template_pointers(&kind.templates, spec))
            .unwrap_or_default()
    }

    /// The JSON pointers of the init steps of the template at `place`.
    pub fn init_steps(&self, spec: &Value, place: &str) -> Vec<String> {
        let list = format!("{place}/init");
        let init = FIELDS.iter().find(|it| it.path == "init");
        let steps = find(spec, &list).and_then(Value::as_array);
        let steps = steps.filter(|_| {
            init.is_some_and(|it| it.since <= self.version && !self.is_shadowed(it, place))
        });
        (0..steps.map_or(0, Vec::len))
            .map(|index| format!("{list}/{index}"))
            .collect()
    }

    /// The JSON pointers of everything that has a `run`: each template, then its init steps.
    pub fn programs(&self, spec: &Value) -> Vec<String> {
        let with_steps = |place: String| {
            let steps = self.init_steps(spec, &place);
            std::iter::once(place).chain(steps)
        };
        self.pointers(spec)
            .into_iter()
            .flat_map(with_steps)
            .collect()
    }

    /// The versioned fields that the template at `place` sets, whatever the cluster version.
    pub fn used(&self, spec: &Value, place: &str) -> Vec<Field> {
        let template = find(spec, place).unwrap_or(&Value::Null);
        let present = self
            .fields
            .iter()
            .filter(|it| self.sets(it, template, place));
        present
            .filter(|it| !self.is_shadowed(it, place))
            .copied()
            .collect()
    }

    /// Reads each template, or returns its JSON pointer and the error.
    ///
    /// A template requires the capabilities of its own fields. It prefers those of the other
    /// templates, because schedulers put sidecars on the agent of their main task.
    pub fn read(&self, spec: &Value) -> Vec<Result<TaskTemplate, (String, String)>> {
        let mut all = BTreeSet::new();
        let mut templates = Vec::new();
        for (index, place) in self.pointers(spec).into_iter().enumerate() {
            let template = match index {
                0..MAX_TEMPLATES => self.read_one(spec, &place),
                _ => Err(format!(
                    "a workload can have at most {MAX_TEMPLATES} templates"
                )),
            };
            let used = self.used(spec, &place).into_iter();
            // Agents never see `backup`, and a constraint for it would replace the tasks.
            let known = used.filter(|it| {
                it.since <= self.version && !it.path.starts_with(backup_spec::TEMPLATE_FIELD)
            });
            let driver = template.as_ref().ok().and_then(Capability::for_driver);
            let resolver = template.as_ref().ok().and_then(Capability::for_resolver);
            let network = template.as_ref().ok().and_then(Capability::for_network);
            let filter = template.as_ref().ok().and_then(Capability::for_port_filter);
            let storage = (Feature::SharedVolumes.is_in(self.version)
                && template
                    .iter()
                    .any(TaskTemplate::has_nested_or_unmounted_volume))
            .then_some(Capability::TEMPLATE_V4);
            let interpolation = template
                .as_ref()
                .ok()
                .and_then(Capability::for_interpolation);
            let own: BTreeSet<Capability> = known
                .map(|it| it.needs)
                .chain(driver)
                .chain(resolver)
                .chain(interpolation.filter(|_| Feature::Interpolation.is_in(self.version)))
                .chain(storage)
                .chain(filter.filter(|_| Feature::PortFilters.is_in(self.version)))
                .chain(network.filter(|_| Feature::TaskNetwork.is_in(self.version)))
                .chain(template.iter().flat_map(Capability::for_dependencies))
                .collect();
            all.extend(own.iter().copied());
            templates.push(template.map(|it| (it, own)).map_err(|why| (place, why)));
        }
        let constrain = |(mut template, own): (TaskTemplate, BTreeSet<Capability>)| {
            let routed = template.publishes_task_addresses().then(|| Constraint {
                attribute: ROUTED.to_owned(),
                is: Some("true".to_owned()),
                ..Constraint::default()
            });
            let rules = &mut template.placement;
            rules.preferences.splice(..0, routed);
            rules
                .constraints
                .extend(own.iter().map(Capability::constraint));
            for other in all.difference(&own) {
                rules.preferences.insert(0, other.constraint());
            }
            template
        };
        templates.into_iter().map(|it| it.map(constrain)).collect()
    }

    pub(crate) fn read_one(&self, spec: &Value, place: &str) -> Result<TaskTemplate, String> {
        let Some(written) = find(spec, place) else {
            return TaskTemplate::from_spec(spec, place);
        };
        let mut template = Cow::Borrowed(written);
        for field in self
            .fields
            .iter()
            .filter(|it| self.sets(it, written, place))
        {
            let (is_too_new, is_shadowed) =
                (field.since > self.version, self.is_shadowed(field, place));
            // An older binary skips unknown fields at the top level and rejects them below it.
            if !field.is_top_level() {
                if is_too_new {
                    return Err(format!(
                        "{} needs cluster version {}",
                        field.path, field.since
                    ));
                }
            } else if (is_too_new || is_shadowed)
                && let Some(fields) = template.to_mut().as_object_mut()
            {
                fields.remove(field.path);
            }
        }
        let mut volumes = written
            .get("volumes")
            .and_then(Value::as_array)
            .into_iter()
            .flatten();
        let mut template = TaskTemplate::from_spec(&template, "")?;
        if !Feature::DeclinedImageCopies.is_in(self.version) {
            template.unset_declined_copies();
        }
        if !Feature::SharedVolumes.is_in(self.version) && volumes.any(|it| it.get("path").is_none())
        {
            return Err("missing field `path`".to_owned());
        }
        Ok(template)
    }

    /// Whether a template sets a field, itself or in an init step. `init` covers the fields of its
    /// own cluster version.
    fn sets(&self, field: &Field, template: &Value, place: &str) -> bool {
        let mut steps = template
            .get("init")
            .and_then(Value::as_array)
            .into_iter()
            .flatten();
        let is_newer_than = |init: &Field| {
            init.path == "init"
                && init.since < field.since
                && init.since <= self.version
                && !self.is_shadowed(init, place)
        };
        field.is_in(template)
            || steps.any(|it| field.is_in(it)) && self.fields.iter().any(is_newer_than)
    }

    /// Whether the kind declares the name itself, or does not include the template's schema.
    pub(crate) fn is_shadowed(&self, field: &Field, place: &str) -> bool {
        let Some(kind) = self.kind.filter(|_| field.is_top_level()) else {
            return false;
        };
        let schemas = schemas_at(&kind.schema, place);
        schemas.iter().any(|it| property(it, field.path).is_some())
            || !schemas.iter().any(|it| reference(it) == Some(TEMPLATE))
    }
}

fn property<'s>(schema: &'s Value, name: &str) -> Option<&'s Value> {
    schema.get("properties")?.get(name)
}

fn reference(schema: &Value) -> Option<&str> {
    schema.get("$ref")?.as_str()
}

/// The subschemas that describe the value at a JSON pointer.
fn schemas_at<'s>(root: &'s Value, pointer: &str) -> Vec<&'s Value> {
    let mut schemas = with_branches(root, vec![root]);
    for step in pointer.split('/').skip(1) {
        let name = step.replace("~1", "/").replace("~0", "~");
        let below = schemas.iter().filter_map(|&schema| {
            property(schema, &name)
                .or_else(|| schema.get("prefixItems")?.get(name.parse::<usize>().ok()?))
                .or_else(|| schema.get("items"))
                .or_else(|| schema.get("additionalProperties"))
        });
        schemas = with_branches(root, below.collect());
    }
    schemas
}

/// Adds the branches and local references of these schemas. Each reference is followed once.
fn with_branches<'s>(root: &'s Value, mut pending: Vec<&'s Value>) -> Vec<&'s Value> {
    let (mut found, mut followed) = (Vec::new(), BTreeSet::new());
    while let Some(schema) = pending.pop() {
        found.push(schema);
        for keyword in ["allOf", "anyOf", "oneOf"] {
            pending.extend(
                schema
                    .get(keyword)
                    .and_then(Value::as_array)
                    .into_iter()
                    .flatten(),
            );
        }
        pending.extend(["then", "else"].iter().filter_map(|it| schema.get(it)));
        let local = reference(schema).and_then(|it| it.strip_prefix('#'));
        pending.extend(
            local
                .filter(|it| followed.insert(*it))
                .and_then(|it| root.pointer(it)),
        );
    }
    found
}
