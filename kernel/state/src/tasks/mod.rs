//! Compact in-memory storage of tasks, in chunks that clones share.
//!
//! A kernel may hold a million tasks, so each takes 80 bytes (`packed.rs`). Fields common to a
//! template's tasks are shared (`shape.rs`), and rare fields are stored separately. Tasks are
//! stored by value in chunks of adjacent IDs (`map.rs`). Readers use a [`TaskRef`] (`view.rs`);
//! writers modify a draft (`draft.rs`) and pass it to the state. The complete
//! [`Task`](crate::record::Task) is used for storage and transfer.

mod draft;
mod map;
mod packed;
mod shape;
mod view;

pub(crate) use self::draft::Draft;
pub use self::map::Tasks;
pub(crate) use self::map::TasksBuilder;
pub(crate) use self::packed::Cold;
pub(crate) use self::shape::{Shape, Shapes};
pub use self::view::TaskRef;
