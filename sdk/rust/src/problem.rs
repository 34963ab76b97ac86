//! Validation errors, and the fields that they refer to.

use std::borrow::Cow;
use std::fmt::Display;

use serde::Serialize;
use serde_json::Value;

/// A path in a specification, made by [`field!`](crate::field).
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Field(Cow<'static, str>);

impl Field {
    /// For [`field!`](crate::field): a path that is known at compile time costs no fuel.
    #[doc(hidden)]
    pub const fn known(pointer: &'static str) -> Self {
        Self(Cow::Borrowed(pointer))
    }

    /// For [`field!`](crate::field): checks its names in native tests.
    #[doc(hidden)]
    #[inline]
    #[must_use]
    pub fn spelt(self, _path: &'static str) -> Self {
        #[cfg(not(target_arch = "wasm32"))]
        crate::spelling::note(_path);
        self
    }

    /// A field or list item below this one.
    #[must_use]
    pub fn then(&self, step: impl Display) -> Self {
        let step = step.to_string().replace('~', "~0").replace('/', "~1");
        Self(format!("{}/{step}", self.0).into())
    }

    /// Its value in a specification; null if it is absent.
    pub fn of<'a>(&self, whole: &'a Value) -> &'a Value {
        whole.pointer(&self.0).unwrap_or(&Value::Null)
    }
}

impl Display for Field {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

/// Names a [`Field`] as manifests spell it, with indexes and keys in brackets. Without arguments it
/// is the whole specification.
///
/// In native tests, a turn or query fails if it uses a field that neither the struct nor the task
/// template has. A component does not check this.
///
/// ```
/// use kelson_sdk::{Problem, field};
///
/// let problem = Problem::new(field!(ports[1].labels["a/b"]), "is taken");
/// assert_eq!(problem.pointer, "/ports/1/labels/a~1b");
/// ```
#[macro_export]
macro_rules! field {
    (@any $key:expr) => {
        "/*"
    };
    ($($name:ident).*) => {
        $crate::Field::known(concat!($("/", stringify!($name)),*))
            .spelt(concat!($("/", stringify!($name)),*))
    };
    ($([$first:expr])* $(.)? $($name:ident $([$key:expr])*).*) => {
        $crate::Field::default()$(.then($first))*$(.then(stringify!($name))$(.then($key))*)*
            .spelt(concat!($("/", stringify!($name), $($crate::field!(@any $key),)*)*))
    };
}

/// Something wrong with a specification, beyond its schema. People are told it with the file, line
/// and column of its field.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Problem {
    /// The field, as a JSON pointer: `/ports/0/name`.
    pub pointer: String,
    /// What is wrong and what to do.
    pub message: String,
}

impl Problem {
    /// Says what is wrong with a field.
    pub fn new(field: Field, message: impl Into<String>) -> Self {
        Self {
            pointer: field.0.into_owned(),
            message: message.into(),
        }
    }

    /// The same problem, relative to the part of a specification at this field.
    #[must_use]
    pub fn within(mut self, part: &Field) -> Self {
        self.pointer.insert_str(0, &part.0);
        self
    }
}
