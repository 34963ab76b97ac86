//! The primitives of the binary encoding, and the macros that declare the encoding of a type.
//!
//! *Format:* one strict, compact, positional encoding for everything that outlives the process that
//! wrote it. Integers are varints, lists and strings are length-prefixed, and a short string that
//! repeats within a buffer becomes a back-reference. Nothing is skipped: unknown tags, versions or
//! bytes and trailing bytes are errors.
//!
//! *Declaration:* `form!` declares an encoding separately from its type, field by field. It
//! destructures the type exhaustively, so a new field does not compile until it is listed. Messages
//! that `apply` generates are declared `as Unhashed`, which excludes them from the state hash.
//!
//! Read `schema.rs` first. `codec` builds entries and snapshots from these.

#[macro_use]
mod schema;

mod error;
mod reader;
mod writer;

pub use self::error::CodecError;
pub(crate) use self::reader::Reader;
pub(crate) use self::schema::{
    Columns, FieldCodec, Form, Name, NewestFirst, Numbered, Omitted, Own, Unhashed, UnhashedName,
    is_default,
};
pub(crate) use self::writer::Writer;
