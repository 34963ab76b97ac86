//! Compares serde_yaml's reading of a text with the spanned trees, without building its values.
//!
//! *Guarantees*: accepts only what the comparison of values in `parse.rs` accepts, and gives
//! scalars the same meanings. *Caveats*: it gives no reason and also declines keys that are not
//! strings, so the caller compares values after a mismatch.

use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};

use super::tree::{Content, Node, ScalarType};

/// Whether serde_yaml reads `text` as exactly these documents. Sets the meanings of their scalars.
pub(super) fn confirm(text: &str, trees: &mut [Node]) -> bool {
    let mut documents = serde_yaml::Deserializer::from_str(text);
    let agrees = |tree: &mut Node| {
        let document = documents.next();
        document.is_some_and(|it| Expected(tree).deserialize(it).is_ok())
    };
    trees.iter_mut().all(agrees) && documents.next().is_none()
}

fn require<E: Error>(holds: bool) -> Result<(), E> {
    holds.then_some(()).ok_or_else(|| E::custom("mismatch"))
}

/// The node that the next value must match.
struct Expected<'a>(&'a mut Node);

impl Expected<'_> {
    /// Matches a string by its text, and any other scalar by being unquoted.
    fn scalar<E: Error>(self, meaning: ScalarType, text: Option<&str>) -> Result<(), E> {
        let Content::Scalar(scalar) = &mut self.0.content else {
            return require(false);
        };
        require(text.map_or(scalar.is_plain, |text| text == scalar.text))?;
        scalar.scalar_type = meaning;
        Ok(())
    }
}

impl<'de> DeserializeSeed<'de> for Expected<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Expected<'_> {
    type Value = ();

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("the value of the spanned tree")
    }

    fn visit_unit<E: Error>(self) -> Result<(), E> {
        self.scalar(ScalarType::Null, None)
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<(), E> {
        self.scalar(ScalarType::Bool(value), None)
    }

    fn visit_i64<E: Error>(self, _: i64) -> Result<(), E> {
        self.scalar(ScalarType::Number, None)
    }

    fn visit_u64<E: Error>(self, _: u64) -> Result<(), E> {
        self.scalar(ScalarType::Number, None)
    }

    fn visit_f64<E: Error>(self, _: f64) -> Result<(), E> {
        self.scalar(ScalarType::Number, None)
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<(), E> {
        self.scalar(ScalarType::Text, Some(text))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut values: A) -> Result<(), A::Error> {
        let Content::Sequence(items) = &mut self.0.content else {
            return require(false);
        };
        for item in items {
            require(values.next_element_seed(Expected(item))?.is_some())?;
        }
        require(values.next_element::<IgnoredAny>()?.is_none())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut values: A) -> Result<(), A::Error> {
        let Content::Mapping(entries) = &mut self.0.content else {
            return require(false);
        };
        for entry in entries {
            require(values.next_key_seed(Key(&entry.key))?.is_some())?;
            values.next_value_seed(Expected(&mut entry.value))?;
        }
        require(values.next_key::<IgnoredAny>()?.is_none())
    }
}

/// The string that the next key must be.
struct Key<'a>(&'a str);

impl<'de> DeserializeSeed<'de> for Key<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl Visitor<'_> for Key<'_> {
    type Value = ();

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("the key of the spanned tree")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<(), E> {
        require(text == self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::super::parse::read;
    use super::*;

    #[test]
    fn input_is_confirmed_only_against_its_own_trees() {
        let texts = [
            "a: [1, -2, 0.5, true, null, x]\n",
            "a: [1, -2, 0.5, true, null, \"y\"]\n",
            "a: [1, -2, 0.5, true, null]\n",
            "a: [\"2\", -2, 0.5, true, null, x]\n",
            "a: {b: &c [d], e: *c}\n",
            "a: {b: [d]}\n",
            "b: {b: [d]}\n",
            "a: {b: [d]}\n---\nb: {b: [d]}\n",
        ];
        for own in texts {
            for text in texts {
                let mut trees = read(own).documents;
                assert_eq!(confirm(text, &mut trees), text == own, "{own} as {text}");
            }
        }
    }
}
