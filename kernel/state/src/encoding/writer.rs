//! Encodes primitives into one buffer: an entry, a reply or a chunk of rows.

use std::collections::BTreeMap;
use std::sync::Arc;

use kelson_model::spec::Spec;
use kelson_model::template::TaskTemplate;

use super::error::CodecError;

/// Maximum length of an interned string. Longer ones are written out each time, which bounds how
/// far a small input can expand.
pub(super) const MAX_INTERNED_BYTES: usize = 64;

/// Builds one encoded buffer.
#[derive(Debug)]
pub(crate) struct Writer {
    bytes: Vec<u8>,
    /// The interned strings, with their reference numbers.
    names: BTreeMap<String, u64>,
    is_for_hash: bool,
    last: Last,
    level: u32,
    error: Option<CodecError>,
}

/// The last specification and template, which are not written again if they repeat immediately.
#[derive(Debug, Clone, Default)]
pub(crate) struct Last {
    pub(crate) spec: Option<Spec>,
    pub(crate) template: Option<Arc<TaskTemplate>>,
}

/// A position to which a writer can rewind.
#[derive(Debug)]
pub(crate) struct Mark {
    bytes: usize,
    names: u64,
    last: Last,
}

impl Writer {
    /// Starts a buffer in the encodings of cluster version `level`.
    pub(crate) fn new(level: u32) -> Self {
        Self {
            bytes: Vec::new(),
            names: BTreeMap::new(),
            is_for_hash: false,
            last: Last::default(),
            level,
            error: None,
        }
    }

    /// Starts a buffer that is hashed and never decoded. It interns no strings and omits generated
    /// messages.
    pub(crate) fn for_hash(level: u32) -> Self {
        Self {
            is_for_hash: true,
            ..Self::new(level)
        }
    }

    /// The bytes written so far.
    pub(crate) fn written(&self) -> &[u8] {
        &self.bytes
    }

    /// Resets the writer.
    pub(crate) fn clear(&mut self) {
        self.bytes.clear();
        self.names.clear();
        self.last = Last::default();
        self.error = None;
    }

    /// The cluster version of the encodings being written.
    pub(crate) fn level(&self) -> u32 {
        self.level
    }

    /// Switches to the encodings of another level.
    pub(crate) fn set_level(&mut self, level: u32) {
        self.level = level;
    }

    /// Records that a value cannot be encoded at this level, which makes `finish` fail.
    pub(crate) fn refuse(&mut self, error: CodecError) {
        self.error.get_or_insert(error);
    }

    /// The last specification and template written.
    pub(crate) fn last(&mut self) -> &mut Last {
        &mut self.last
    }

    /// How many bytes there are.
    pub(crate) fn len(&self) -> usize {
        self.bytes.len()
    }

    pub(crate) fn mark(&self) -> Mark {
        Mark {
            bytes: self.bytes.len(),
            names: self.interned_count(),
            last: self.last.clone(),
        }
    }

    /// Discards everything written after a mark.
    pub(crate) fn rewind(&mut self, mark: Mark) {
        self.bytes.truncate(mark.bytes);
        self.last = mark.last;
        if self.interned_count() > mark.names {
            self.names.retain(|_, number| *number < mark.names);
        }
    }

    fn interned_count(&self) -> u64 {
        u64::try_from(self.names.len()).unwrap_or(u64::MAX)
    }

    /// Returns the buffer.
    ///
    /// # Errors
    /// A value could not be encoded at this level.
    pub(crate) fn finish(self) -> Result<Vec<u8>, CodecError> {
        match self.error {
            Some(error) => Err(error),
            None => Ok(self.bytes),
        }
    }

    /// One byte.
    pub(crate) fn byte(&mut self, byte: u8) {
        self.bytes.push(byte);
    }

    /// Writes bytes without a length prefix.
    pub(crate) fn raw(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
    }

    /// Writes a varint: seven bits per byte, least significant first.
    pub(crate) fn number(&mut self, mut number: u64) {
        while number >= 0x80 {
            self.bytes.push((number & 0x7f) as u8 | 0x80);
            number >>= 7;
        }
        self.bytes.push((number & 0x7f) as u8);
    }

    /// Writes a zigzag-encoded integer.
    pub(crate) fn signed(&mut self, number: i64) {
        self.number(((number << 1) ^ (number >> 63)).cast_unsigned());
    }

    /// Writes the delta from `last`, and updates `last`.
    pub(crate) fn delta(&mut self, last: &mut u64, number: u64) {
        self.signed(number.wrapping_sub(*last).cast_signed());
        *last = number;
    }

    /// Writes an item count.
    pub(crate) fn count(&mut self, count: usize) {
        self.number(u64::try_from(count).unwrap_or(u64::MAX));
    }

    /// Writes length-prefixed bytes.
    pub(crate) fn bytes(&mut self, bytes: &[u8]) {
        self.count(bytes.len());
        self.raw(bytes);
    }

    /// Writes a string that rarely repeats, without interning it.
    pub(crate) fn text(&mut self, text: &str) {
        self.bytes(text.as_bytes());
    }

    /// Writes a generated message with `write`, unless the buffer is for a hash.
    pub(crate) fn unhashed(&mut self, message: &str, write: fn(&mut Self, &str)) {
        if !self.is_for_hash {
            write(self, message);
        }
    }

    /// Writes an interned string: `2 * length` and its bytes the first time, then `2 * number + 1`.
    pub(crate) fn name(&mut self, name: &str) {
        if let Some(number) = self.names.get(name) {
            self.number((number << 1) | 1);
            return;
        }
        self.number(u64::try_from(name.len()).unwrap_or(u64::MAX) << 1);
        self.raw(name.as_bytes());
        if !self.is_for_hash && (1..=MAX_INTERNED_BYTES).contains(&name.len()) {
            let number = self.interned_count();
            self.names.insert(name.to_owned(), number);
        }
    }
}
