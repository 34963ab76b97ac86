//! The encoding traits, the macros that declare encodings, and the encodings of standard types.

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet, Vector};

use super::error::CodecError;
use super::reader::Reader;
use super::writer::Writer;

/// A type with a binary encoding. Every encoding takes at least one byte, so a list never has more
/// items than bytes.
pub(crate) trait Form: Sized {
    /// Writes the value.
    fn put(&self, to: &mut Writer);

    /// Reads a value.
    ///
    /// # Errors
    /// The bytes are not a valid encoding.
    fn take(from: &mut Reader<'_>) -> Result<Self, CodecError>;
}

/// An alternative encoding of `T`, selected with `as` in `form!`.
pub(crate) trait FieldCodec<T> {
    fn put(value: &T, to: &mut Writer);
    fn take(from: &mut Reader<'_>) -> Result<T, CodecError>;
}

/// The type's default encoding.
pub(crate) struct Own;
/// Strings that repeat often and are interned.
pub(crate) struct Name;
/// A message that `apply` may have generated. It is stored as a string but not hashed, because
/// another release may word it differently. `apply` must therefore not depend on its content or
/// length.
pub(crate) struct Unhashed;
/// An unhashed message that is interned like a [`Name`].
pub(crate) struct UnhashedName;
/// A field that is not stored.
pub(crate) struct Omitted;
/// A list of rows, column by column.
pub(crate) struct Columns;
/// A list in reverse order.
pub(crate) struct NewestFirst;

impl<T: Form> FieldCodec<T> for Own {
    fn put(value: &T, to: &mut Writer) {
        value.put(to);
    }
    fn take(from: &mut Reader<'_>) -> Result<T, CodecError> {
        T::take(from)
    }
}

impl<T: Default> FieldCodec<T> for Omitted {
    fn put(_: &T, _: &mut Writer) {}
    fn take(_: &mut Reader<'_>) -> Result<T, CodecError> {
        Ok(T::default())
    }
}

impl FieldCodec<String> for Unhashed {
    fn put(value: &String, to: &mut Writer) {
        to.unhashed(value, Writer::text);
    }
    fn take(from: &mut Reader<'_>) -> Result<String, CodecError> {
        Form::take(from)
    }
}

impl FieldCodec<Option<String>> for Unhashed {
    fn put(value: &Option<String>, to: &mut Writer) {
        to.byte(u8::from(value.is_some()));
        if let Some(message) = value {
            to.unhashed(message, Writer::text);
        }
    }
    fn take(from: &mut Reader<'_>) -> Result<Option<String>, CodecError> {
        Form::take(from)
    }
}

/// A message with its subject.
impl<T: Form> FieldCodec<Option<(T, String)>> for Unhashed {
    fn put(value: &Option<(T, String)>, to: &mut Writer) {
        to.byte(u8::from(value.is_some()));
        if let Some((about, message)) = value {
            about.put(to);
            to.unhashed(message, Writer::text);
        }
    }
    fn take(from: &mut Reader<'_>) -> Result<Option<(T, String)>, CodecError> {
        Form::take(from)
    }
}

impl FieldCodec<String> for UnhashedName {
    fn put(value: &String, to: &mut Writer) {
        to.unhashed(value, Writer::name);
    }
    fn take(from: &mut Reader<'_>) -> Result<String, CodecError> {
        from.name().map(str::to_owned)
    }
}

impl FieldCodec<String> for Name {
    fn put(value: &String, to: &mut Writer) {
        to.name(value);
    }
    fn take(from: &mut Reader<'_>) -> Result<String, CodecError> {
        from.name().map(str::to_owned)
    }
}

impl FieldCodec<Option<String>> for Name {
    fn put(value: &Option<String>, to: &mut Writer) {
        to.byte(u8::from(value.is_some()));
        if let Some(name) = value {
            to.name(name);
        }
    }
    fn take(from: &mut Reader<'_>) -> Result<Option<String>, CodecError> {
        bool::take(from)?
            .then(|| from.name().map(str::to_owned))
            .transpose()
    }
}

impl FieldCodec<BTreeMap<String, String>> for Name {
    fn put(value: &BTreeMap<String, String>, to: &mut Writer) {
        to.count(value.len());
        for (name, value) in value {
            to.name(name);
            to.name(value);
        }
    }
    fn take(from: &mut Reader<'_>) -> Result<BTreeMap<String, String>, CodecError> {
        take_pairs(from, |from| {
            Ok((from.name()?.to_owned(), from.name()?.to_owned()))
        })
    }
}

impl FieldCodec<BTreeMap<String, Vec<String>>> for Name {
    fn put(value: &BTreeMap<String, Vec<String>>, to: &mut Writer) {
        to.count(value.len());
        for (name, values) in value {
            to.name(name);
            to.count(values.len());
            values.iter().for_each(|value| to.name(value));
        }
    }
    fn take(from: &mut Reader<'_>) -> Result<BTreeMap<String, Vec<String>>, CodecError> {
        take_pairs(from, |from| {
            let name = from.name()?.to_owned();
            let count = from.count(1)?;
            let values = (0..count).map(|_| from.name().map(str::to_owned));
            Ok((name, values.collect::<Result<_, _>>()?))
        })
    }
}

macro_rules! named_numbers {
    ($($type:ident)*) => {
        $(impl FieldCodec<BTreeMap<String, $type>> for Name {
            fn put(value: &BTreeMap<String, $type>, to: &mut Writer) {
                to.count(value.len());
                for (name, value) in value {
                    to.name(name);
                    value.put(to);
                }
            }
            fn take(from: &mut Reader<'_>) -> Result<BTreeMap<String, $type>, CodecError> {
                take_pairs(from, |from| Ok((from.name()?.to_owned(), $type::take(from)?)))
            }
        })*
    };
}
named_numbers!(u16 u64);

/// Whether a field can be omitted without loss at a level that lacks it.
pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Declares the encoding of a struct: its fields in order, each in its default encoding or `as`
/// another. A field added after the first release gives its level with `since`.
macro_rules! form {
    ($type:ident {
        $($(#[$when:meta])* $field:ident $(as $way:ident)? $(since $level:literal)?),* $(,)?
    }) => {
        impl $crate::encoding::Form for $type {
            fn put(&self, to: &mut $crate::encoding::Writer) {
                let Self { $($(#[$when])* $field),* } = self;
                $($(#[$when])* form!(@put to, $field, [$($way)?], [$($level)?]);)*
            }
            fn take(
                from: &mut $crate::encoding::Reader<'_>,
            ) -> Result<Self, $crate::encoding::CodecError> {
                $($(#[$when])* let $field = form!(@take from, [$($way)?], [$($level)?]);)*
                Ok(Self { $($(#[$when])* $field),* })
            }
        }
    };
    (@put $to:ident, $field:ident, [], $level:tt) => {
        form!(@put $to, $field, [Own], $level)
    };
    (@put $to:ident, $field:ident, [$way:ident], []) => {
        <$crate::encoding::$way as $crate::encoding::FieldCodec<_>>::put($field, $to)
    };
    (@put $to:ident, $field:ident, [$way:ident], [$level:literal]) => {
        if $to.level() >= $level {
            form!(@put $to, $field, [$way], []);
        } else if !$crate::encoding::is_default($field) {
            $to.refuse($crate::encoding::CodecError::NotYet {
                what: stringify!($field),
                since: $level,
                version: $to.level(),
            });
        }
    };
    (@take $from:ident, [], $level:tt) => {
        form!(@take $from, [Own], $level)
    };
    (@take $from:ident, [$way:ident], []) => {
        <$crate::encoding::$way as $crate::encoding::FieldCodec<_>>::take($from)?
    };
    (@take $from:ident, [$way:ident], [$level:literal]) => {
        if $from.level() >= $level {
            form!(@take $from, [$way], [])
        } else {
            Default::default()
        }
    };
}

/// Declares the tags of a fieldless enum. Any other tag is an error.
macro_rules! numbers {
    ($type:ident, $what:literal { $($number:literal = $variant:ident),* $(,)? }) => {
        impl $crate::encoding::Numbered for $type {
            fn number(&self) -> u64 {
                match self {
                    $(Self::$variant => $number,)*
                }
            }
            fn numbered(number: u64) -> Result<Self, $crate::encoding::CodecError> {
                match number {
                    $($number => Ok(Self::$variant),)*
                    _ => Err($crate::encoding::CodecError::Unknown { what: $what, number }),
                }
            }
        }
        impl $crate::encoding::Form for $type {
            fn put(&self, to: &mut $crate::encoding::Writer) {
                to.number($crate::encoding::Numbered::number(self));
            }
            fn take(
                from: &mut $crate::encoding::Reader<'_>,
            ) -> Result<Self, $crate::encoding::CodecError> {
                <Self as $crate::encoding::Numbered>::numbered(from.number()?)
            }
        }
    };
}

/// Declares the encoding of an enum with tuple variants: a tag, and then the fields.
macro_rules! variants {
    ($type:ident, $what:literal { $($tag:literal = $variant:ident($($field:ident),*)),* $(,)? }) => {
        impl $crate::encoding::Form for $type {
            fn put(&self, to: &mut $crate::encoding::Writer) {
                match self {
                    $(Self::$variant($($field),*) => {
                        to.number($tag);
                        $($crate::encoding::Form::put($field, to);)*
                    })*
                }
            }
            fn take(
                from: &mut $crate::encoding::Reader<'_>,
            ) -> Result<Self, $crate::encoding::CodecError> {
                match from.number()? {
                    $($tag => {
                        $(let $field = $crate::encoding::Form::take(from)?;)*
                        Ok(Self::$variant($($field),*))
                    })*
                    number => Err($crate::encoding::CodecError::Unknown { what: $what, number }),
                }
            }
        }
    };
}

/// An enum without data.
pub(crate) trait Numbered: Sized {
    fn number(&self) -> u64;
    fn numbered(number: u64) -> Result<Self, CodecError>;
}

impl Form for bool {
    fn put(&self, to: &mut Writer) {
        to.byte(u8::from(*self));
    }
    fn take(from: &mut Reader<'_>) -> Result<Self, CodecError> {
        match from.byte()? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(CodecError::Value("yes or no")),
        }
    }
}

macro_rules! whole_numbers {
    ($($type:ident)*) => {
        $(impl Form for $type {
            fn put(&self, to: &mut Writer) {
                to.number(u64::from(*self));
            }
            fn take(from: &mut Reader<'_>) -> Result<Self, CodecError> {
                from.small()
            }
        })*
    };
}
whole_numbers!(u8 u16 u32 u64);

impl Form for i32 {
    fn put(&self, to: &mut Writer) {
        to.signed(i64::from(*self));
    }
    fn take(from: &mut Reader<'_>) -> Result<Self, CodecError> {
        Self::try_from(from.signed()?).map_err(|_| CodecError::Number)
    }
}

impl Form for String {
    fn put(&self, to: &mut Writer) {
        to.text(self);
    }
    fn take(from: &mut Reader<'_>) -> Result<Self, CodecError> {
        from.text().map(str::to_owned)
    }
}

impl Form for Arc<str> {
    fn put(&self, to: &mut Writer) {
        to.text(self);
    }
    fn take(from: &mut Reader<'_>) -> Result<Self, CodecError> {
        from.text().map(Self::from)
    }
}

impl Form for Arc<[u8]> {
    fn put(&self, to: &mut Writer) {
        to.bytes(self);
    }
    fn take(from: &mut Reader<'_>) -> Result<Self, CodecError> {
        from.bytes().map(Self::from)
    }
}

impl<T: Form> Form for Option<T> {
    fn put(&self, to: &mut Writer) {
        to.byte(u8::from(self.is_some()));
        if let Some(value) = self {
            value.put(to);
        }
    }
    fn take(from: &mut Reader<'_>) -> Result<Self, CodecError> {
        bool::take(from)?.then(|| T::take(from)).transpose()
    }
}

macro_rules! around {
    ($($kind:ident)*) => {
        $(impl<T: Form> Form for $kind<T> {
            fn put(&self, to: &mut Writer) {
                T::put(self, to);
            }
            fn take(from: &mut Reader<'_>) -> Result<Self, CodecError> {
                T::take(from).map(Self::new)
            }
        })*
    };
}
around!(Arc Box);

impl<A: Form, B: Form> Form for (A, B) {
    fn put(&self, to: &mut Writer) {
        self.0.put(to);
        self.1.put(to);
    }
    fn take(from: &mut Reader<'_>) -> Result<Self, CodecError> {
        Ok((A::take(from)?, B::take(from)?))
    }
}

impl<T: Form> Form for Vec<T> {
    fn put(&self, to: &mut Writer) {
        to.count(self.len());
        self.iter().for_each(|item| item.put(to));
    }
    fn take(from: &mut Reader<'_>) -> Result<Self, CodecError> {
        // Do not preallocate: one encoded byte may expand to many bytes of memory.
        let mut items = Self::new();
        for _ in 0..from.count(1)? {
            items.push(T::take(from)?);
        }
        Ok(items)
    }
}

impl<T: Form + Clone> Form for Vector<T> {
    fn put(&self, to: &mut Writer) {
        to.count(self.len());
        self.iter().for_each(|item| item.put(to));
    }
    fn take(from: &mut Reader<'_>) -> Result<Self, CodecError> {
        Vec::take(from).map(Self::from)
    }
}

impl<K: Form + Ord + Clone, V: Form + Clone> Form for OrdMap<K, V> {
    fn put(&self, to: &mut Writer) {
        to.count(self.len());
        for (key, value) in self {
            key.put(to);
            value.put(to);
        }
    }
    fn take(from: &mut Reader<'_>) -> Result<Self, CodecError> {
        take_pairs(from, <(K, V)>::take).map(Self::from)
    }
}

/// Delta-encoded, in ascending order.
impl Form for OrdSet<u64> {
    fn put(&self, to: &mut Writer) {
        to.count(self.len());
        let mut last = 0;
        for number in self {
            to.number(number.saturating_sub(last));
            last = *number;
        }
    }
    fn take(from: &mut Reader<'_>) -> Result<Self, CodecError> {
        let mut numbers = Self::new();
        let mut last = 0_u64;
        for place in 0..from.count(1)? {
            let delta = from.number()?;
            if place > 0 && delta == 0 {
                return Err(CodecError::Order("a set of numbers"));
            }
            last = last.checked_add(delta).ok_or(CodecError::Number)?;
            numbers.insert(last);
        }
        Ok(numbers)
    }
}

/// Reads key-value pairs, whose keys must be strictly ascending.
fn take_pairs<K: Ord, V>(
    from: &mut Reader<'_>,
    mut pair: impl FnMut(&mut Reader<'_>) -> Result<(K, V), CodecError>,
) -> Result<BTreeMap<K, V>, CodecError> {
    let mut pairs = BTreeMap::new();
    for _ in 0..from.count(2)? {
        let (key, value) = pair(from)?;
        if pairs.last_key_value().is_some_and(|(last, _)| *last >= key) {
            return Err(CodecError::Order("keys"));
        }
        pairs.insert(key, value);
    }
    Ok(pairs)
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[derive(Debug, Clone, PartialEq, Default)]
    struct Growing {
        old: u32,
        name: String,
        new: u64,
    }
    form!(Growing { old, name as Name, new since 3 });

    fn written<T: Form>(value: &T, level: u32) -> Result<Vec<u8>, CodecError> {
        let mut writer = Writer::new(level);
        value.put(&mut writer);
        writer.finish()
    }

    fn read<T: Form>(bytes: &[u8], level: u32) -> Result<T, CodecError> {
        let mut reader = Reader::new(bytes, level);
        let value = T::take(&mut reader)?;
        reader.end().map(|()| value)
    }

    #[test]
    fn a_later_field_is_written_only_at_its_level_and_never_silently_dropped() {
        let mut value = Growing {
            old: 300,
            name: "a".to_owned(),
            new: 0,
        };
        assert_eq!(written(&value, 2).unwrap(), [0xac, 2, 2, b'a']);
        assert_eq!(written(&value, 3).unwrap(), [0xac, 2, 2, b'a', 0]);
        assert_eq!(read::<Growing>(&[0xac, 2, 2, b'a'], 2).unwrap(), value);
        value.new = 5;
        let bytes = written(&value, 3).unwrap();
        assert_eq!(read::<Growing>(&bytes, 3).unwrap(), value);
        assert!(matches!(
            written(&value, 2),
            Err(CodecError::NotYet {
                what: "new",
                since: 3,
                version: 2
            })
        ));
    }

    #[test]
    fn each_integer_has_one_encoding() {
        for number in [0, 1, 127, 128, 300, u64::from(u32::MAX), u64::MAX] {
            let bytes = written(&number, 0).unwrap();
            assert_eq!(read::<u64>(&bytes, 0).unwrap(), number);
        }
        for number in [0, -1, 1, i32::MIN, i32::MAX] {
            let bytes = written(&number, 0).unwrap();
            assert_eq!(read::<i32>(&bytes, 0).unwrap(), number);
        }
        for wrong in [&[0x80, 0][..], &[0xff, 0x80, 0], &[0xff; 10], &[0x80]] {
            assert!(read::<u64>(wrong, 0).is_err(), "{wrong:?}");
        }
        assert_eq!(read::<u16>(&[0x80, 0x80, 4], 0), Err(CodecError::Number));
        assert_eq!(read::<bool>(&[2], 0), Err(CodecError::Value("yes or no")));
    }

    #[test]
    fn oversized_lists_and_trailing_bytes_are_rejected() {
        let many = [0xff, 0xff, 0xff, 0xff, 0x0f, 1, 2];
        assert!(matches!(
            read::<Vec<u8>>(&many, 0),
            Err(CodecError::Count { left: 2, .. })
        ));
        assert!(matches!(
            read::<String>(&many, 0),
            Err(CodecError::Count { .. })
        ));
        assert_eq!(read::<u8>(&[1, 2], 0), Err(CodecError::Trailing(1)));
        let pairs: BTreeMap<String, String> = [("b", "x"), ("a", "x")]
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .into();
        let mut writer = Writer::new(0);
        Name::put(&pairs, &mut writer);
        let bytes = writer.finish().unwrap();
        assert_eq!(bytes, [2, 2, b'a', 2, b'x', 2, b'b', 3]);
        let mut swapped = Reader::new(&[2, 2, b'b', 2, b'x', 2, b'a', 3], 0);
        let read: Result<BTreeMap<String, String>, _> = Name::take(&mut swapped);
        assert_eq!(read, Err(CodecError::Order("keys")));
    }

    #[test]
    fn rewinding_a_writer_discards_what_it_wrote() {
        let mut writer = Writer::new(0);
        writer.name("a");
        let mark = writer.mark();
        writer.name("b");
        writer.name("a");
        writer.rewind(mark);
        writer.name("b");
        writer.name("a");
        assert_eq!(writer.finish().unwrap(), [2, b'a', 2, b'b', 1]);
    }
}
