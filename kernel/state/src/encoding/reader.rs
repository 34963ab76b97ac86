//! Decodes primitives from one buffer. It never reads past the end, and never allocates for more
//! items than the remaining bytes could hold.

use super::error::CodecError;
use super::writer::{Last, MAX_INTERNED_BYTES};

/// A cursor over one encoded buffer.
#[derive(Debug)]
pub(crate) struct Reader<'a> {
    rest: &'a [u8],
    names: Vec<&'a str>,
    last: Last,
    level: u32,
}

impl<'a> Reader<'a> {
    /// Starts reading a buffer encoded at `level`.
    pub(crate) fn new(bytes: &'a [u8], level: u32) -> Self {
        Self {
            rest: bytes,
            names: Vec::new(),
            last: Last::default(),
            level,
        }
    }

    /// The cluster version of the encodings being read.
    pub(crate) fn level(&self) -> u32 {
        self.level
    }

    /// Switches to the encodings of another level.
    pub(crate) fn set_level(&mut self, level: u32) {
        self.level = level;
    }

    /// The last specification and template read.
    pub(crate) fn last(&mut self) -> &mut Last {
        &mut self.last
    }

    /// How many bytes are left.
    pub(crate) fn remaining(&self) -> usize {
        self.rest.len()
    }

    /// Makes sure that nothing is left.
    pub(crate) fn end(&self) -> Result<(), CodecError> {
        match self.rest.len() {
            0 => Ok(()),
            left => Err(CodecError::Trailing(left)),
        }
    }

    /// Reads `count` raw bytes.
    pub(crate) fn raw(&mut self, count: usize) -> Result<&'a [u8], CodecError> {
        let (head, tail) = self
            .rest
            .split_at_checked(count)
            .ok_or(CodecError::Truncated)?;
        self.rest = tail;
        Ok(head)
    }

    /// The next bytes, as an array.
    pub(crate) fn array<const N: usize>(&mut self) -> Result<[u8; N], CodecError> {
        self.raw(N)?.try_into().map_err(|_| CodecError::Truncated)
    }

    /// One byte.
    pub(crate) fn byte(&mut self) -> Result<u8, CodecError> {
        self.array().map(|[byte]| byte)
    }

    /// Reads a minimally encoded varint.
    pub(crate) fn number(&mut self) -> Result<u64, CodecError> {
        let mut number = 0_u64;
        for shift in (0..64).step_by(7) {
            let byte = self.byte()?;
            let part = u64::from(byte & 0x7f);
            // Only one bit of the tenth byte fits in a `u64`.
            if shift == 63 && part > 1 {
                return Err(CodecError::Number);
            }
            number |= part << shift;
            if byte & 0x80 == 0 {
                let is_shortest = byte != 0 || shift == 0;
                return if is_shortest {
                    Ok(number)
                } else {
                    Err(CodecError::Number)
                };
            }
        }
        Err(CodecError::Number)
    }

    /// Reads a varint that must fit in `T`.
    pub(crate) fn small<T: TryFrom<u64>>(&mut self) -> Result<T, CodecError> {
        T::try_from(self.number()?).map_err(|_| CodecError::Number)
    }

    /// Reads a zigzag-encoded integer.
    pub(crate) fn signed(&mut self) -> Result<i64, CodecError> {
        let number = self.number()?;
        Ok((number >> 1).cast_signed() ^ -(number & 1).cast_signed())
    }

    /// Reads an integer stored as a delta from `last`.
    pub(crate) fn delta(&mut self, last: &mut u64) -> Result<u64, CodecError> {
        *last = last.wrapping_add(self.signed()?.cast_unsigned());
        Ok(*last)
    }

    /// Reads an item count, checking that so many items of the given minimum size fit.
    pub(crate) fn count(&mut self, min_item_bytes: usize) -> Result<usize, CodecError> {
        let count = self.number()?;
        let left = self.remaining();
        let fits = |count: &usize| {
            count
                .checked_mul(min_item_bytes)
                .is_some_and(|bytes| bytes <= left)
        };
        usize::try_from(count)
            .ok()
            .filter(fits)
            .ok_or(CodecError::Count { count, left })
    }

    /// Reads length-prefixed bytes.
    pub(crate) fn bytes(&mut self) -> Result<&'a [u8], CodecError> {
        let count = self.count(1)?;
        self.raw(count)
    }

    /// Reads a string that is not interned.
    pub(crate) fn text(&mut self) -> Result<&'a str, CodecError> {
        as_text(self.bytes()?)
    }

    /// Reads an interned string or a back-reference to one.
    pub(crate) fn name(&mut self) -> Result<&'a str, CodecError> {
        let tag = self.number()?;
        let number = usize::try_from(tag >> 1).map_err(|_| CodecError::Number)?;
        if tag & 1 == 1 {
            let known = self.names.get(number).copied();
            return known.ok_or(CodecError::Value("a name that came before"));
        }
        let name = as_text(self.raw(number)?)?;
        if (1..=MAX_INTERNED_BYTES).contains(&name.len()) {
            self.names.push(name);
        }
        Ok(name)
    }
}

fn as_text(bytes: &[u8]) -> Result<&str, CodecError> {
    std::str::from_utf8(bytes).map_err(|_| CodecError::InvalidUtf8)
}
