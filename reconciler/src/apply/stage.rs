//! Splits a revision's objects and deletions into parts that each fit in a log entry.

use kelson_model::object::{DesiredObject, ObjectKey};

/// Maximum size of a part, as JSON.
const MAX_PART_BYTES: usize = 180 << 10;

/// The objects and deletions of one part.
pub(crate) type Part = (Vec<DesiredObject>, Vec<ObjectKey>);

/// Splits the objects, followed by the deletions, into parts of at most [`MAX_PART_BYTES`],
/// preserving their order. Empty input gives no parts.
pub(crate) fn parts(objects: Vec<DesiredObject>, prune: Vec<ObjectKey>) -> Vec<Part> {
    let mut packer = Packer::default();
    for object in objects {
        packer.reserve(object.size());
        packer.open.0.push(object);
    }
    for key in prune {
        packer.reserve(serde_json::to_vec(&key).map_or(MAX_PART_BYTES, |json| json.len()));
        packer.open.1.push(key);
    }
    packer.finish()
}

#[derive(Default)]
struct Packer {
    full: Vec<Part>,
    open: Part,
    filled: usize,
}

impl Packer {
    /// Reserves space for an item, starting a new part if the current one is too full.
    fn reserve(&mut self, size: usize) {
        let size = size.saturating_add(1);
        if self.filled > 0 && self.filled.saturating_add(size) > MAX_PART_BYTES {
            self.full.push(std::mem::take(&mut self.open));
            self.filled = 0;
        }
        self.filled = self.filled.saturating_add(size);
    }

    fn finish(mut self) -> Vec<Part> {
        if self.filled > 0 {
            self.full.push(self.open);
        }
        self.full
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use kelson_model::object::{Namespace, Origin};
    use serde_json::json;

    fn object(n: usize) -> DesiredObject {
        DesiredObject {
            key: key(n),
            labels: Default::default(),
            lifecycle: Default::default(),
            spec: json!({"text": "x".repeat(n % 7 * 10_000)}).into(),
            origin: Origin {
                file: "a.yaml".to_owned(),
                line: 1,
                column: None,
            },
            written: None,
            commits: Vec::new(),
        }
    }

    fn key(n: usize) -> ObjectKey {
        ObjectKey::new("Service", Namespace::default_namespace(), &format!("s{n}"))
    }

    #[test]
    fn parts_are_small_and_hold_everything_once_in_order() {
        let objects: Vec<DesiredObject> = (0..100).map(object).collect();
        // Twice as many as one entry of the log holds.
        let prune: Vec<ObjectKey> = (0..8_000).map(key).collect();
        let parts = parts(objects.clone(), prune.clone());
        assert!(parts.len() > 10);
        for part in &parts {
            assert!(serde_json::to_vec(part).unwrap().len() <= MAX_PART_BYTES + 10);
        }
        let (set, gone): (Vec<_>, Vec<_>) = parts.into_iter().unzip();
        assert_eq!(set.concat(), objects);
        assert_eq!(gone.concat(), prune);
        assert!(super::parts(Vec::new(), Vec::new()).is_empty());
    }
}
