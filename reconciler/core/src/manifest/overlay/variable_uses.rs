//! Traces the values of a rendered object back to the overlay variables that they came from.

use std::collections::BTreeMap;

use serde_json::Value;

use super::bases::is_within;
use super::variables::VARIABLE_PREFIX;
use crate::manifest::loading::commit::LoadedObject;
use crate::manifest::pointer;
use crate::manifest::yaml::lines::Lines;
use crate::manifest::yaml::tree::Content;

impl LoadedObject {
    /// The files of the overlays applied to it, outermost first.
    pub fn overlays(&self) -> impl Iterator<Item = &str> {
        self.layers.iter().flat_map(|it| it.files())
    }

    /// Whether both were rendered from the same text, and the same overlays of those in `folder`.
    pub fn has_same_base(&self, other: &Self, folder: &str) -> bool {
        let inner = |object: &Self| {
            let overlays = object.layers.iter().flat_map(|it| it.overlays());
            let overlays = overlays.filter(|it| is_within(&it.path, folder));
            Vec::from_iter(overlays.map(|it| it.text.clone()))
        };
        self.text == other.text && inner(self) == inner(other)
    }

    /// The text of a variable, and the file of the overlay whose value takes precedence.
    pub fn variable(&self, name: &str) -> Option<(&str, &str)> {
        self.layers.as_ref()?.overlays().find_map(|overlay| {
            let node = overlay.document.as_ref()?.at("/spec/vars")?.get(name)?;
            let Content::Scalar(scalar) = &node.value.content else {
                return None;
            };
            Some((scalar.text.as_str(), &*overlay.path))
        })
    }

    /// The values of the specification that contain a variable, by pointer from the document root.
    pub fn uses_of(&self, variable: &str) -> BTreeMap<String, Value> {
        let mut uses = BTreeMap::new();
        let Some(layers) = &self.layers else {
            return uses;
        };
        let base = (self.desired.origin.file.as_str(), Lines::new(&self.text));
        let overlays = layers.overlays();
        let overlays = overlays.map(|it| (&*it.path, Lines::new(&it.text)));
        let texts: BTreeMap<&str, Lines<'_>> = overlays.chain([base]).collect();
        // A value that is only a reference has the position of the variable's definition.
        let definitions = layers.overlays().filter_map(|overlay| {
            let entry = overlay.document.as_ref()?.at("/spec/vars")?.get(variable)?;
            Some((&*overlay.path, entry.value.position))
        });
        let definitions = Vec::from_iter(definitions);
        let reference = format!("{VARIABLE_PREFIX}{variable})");
        let is_use = |at: &str| {
            let (mut start, mut end) = (self.spans.value(at), self.spans.end(at));
            let (file, line) = layers.resolve_line(&self.desired.origin.file, start.line);
            (start.line, end.line) = (line, layers.resolve_line(file, end.line).1);
            let lines = texts.get(file)?;
            let written = lines.byte(start).zip(lines.byte(end));
            let written = written.and_then(|(start, end)| lines.text().get(start..end));
            Some(definitions.contains(&(file, start)) || written?.contains(&reference))
        };
        let mut waiting = vec![("/spec".to_owned(), self.desired.spec.value())];
        while let Some((at, value)) = waiting.pop() {
            let below = |name: &str, value| (pointer::join(&at, name), value);
            match value {
                _ if !self.spans.is_explicit(&at) => {}
                Value::Object(fields) => {
                    waiting.extend(fields.into_iter().map(|(name, it)| below(&name, it)));
                }
                Value::Array(items) => {
                    let items = items.into_iter().enumerate();
                    waiting.extend(items.map(|(index, it)| below(&index.to_string(), it)));
                }
                _ if is_use(&at) == Some(true) => drop(uses.insert(at, value)),
                _ => {}
            }
        }
        uses
    }
}
