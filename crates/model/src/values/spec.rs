//! An object's specification, stored as canonical JSON text.

use std::fmt;
use std::sync::Arc;

use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Serialize, Serializer};
use serde_json::{Number, Value};

use crate::id::Digest;
use crate::text::split_at_byte;

/// An object's specification as compact JSON with sorted keys, so that equal specifications have
/// equal text. A tree would take far more memory, and every object has one. Cloning is cheap.
#[derive(Clone, PartialEq, Eq)]
pub struct Spec(Arc<str>);

impl Spec {
    /// Maximum nesting depth of a specification that is set, staged or accepted.
    pub const MAX_DEPTH: usize = 64;

    /// Maximum nesting depth of a stored specification that is read.
    pub const MAX_DEPTH_READ: usize = 256;

    /// Reads the output of [`Spec::text`]; `None` if the text is not canonical.
    pub fn read(text: &str) -> Option<Self> {
        let spec = Self(text.into());
        if spec.depth() > Self::MAX_DEPTH_READ {
            return None;
        }
        let mut reader = spec.reader();
        let value = Value::deserialize(&mut reader).ok()?;
        reader.end().ok()?;
        let written = serde_json::to_string(&value).ok()?;
        (written == text).then_some(spec)
    }

    /// The JSON text.
    pub fn text(&self) -> &str {
        &self.0
    }

    /// Parses the specification into a tree, on every call.
    pub fn value(&self) -> Value {
        // The text was serialized from a tree, so it always parses.
        Value::deserialize(&mut self.reader()).unwrap_or_default()
    }

    /// A deserializer without a recursion limit. That is safe because the depth is bounded on
    /// input.
    fn reader(&self) -> serde_json::Deserializer<serde_json::de::StrRead<'_>> {
        let mut text = serde_json::Deserializer::from_str(&self.0);
        text.disable_recursion_limit();
        text
    }

    /// The maximum nesting depth of its objects and arrays.
    pub fn depth(&self) -> usize {
        let (mut depth, mut deepest) = (0_usize, 0);
        let (mut is_in_string, mut is_escaped) = (false, false);
        for byte in self.0.bytes() {
            match byte {
                _ if is_escaped => is_escaped = false,
                b'\\' => is_escaped = true,
                b'"' => is_in_string = !is_in_string,
                b'{' | b'[' if !is_in_string => {
                    depth += 1;
                    deepest = deepest.max(depth);
                }
                b'}' | b']' if !is_in_string => depth = depth.saturating_sub(1),
                _ => {}
            }
        }
        deepest
    }

    /// The value at a JSON pointer, skipping the rest of the text.
    pub fn pointer(&self, pointer: &str) -> Option<Value> {
        let steps: Vec<String> = match pointer.strip_prefix('/') {
            Some(path) => path.split('/').map(unescaped).collect(),
            None if pointer.is_empty() => Vec::new(),
            None => return None,
        };
        Step(&steps).deserialize(&mut self.reader()).ok().flatten()
    }

    /// Whether both share one allocation.
    pub fn ptr_eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// The digest of the text.
    pub fn digest(&self) -> Digest {
        Digest::of(self.0.as_bytes())
    }
}

impl From<&Value> for Spec {
    fn from(value: &Value) -> Self {
        // Faster than `Display`, which goes through a formatter. A tree always serializes.
        Self(serde_json::to_string(value).unwrap_or_default().into())
    }
}

impl From<Value> for Spec {
    fn from(value: Value) -> Self {
        Self::from(&value)
    }
}

impl Default for Spec {
    fn default() -> Self {
        Self::from(Value::Null)
    }
}

impl fmt::Debug for Spec {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.0)
    }
}

impl fmt::Display for Spec {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.0)
    }
}

impl Serialize for Spec {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.value().serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Spec {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Value::deserialize(deserializer).map(Self::from)
    }
}

/// Parses a JSON pointer segment as an array index: digits without a sign or leading zero.
pub fn array_index(step: &str) -> Option<usize> {
    let is_plain = step == "0" || !step.starts_with(['0', '+']);
    is_plain.then(|| step.parse().ok()).flatten()
}

/// As [`Value::pointer`], without copying each step twice.
pub fn find<'a>(root: &'a Value, pointer: &str) -> Option<&'a Value> {
    let mut rest = match pointer {
        "" => None,
        _ => Some(pointer.strip_prefix('/')?),
    };
    let mut steps = std::iter::from_fn(|| {
        let path = rest?;
        let (step, after) = split_at_byte(path, b'/').unzip();
        rest = after;
        step.or(Some(path))
    });
    steps.try_fold(root, |value, step| match value {
        Value::Array(items) => items.get(array_index(step)?),
        value if step.bytes().any(|it| it == b'~') => value.get(unescaped(step)),
        value => value.get(step),
    })
}

/// Canonicalizes numbers: a whole float within ±2^53 becomes an integer, so `2.0` is 2 and `-0.0`
/// is 0. Equal numbers then have equal text.
///
/// This is for incoming values only. Stored ones must read back as they were written.
pub fn normalize_numbers(value: &mut Value) {
    match value {
        Value::Number(number) => {
            if let Some(whole) = exact_integer(number) {
                *value = Value::from(whole);
            }
        }
        Value::Array(items) => items.iter_mut().for_each(normalize_numbers),
        Value::Object(fields) => fields.values_mut().for_each(normalize_numbers),
        Value::Null | Value::Bool(_) | Value::String(_) => {}
    }
}

/// The integer value of a whole float, parsed from its text, which always ends in `.0`.
fn exact_integer(number: &Number) -> Option<i64> {
    const EXACT: u64 = 1 << 53;
    let text = number.is_f64().then(|| number.to_string())?;
    let whole: i64 = text.strip_suffix(".0")?.parse().ok()?;
    (whole.unsigned_abs() <= EXACT).then_some(whole)
}

fn unescaped(part: &str) -> String {
    part.replace("~1", "/").replace("~0", "~")
}

/// The remaining segments of a pointer.
struct Step<'a>(&'a [String]);

impl<'de> DeserializeSeed<'de> for Step<'_> {
    type Value = Option<Value>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        match self.0.split_first() {
            None => Value::deserialize(deserializer).map(Some),
            Some((name, rest)) => deserializer.deserialize_any(Inside { name, rest }),
        }
    }
}

/// Visits the container that the next segment indexes.
struct Inside<'a> {
    name: &'a str,
    rest: &'a [String],
}

impl<'de> Visitor<'de> for Inside<'_> {
    type Value = Option<Value>;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("a mapping or a list")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut found = None;
        while let Some(key) = map.next_key::<String>()? {
            if found.is_none() && key == self.name {
                found = map.next_value_seed(Step(self.rest))?;
            } else {
                map.next_value::<IgnoredAny>()?;
            }
        }
        Ok(found)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Self::Value, A::Error> {
        let wanted = array_index(self.name);
        let mut found = None;
        let mut index = 0;
        loop {
            let item = if Some(index) == wanted {
                list.next_element_seed(Step(self.rest))?
            } else {
                list.next_element::<IgnoredAny>()?.map(|_| None)
            };
            match item {
                None => return Ok(found),
                Some(item) => found = item.or(found),
            }
            index += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use serde_json::json;

    fn spec() -> Value {
        json!({
            "instances": 3, "ratio": 0.1, "run": {"args": ["-m", {"deep": [1, 2]}], "a/b": "~"},
        })
    }

    #[test]
    fn a_pointer_lookup_matches_that_of_the_tree() {
        let (tree, text) = (spec(), Spec::from(spec()));
        for pointer in [
            "",
            "/",
            "instances",
            "/instances",
            "/instances/0",
            "/run/args/1/deep/1",
            "/run/args/2",
            "/run/args/-1",
            "/run/args/+1",
            "/run/args/01",
            "/run/args/0",
            "/run/args/00",
            "/run/a~1b",
            "/run/args",
            "/nothing/here",
        ] {
            assert_eq!(
                text.pointer(pointer).as_ref(),
                tree.pointer(pointer),
                "{pointer}"
            );
            assert_eq!(find(&tree, pointer), tree.pointer(pointer), "{pointer}");
        }
    }

    #[test]
    fn it_serializes_like_its_tree_and_round_trips() {
        let (tree, text) = (spec(), Spec::from(spec()));
        assert_eq!(serde_json::to_value(&text).unwrap(), tree);
        assert_eq!(serde_json::from_value::<Spec>(tree).unwrap(), text);
        assert_eq!(Spec::from(text.value()), text);
    }

    #[test]
    fn key_order_does_not_affect_the_text() {
        let text = r#"{"b": 1, "a": {"d": 2, "c": [{"f": 3, "e": 4}]}}"#;
        let spec = Spec::from(serde_json::from_str::<Value>(text).unwrap());
        assert_eq!(spec.text(), r#"{"a":{"c":[{"e":4,"f":3}],"d":2},"b":1}"#);
        assert_eq!(Spec::from(spec.value()), spec);
    }

    #[test]
    fn a_deeply_nested_specification_round_trips() {
        let mut tree = json!("[{\\\"[");
        for n in 0..300 {
            assert_eq!(Spec::from(&tree).depth(), n);
            tree = match n % 2 {
                0 => json!({ "in": tree }),
                _ => json!([tree]),
            };
        }
        let spec = Spec::from(&tree);
        assert_eq!(spec.value(), tree);
        assert_eq!(serde_json::to_string(&spec).unwrap(), spec.text());
        let path = "/0/in".repeat(150);
        assert_eq!(spec.pointer(&path).as_ref(), tree.pointer(&path));
        assert!(spec.pointer(&path).is_some());
    }

    #[test]
    fn equal_numbers_have_one_encoding() {
        let read = |text: &str| serde_json::from_str::<Value>(text).unwrap();
        for (text, plain) in [
            ("2.0", "2"),
            ("2.0e0", "2"),
            ("2e3", "2000"),
            ("-0.0", "0"),
            ("-7.0", "-7"),
            ("9007199254740992.0", "9007199254740992"),
            ("-9007199254740992.0", "-9007199254740992"),
            ("9007199254740994.0", "9007199254740994.0"),
            ("1e300", "1e+300"),
            ("1.5", "1.5"),
            ("18446744073709551615", "18446744073709551615"),
            (r#"[{"a": 1.0, "b": "1.0"}]"#, r#"[{"a":1,"b":"1.0"}]"#),
        ] {
            let mut value = read(text);
            normalize_numbers(&mut value);
            assert_eq!(value.to_string(), plain, "{text}");
        }
    }

    #[test]
    fn a_stored_specification_is_not_normalized() {
        let kept = r#"{"instances":2.0}"#;
        let spec: Spec = serde_json::from_str(kept).unwrap();
        assert_eq!(spec.text(), kept);
    }

    #[test]
    fn a_number_with_many_digits_keeps_its_text() {
        for number in [
            0.1 + 0.2,
            f64::MIN_POSITIVE,
            1.797_693_134_862_315_7e308,
            9_007_199_254_740_993.0,
        ] {
            let spec = Spec::from(json!({ "number": number }));
            assert_eq!(Spec::from(spec.value()), spec);
        }
    }
}
