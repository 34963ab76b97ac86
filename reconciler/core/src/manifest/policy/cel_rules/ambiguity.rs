//! Recognizes the constructs to which earlier releases gave another meaning than CEL does, unless
//! the Policy had `language: cel`. Such a rule is rejected, and never reinterpreted.

use cel::IdedExpr;
use cel::common::ast::{CallExpr, Expr, LiteralValue};

const ARITHMETIC: [&str; 3] = ["_+_", "_-_", "_*_"];
pub(super) const ORDERING: [&str; 4] = ["_<_", "_<=_", "_>_", "_>=_"];

/// Names the ambiguous construct and its rewrite in CEL, if this call is one. Its operands are not
/// examined.
pub(super) fn construct(call: &CallExpr) -> Option<(&'static str, &'static str)> {
    let name = call.func_name.as_str();
    let is_arithmetic = ARITHMETIC.contains(&name);
    Some(match (name, call.args.as_slice()) {
        ("duration", _) => (
            "`duration`",
            "compare it with a duration in hours or less, such as `duration('24h')`, not with \
             milliseconds",
        ),
        ("_/_" | "_%_", _) => (
            "division",
            "write `quantity(a) / b` for an exact result; `/` and `%` of integers truncate",
        ),
        ("int", [operand]) if is_quantity(operand) => {
            ("`int` of a quantity", "write `int(q.asApproximateFloat())`")
        }
        ("matches", [.., pattern]) if depends_on_encoding(pattern) => (
            "a pattern that counts characters, or is not ASCII,",
            "count characters, or limit bytes with `size(bytes(text))`",
        ),
        ("@in", [_, list]) if has_number(list) => (
            "`in` with a list of numbers",
            "write `[4, 8].exists(n, quantity(x) == quantity(n))`",
        ),
        (_, [left, _]) if is_quantity(left) => return None,
        (_, [_, right]) if is_quantity(right) && (is_arithmetic || ORDERING.contains(&name)) => (
            "a quantity to the right of a number",
            "wrap the left operand in `quantity`",
        ),
        (_, operands) if is_arithmetic && operands.iter().any(is_decimal) => (
            "decimal arithmetic",
            "write `quantity('0.1') + 0.2` for an exact result",
        ),
        _ => return None,
    })
}

fn is_quantity(node: &IdedExpr) -> bool {
    matches!(&node.expr, Expr::Call(call) if call.func_name == "quantity"
        || ARITHMETIC.contains(&call.func_name.as_str()) && call.args.first().is_some_and(is_quantity))
}

fn is_decimal(node: &IdedExpr) -> bool {
    matches!(node.expr, Expr::Literal(LiteralValue::Double(_)))
}

fn has_number(node: &IdedExpr) -> bool {
    let is_number =
        |it: &IdedExpr| is_decimal(it) || matches!(it.expr, Expr::Literal(LiteralValue::Int(_)));
    matches!(&node.expr, Expr::List(list) if list.elements.iter().any(is_number))
}

/// Whether a pattern may match other strings by characters than by bytes.
fn depends_on_encoding(node: &IdedExpr) -> bool {
    let Expr::Literal(LiteralValue::String(pattern)) = &node.expr else {
        return false;
    };
    let pattern = pattern.inner();
    !pattern.is_ascii() || pattern.contains(".{") || pattern.contains("[^") && pattern.contains('{')
}
