//! Exact quantities, with the methods of Kubernetes' quantity library and with operators.

use std::any::Any;
use std::cmp::Ordering;

use cel::common::functions::Function;
use cel::common::traits::{Adder, Comparer, Divider, Multiplier, Subtractor};
use cel::common::types::{CelBool, CelDouble, CelInt, CelNull, DYN_TYPE, Kind, Type};
use cel::common::value::{CowVal, StaticVal, Val};
use cel::{DeclarationError, Env, ExecutionError};

use super::amounts::{self, ONE};
use super::values::{Args, Evaluated, from_json, no_overload, string_at};

/// Replace `==` and `!=`, for which the crate asks only the left operand.
pub(super) const EQUALS: &str = "@equals";
pub(super) const DIFFERS: &str = "@differs";
/// The same for a rule without `language`, in which different types are ambiguous, and an error.
pub(super) const TYPED_EQUALS: &str = "@typedEquals";
pub(super) const TYPED_DIFFERS: &str = "@typedDiffers";

static QUANTITY: Type = quantity_type();

const fn quantity_type() -> Type {
    Type::simple_type(Kind::Opaque, "quantity")
}

/// In millionths.
#[derive(Debug, Clone, Copy)]
struct Quantity(i128);

pub(super) fn declare(env: &mut Env) -> Result<(), DeclarationError> {
    let functions: [(&str, usize, Function); 6] = [
        ("quantity", 1, |args| result("quantity", parse(&args))),
        ("isQuantity", 1, |args| boolean(parse(&args).is_some())),
        (EQUALS, 2, |args| boolean(are_equal(&args))),
        (DIFFERS, 2, |args| boolean(!are_equal(&args))),
        (TYPED_EQUALS, 2, |args| {
            boolean(are_equal(same_type(&args)?))
        }),
        (TYPED_DIFFERS, 2, |args| {
            boolean(!are_equal(same_type(&args)?))
        }),
    ];
    let methods: [(&str, usize, Function); 9] = [
        ("add", 1, |args| {
            result("add", at(&args, 0)?.checked_add(at(&args, 1)?))
        }),
        ("sub", 1, |args| {
            result("sub", at(&args, 0)?.checked_sub(at(&args, 1)?))
        }),
        ("isLessThan", 1, |args| {
            boolean(at(&args, 0)? < at(&args, 1)?)
        }),
        ("isGreaterThan", 1, |args| {
            boolean(at(&args, 0)? > at(&args, 1)?)
        }),
        ("compareTo", 1, |args| {
            int(at(&args, 0)?.cmp(&at(&args, 1)?) as i64)
        }),
        ("sign", 0, |args| int(at(&args, 0)?.cmp(&0) as i64)),
        ("isInteger", 0, |args| {
            boolean(whole(at(&args, 0)?).is_some())
        }),
        ("asInteger", 0, |args| {
            int(whole(at(&args, 0)?).ok_or_else(|| invalid("asInteger"))?)
        }),
        ("asApproximateFloat", 0, approximate),
    ];
    let any = |count| Vec::from_iter((0..count).map(|_| DYN_TYPE));
    for (name, count, function) in functions {
        env.add_overload(name, name, any(count), function)?;
    }
    for (name, count, function) in methods {
        env.add_member_overload(name, name, quantity_type(), any(count), function)?;
    }
    Ok(())
}

fn parse(args: &[CowVal<'_, '_>]) -> Option<i128> {
    match string_at(args, 0) {
        Some(text) => amounts::quantity(text),
        None => at(args, 0).ok(),
    }
}

fn are_equal(args: &[CowVal<'_, '_>]) -> bool {
    match args {
        [left, right] if right.downcast_ref::<Quantity>().is_some() => right.equals(&**left),
        [left, right] => left == right,
        _ => false,
    }
}

/// Returns two operands if both are numbers, either is null, or they have one type.
fn same_type<'a, 'b, 'v>(
    args: &'a [CowVal<'b, 'v>],
) -> Result<&'a [CowVal<'b, 'v>], ExecutionError> {
    let names = Vec::from_iter(args.iter().map(|it| it.get_type().name()));
    let are_numbers = at(args, 0).is_ok() && at(args, 1).is_ok();
    match names.as_slice() {
        [want, got]
            if want != got && !are_numbers && !names.contains(&CelNull::cel_type().name()) =>
        {
            Err(ExecutionError::UnexpectedType {
                got: (*got).to_owned(),
                want: (*want).to_owned(),
            })
        }
        _ => Ok(args),
    }
}

fn approximate<'b, 'v>(args: Args<'b, 'v>) -> Evaluated<'b, 'v> {
    let number = serde_json::from_str(&format!("{}e-6", at(&args, 0)?));
    let number = number.map_err(|_| invalid("asApproximateFloat"))?;
    Ok(CowVal::Owned(from_json(&number)))
}

fn at(args: &[CowVal<'_, '_>], index: usize) -> Result<i128, ExecutionError> {
    millionths(
        &**args
            .get(index)
            .ok_or_else(|| no_overload("quantity", args))?,
    )
}

fn millionths(value: &dyn Val) -> Result<i128, ExecutionError> {
    if let Some(quantity) = value.downcast_ref::<Quantity>() {
        Ok(quantity.0)
    } else if let Some(int) = value.downcast_ref::<CelInt>() {
        Ok(i128::from(*int.inner()) * ONE)
    } else if let Some(double) = value.downcast_ref::<CelDouble>() {
        amounts::number(&format!("{:.6}", double.inner())).ok_or_else(|| invalid("quantity"))
    } else {
        Err(ExecutionError::UnexpectedType {
            got: value.get_type().name().to_owned(),
            want: "quantity, int or double".to_owned(),
        })
    }
}

fn whole(millionths: i128) -> Option<i64> {
    i64::try_from(millionths / ONE)
        .ok()
        .filter(|_| millionths % ONE == 0)
}

fn invalid(function: &str) -> ExecutionError {
    ExecutionError::function_error(function, "invalid argument")
}

fn result<'b, 'v>(function: &str, millionths: Option<i128>) -> Evaluated<'b, 'v> {
    Ok(CowVal::owned(Quantity(
        millionths.ok_or_else(|| invalid(function))?,
    )))
}

fn boolean<'b, 'v>(value: bool) -> Evaluated<'b, 'v> {
    Ok(CowVal::owned(CelBool::from(value)))
}

fn int<'b, 'v>(value: i64) -> Evaluated<'b, 'v> {
    Ok(CowVal::owned(CelInt::from(value)))
}

impl StaticVal for Quantity {}

impl Val for Quantity {
    fn get_type(&self) -> &Type {
        &QUANTITY
    }

    fn cel_type() -> &'static Type {
        &QUANTITY
    }

    fn as_adder<'b, 'v>(&'b self) -> Option<&'b (dyn Adder + 'v)>
    where
        Self: 'v,
    {
        Some(self)
    }

    fn as_subtractor<'b, 'v>(&'b self) -> Option<&'b (dyn Subtractor + 'v)>
    where
        Self: 'v,
    {
        Some(self)
    }

    fn as_multiplier<'b, 'v>(&'b self) -> Option<&'b (dyn Multiplier + 'v)>
    where
        Self: 'v,
    {
        Some(self)
    }

    fn as_divider<'b, 'v>(&'b self) -> Option<&'b (dyn Divider + 'v)>
    where
        Self: 'v,
    {
        Some(self)
    }

    fn as_comparer(&self) -> Option<&dyn Comparer> {
        Some(self)
    }

    fn equals(&self, other: &dyn Val) -> bool {
        millionths(other) == Ok(self.0)
    }

    fn clone_as_boxed<'v>(&self) -> Box<dyn Val + 'v>
    where
        Self: 'v,
    {
        Box::new(*self)
    }

    fn as_any(&self) -> Option<&dyn Any> {
        Some(self)
    }
}

impl Comparer for Quantity {
    fn compare(&self, other: &dyn Val) -> Result<Ordering, ExecutionError> {
        Ok(self.0.cmp(&millionths(other)?))
    }
}

impl Adder for Quantity {
    fn add<'b, 'v>(&'b self, other: &(dyn Val + 'v)) -> Evaluated<'b, 'v>
    where
        Self: 'v,
    {
        result("+", self.0.checked_add(millionths(other)?))
    }
}

impl Subtractor for Quantity {
    fn sub<'b, 'v>(&'b self, other: &(dyn Val + 'v)) -> Evaluated<'b, 'v>
    where
        Self: 'v,
    {
        result("-", self.0.checked_sub(millionths(other)?))
    }
}

impl Multiplier for Quantity {
    fn mul<'b, 'v>(&'b self, other: &(dyn Val + 'v)) -> Evaluated<'b, 'v>
    where
        Self: 'v,
    {
        result(
            "*",
            self.0.checked_mul(millionths(other)?).map(|it| it / ONE),
        )
    }
}

impl Divider for Quantity {
    fn div<'b, 'v>(&'b self, other: &(dyn Val + 'v)) -> Evaluated<'b, 'v>
    where
        Self: 'v,
    {
        let divisor = millionths(other)?;
        result(
            "/",
            self.0
                .checked_mul(ONE)
                .and_then(|it| it.checked_div(divisor)),
        )
    }
}
