//! The step budget of one evaluation, and the functions through which a rule spends it.
//!
//! *Guarantees*: an operand is charged by its size before an operation receives it, which bounds
//! all linear operations. The others are charged their worst case before they run.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use cel::common::types::{CelBytes, CelList, CelMap, CelOptional, CelString};
use cel::common::value::{CowVal, Val};
use cel::{Context, DeclarationError, Env, ExecutionError, FunctionContext};

use super::patterns::{self, Patterns};
use super::values::{Args, Evaluated, SortedMap, int_at, no_overload, string_at};

/// `@value(x)` charges the size of `x` and returns it.
pub(super) const VALUE: &str = "@value";
/// `@range(x, steps)` charges `steps` per element and returns `x` in a fixed order.
pub(super) const RANGE: &str = "@range";
/// `@call(name, arguments…)` charges the price of a function and calls it.
pub(super) const CALL: &str = "@call";

pub(super) const BYTES_PER_STEP: usize = 32;
/// Maximum nesting depth of a value, which bounds recursion when copying and comparing.
const MAX_VALUE_DEPTH: usize = 128;

type Function =
    Box<dyn for<'b, 'v> Fn(&mut FunctionContext<'b, 'v>) -> Evaluated<'b, 'v> + Send + Sync>;
type Method = for<'b, 'v> fn(&Meter, Args<'b, 'v>) -> Evaluated<'b, 'v>;
type Price = fn(&[CowVal<'_, '_>]) -> usize;

pub(super) struct Meter {
    limit: usize,
    used: AtomicUsize,
    env: Arc<Env>,
    patterns: Arc<Patterns>,
}

impl Meter {
    pub(super) fn new(limit: usize, env: Arc<Env>, patterns: Arc<Patterns>) -> Arc<Self> {
        Arc::new(Self {
            limit,
            used: AtomicUsize::new(0),
            env,
            patterns,
        })
    }

    /// A context in which an instrumented rule spends this budget.
    pub(super) fn context<'p, 'v>(self: &Arc<Self>) -> Result<Context<'p, 'v>, DeclarationError> {
        let mut context = Context::with_env(Arc::clone(&self.env));
        let methods: [(&str, Method); 3] = [
            (VALUE, Self::value),
            (RANGE, Self::range),
            (CALL, Self::call),
        ];
        for (name, method) in methods {
            let meter = Arc::clone(self);
            let function: Function =
                Box::new(move |call| method(&meter, std::mem::take(&mut call.args)));
            context.add_function::<Function, _>(name, function)?;
        }
        Ok(context)
    }

    pub(super) fn is_exhausted(&self) -> bool {
        self.used.load(Relaxed) > self.limit
    }

    /// Fails with an error that `||`, `&&` and the macros do not absorb.
    pub(super) fn charge(&self, steps: usize) -> Result<(), ExecutionError> {
        self.used
            .store(self.used.load(Relaxed).saturating_add(steps), Relaxed);
        match self.is_exhausted() {
            true => Err(ExecutionError::Interrupted),
            false => Ok(()),
        }
    }

    fn value<'b, 'v>(&self, mut args: Args<'b, 'v>) -> Evaluated<'b, 'v> {
        self.charge(size_at(&args, 0))?;
        args.pop().ok_or(ExecutionError::MissingArgumentOrTarget)
    }

    fn range<'b, 'v>(&self, args: Args<'b, 'v>) -> Evaluated<'b, 'v> {
        let steps = int_at(&args, 1).and_then(|it| usize::try_from(it).ok());
        self.charge(length_at(&args, 0).saturating_mul(steps.unwrap_or(1)))?;
        let range = args
            .into_iter()
            .next()
            .ok_or(ExecutionError::MissingArgumentOrTarget)?;
        let sorted = range.downcast_ref::<CelMap>().map(SortedMap::new);
        Ok(sorted.map_or(range, CowVal::owned))
    }

    fn call<'b, 'v>(&self, args: Args<'b, 'v>) -> Evaluated<'b, 'v> {
        let name = string_at(&args, 0).unwrap_or_default().to_owned();
        let args = Vec::from_iter(args.into_iter().skip(1));
        let Some(price) = price(&name) else {
            return self.patterns.call(&name, &args, self);
        };
        self.charge(price(&args))?;
        let is_method = !name.contains('.');
        let function = self
            .env
            .function(&name)
            .and_then(|it| it.find_overload(is_method, &args));
        function.ok_or_else(|| no_overload(&name, &args))?(args)
    }
}

/// Whether calls of a function must go through [`CALL`].
pub(super) fn is_priced(function: &str) -> bool {
    price(function).is_some() || patterns::FUNCTIONS.contains(&function)
}

fn price(function: &str) -> Option<Price> {
    Some(match function {
        "split" => occurrences,
        "replace" => |args| occurrences(args).saturating_mul(size_at(args, 2)),
        "indexOf" | "lastIndexOf" => |args| size_at(args, 0).saturating_mul(size_at(args, 1)),
        "distinct" => |args| length_at(args, 0).saturating_mul(size_at(args, 0)),
        "join" | "sets.contains" | "sets.equivalent" | "sets.intersects" => {
            |args| length_at(args, 0).saturating_mul(size_at(args, 1))
        }
        _ => return None,
    })
}

fn occurrences(args: &[CowVal<'_, '_>]) -> usize {
    let strings = string_at(args, 0).zip(string_at(args, 1));
    strings.map_or(0, |(text, part)| text.matches(part).count())
}

fn length_at(args: &[CowVal<'_, '_>], index: usize) -> usize {
    let sizer = args.get(index).and_then(|it| it.as_sizer());
    sizer.map_or(0, |it| {
        usize::try_from(*it.size().inner()).unwrap_or(usize::MAX)
    })
}

fn size_at(args: &[CowVal<'_, '_>], index: usize) -> usize {
    args.get(index).map_or(0, |it| size(&**it, 0))
}

/// The steps to copy a value.
fn size(value: &dyn Val, depth: usize) -> usize {
    let add = |sum: usize, part: &dyn Val| sum.saturating_add(size(part, depth + 1));
    if depth > MAX_VALUE_DEPTH {
        usize::MAX
    } else if let Some(string) = value.downcast_ref::<CelString>() {
        1 + string.inner().len() / BYTES_PER_STEP
    } else if let Some(bytes) = value.downcast_ref::<CelBytes>() {
        1 + bytes.inner().len() / BYTES_PER_STEP
    } else if let Some(list) = value.downcast_ref::<CelList>() {
        list.inner().iter().fold(1, |sum, it| add(sum, &**it))
    } else if let Some(map) = value.downcast_ref::<CelMap>() {
        map.inner()
            .iter()
            .fold(1, |sum, (key, it)| add(add(sum, key.inner()), &**it))
    } else {
        let inner = value
            .downcast_ref::<CelOptional>()
            .and_then(|it| it.inner());
        inner.map_or(1, |it| add(1, it))
    }
}
