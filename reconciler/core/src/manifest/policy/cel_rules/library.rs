//! The functions, macros and types that rules can use.

use std::sync::{Arc, LazyLock};

use cel::{DeclarationError, Env, extensions};

use super::quantity;

/// Longest result of `lists.range`, which is metered only after it is built.
const MAX_RANGE: usize = 10_000;

/// The environment that all rules share.
pub(super) fn environment() -> Result<&'static Arc<Env>, String> {
    static SHARED: LazyLock<Result<Arc<Env>, String>> =
        LazyLock::new(|| declare().map(Arc::new).map_err(|error| error.to_string()));
    SHARED.as_ref().map_err(String::clone)
}

/// A function whose time or result is not linear in its arguments needs a price in `meter`.
fn declare() -> Result<Env, DeclarationError> {
    let mut env = Env::stdlib();
    extensions::bindings(&mut env)?;
    extensions::sets(&mut env)?;
    extensions::strings(&mut env)?;
    extensions::two_var_comprehensions(&mut env)?;
    env.add_library(extensions::Lists::default().with_max_range_size(MAX_RANGE))?;
    quantity::declare(&mut env)?;
    Ok(env)
}
