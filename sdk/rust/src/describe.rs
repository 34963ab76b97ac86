//! The description of a framework.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::constraints::Rule;
use crate::schema;

/// What [`crate::Scheduler::describe`] returns.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Description {
    /// The framework's name, `service`.
    pub name: String,
    /// The component's version, for people.
    pub version: String,
    /// The manifest kinds that it handles; a workload's `kind` is a place in this list.
    pub kinds: Vec<Kind>,
    /// A JSON Schema for `spec.config` of the framework; absent: it takes no configuration.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub config_schema: Option<Value>,
}

/// One manifest kind of a framework.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Kind {
    /// Upper camel case, `Service`.
    pub kind: String,
    /// A JSON Schema (draft 2020-12) of `spec` with `default`s. Texts may have the formats `cpus`,
    /// `bytes`, `duration`, `amount`, `devices`, `resource`, `name`, `port-name`, `namespace`,
    /// `workload` (`Service/db`) and `digest`. What a task template may say is there already:
    /// [`crate::schema::template`].
    pub schema: Value,
    /// JSON pointers into the specification where task templates stand; a launch names one by its
    /// place in this list.
    pub templates: Vec<String>,
    /// A JSON pointer to the desired number of tasks; absent if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub count: Option<String>,
}

impl Kind {
    /// The kind that has the name of a type, and its fields beside those of a task template.
    /// [`read_spec`](crate::read_spec) reads them.
    pub fn of<T: JsonSchema>() -> Self {
        Self {
            kind: T::schema_name().into_owned(),
            schema: schema::of_kind::<T>(),
            templates: vec![String::new()],
            count: None,
        }
    }

    /// The same for one that is no template itself.
    pub(crate) fn without_template<T: JsonSchema>() -> Self {
        Self {
            kind: T::schema_name().into_owned(),
            schema: schema::of::<T>(),
            ..Self::default()
        }
    }

    /// The same, where the items of this field are further templates.
    #[must_use]
    pub fn listing(mut self, field: &str) -> Self {
        schema::list_templates(&mut self.schema, field);
        self.templates.push(format!("/{field}/*"));
        self
    }

    /// The same, where the templates of a [`listing`](Self::listing) may not have this field.
    #[must_use]
    pub fn without(mut self, listing: &str, field: &str) -> Self {
        let fields = format!("/properties/{listing}/items/properties");
        if let Some(Value::Object(fields)) = self.schema.pointer_mut(&fields) {
            fields.insert(field.to_owned(), false.into());
        }
        self
    }

    /// The same, where these constraints hold for each template that it has so far.
    #[must_use]
    pub fn constrained_by(mut self, rules: &[Rule]) -> Self {
        for template in &self.templates {
            let place = template.replace('/', "/properties/");
            let place = place.replace("/properties/*", "/items");
            if let Some(Value::Object(schema)) = self.schema.pointer_mut(&place) {
                let written = rules.iter().map(Rule::written).collect();
                schema.insert("x-kelson-constraints".to_owned(), written);
            }
        }
        self
    }

    /// The same, where this field says how many tasks are to run.
    #[must_use]
    pub fn counted_by(mut self, field: &str) -> Self {
        self.count = Some(format!("/{field}"));
        self
    }
}
