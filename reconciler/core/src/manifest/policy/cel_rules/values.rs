//! Manifests as CEL values, and maps that iterate in a fixed order.

use cel::ExecutionError;
use cel::common::traits::{Indexer, Iterable};
use cel::common::types::{CelBool, CelDouble, CelInt, CelList, CelMap, CelNull, CelString, Type};
use cel::common::value::{CowVal, Val};
use cel::context::VariableResolver;
use serde_json::Value as Json;

/// The only variable of a rule.
pub(super) const OBJECT: &str = "object";

/// The arguments of a function, starting with its receiver.
pub(super) type Args<'b, 'v> = Vec<CowVal<'b, 'v>>;
pub(super) type Evaluated<'b, 'v> = Result<CowVal<'b, 'v>, ExecutionError>;

/// The manifest that rules are evaluated for.
pub(crate) struct Object(Box<dyn Val>);

impl Object {
    pub(crate) fn new(document: &Json) -> Self {
        Self(from_json(document))
    }
}

impl VariableResolver for Object {
    fn resolve<'b>(&'b self, variable: &str) -> Option<CowVal<'b, 'b>> {
        (variable == OBJECT).then_some(CowVal::Borrowed(&*self.0))
    }
}

/// Converts integers to `int`. The crate's own conversion makes them `uint`, to which a rule could
/// not add a plain literal.
pub(super) fn from_json(json: &Json) -> Box<dyn Val> {
    match json {
        Json::Null => Box::new(CelNull),
        Json::Bool(it) => Box::new(CelBool::from(*it)),
        Json::Number(it) => match it.as_i64() {
            Some(integer) => Box::new(CelInt::from(integer)),
            None => Box::new(CelDouble::from(it.as_f64().unwrap_or_default())),
        },
        Json::String(it) => Box::new(CelString::from(it.clone())),
        Json::Array(items) => Box::new(CelList::from(Vec::from_iter(items.iter().map(from_json)))),
        Json::Object(fields) => {
            let mut map = CelMap::default().into_inner();
            for (key, value) in fields {
                map.insert(key.clone().into(), from_json(value));
            }
            Box::new(CelMap::from(map))
        }
    }
}

pub(super) fn string_at<'a>(args: &'a [CowVal<'_, '_>], index: usize) -> Option<&'a str> {
    Some(args.get(index)?.downcast_ref::<CelString>()?.inner())
}

pub(super) fn int_at(args: &[CowVal<'_, '_>], index: usize) -> Option<i64> {
    Some(*args.get(index)?.downcast_ref::<CelInt>()?.inner())
}

pub(super) fn no_overload(function: &str, args: &[CowVal<'_, '_>]) -> ExecutionError {
    let types = args.iter().map(|it| it.get_type().name().to_owned());
    ExecutionError::no_such_overload(function, types.collect())
}

/// A map as the range of a macro. The crate's maps iterate in random order, which would make the
/// result and the cost of a rule vary between runs.
#[derive(Debug, Clone)]
pub(super) struct SortedMap<'v> {
    keys: CelList<'v>,
    map: CelMap<'v>,
}

impl<'v> SortedMap<'v> {
    pub(super) fn new(map: &CelMap<'v>) -> Self {
        let mut keys = Vec::from_iter(map.inner().keys());
        keys.sort();
        let keys: Vec<Box<dyn Val + 'v>> =
            keys.iter().map(|it| it.inner().clone_as_boxed()).collect();
        Self {
            keys: keys.into(),
            map: map.clone(),
        }
    }
}

impl Val for SortedMap<'_> {
    fn get_type(&self) -> &Type {
        Self::cel_type()
    }

    fn cel_type() -> &'static Type {
        CelMap::cel_type()
    }

    fn as_indexer<'b, 'v>(&'b self) -> Option<&'b (dyn Indexer + 'v)>
    where
        Self: 'v,
    {
        self.map.as_indexer()
    }

    fn as_iterable<'b, 'v>(&'b self) -> Option<&'b (dyn Iterable + 'v)>
    where
        Self: 'v,
    {
        self.keys.as_iterable()
    }

    fn clone_as_boxed<'v>(&self) -> Box<dyn Val + 'v>
    where
        Self: 'v,
    {
        Box::new(self.clone())
    }
}
