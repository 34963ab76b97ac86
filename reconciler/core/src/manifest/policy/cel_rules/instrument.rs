//! Checks the names, literals and depth of a parsed rule, and inserts the calls that meter it.

use std::mem::take;
use std::sync::Arc;

use cel::common::ast::operators::{EQUALS, INDEX, NOT_EQUALS, OPT_INDEX, OPT_SELECT};
use cel::common::ast::{CallExpr, ComprehensionExpr, EntryExpr, Expr, LiteralValue};
use cel::{Context, Env, IdedExpr, Value};

use super::meter::{self, BYTES_PER_STEP};
use super::patterns::{self, Patterns};
use super::program::Language;
use super::values::OBJECT;
use super::{ambiguity, amounts, quantity};
use crate::manifest::yaml::tree::truncate;

/// Maximum depth of the syntax tree, after macros are expanded.
pub(super) const MAX_DEPTH: u16 = 40;
/// The variable in which macros collect their result. A rule cannot name it.
const ACCUMULATOR: &str = "@result";
const CONVERSIONS: [&str; 7] = [
    "bool",
    "double",
    "duration",
    "int",
    "quantity",
    "timestamp",
    "uint",
];
/// How many nodes of a macro's body cost one step per element. This covers the nodes that are not
/// charged for a value: short literals, and those that fail.
const NODES_PER_STEP: i64 = 2;

/// An error has the ID of its node.
type Checked<T = ()> = Result<T, (u64, String)>;

pub(super) struct Instrumenter<'a> {
    env: &'a Arc<Env>,
    /// The variables of the enclosing macros.
    locals: Vec<String>,
    nodes: i64,
    pub(super) deepest: u16,
    pub(super) patterns: Patterns,
    language: Language,
    pub(super) ordered_amount: Option<(String, &'static str)>,
}

impl<'a> Instrumenter<'a> {
    pub(super) fn new(env: &'a Arc<Env>, language: Language) -> Self {
        Self {
            env,
            locals: Vec::new(),
            nodes: 0,
            deepest: 0,
            patterns: Patterns::default(),
            language,
            ordered_amount: None,
        }
    }

    /// Instruments a node so that its value is charged.
    pub(super) fn metered(&mut self, node: &mut IdedExpr, depth: u16) -> Checked {
        self.visit(node, depth)?;
        if !is_free(node) {
            *node = call_of(meter::VALUE, vec![take(node)]);
        }
        Ok(())
    }

    /// Instruments the operand of a selection. A path in `object` is borrowed, at no cost.
    fn container(&mut self, node: &mut IdedExpr, depth: u16) -> Checked {
        match self.global_path(node) {
            Some(_) => self.visit(node, depth),
            None => self.metered(node, depth),
        }
    }

    /// The dotted name that a node spells, unless it starts with a macro's variable.
    fn global_path(&self, node: &IdedExpr) -> Option<String> {
        match &node.expr {
            Expr::Ident(name) if !self.locals.contains(name) => Some(name.clone()),
            Expr::Select(it) if !it.test => Some(self.global_path(&it.operand)? + "." + &it.field),
            _ => None,
        }
    }

    fn visit(&mut self, node: &mut IdedExpr, depth: u16) -> Checked {
        let (id, depth) = (node.id, depth + 1);
        if depth > MAX_DEPTH {
            return Err((id, too_deep()));
        }
        self.nodes += 1;
        self.deepest = self.deepest.max(depth);
        if self
            .global_path(node)
            .is_some_and(|it| self.env.types().find_type(&it).is_some())
        {
            return Ok(());
        }
        self.check_conversion(node)?;
        let unsupported = || Err((id, "message literals are not supported".to_owned()));
        match &mut node.expr {
            Expr::Literal(_) => Ok(()),
            Expr::Ident(name) if name == OBJECT || self.locals.contains(name) => Ok(()),
            Expr::Ident(name) => Err((
                id,
                format!(
                    "unknown variable `{}`; the manifest is `object`",
                    truncate(name)
                ),
            )),
            Expr::Select(select) => self.container(&mut select.operand, depth),
            Expr::List(list) => list
                .elements
                .iter_mut()
                .try_for_each(|it| self.metered(it, depth)),
            Expr::Map(map) => map.entries.iter_mut().try_for_each(|entry| {
                let EntryExpr::MapEntry(entry) = &mut entry.expr else {
                    return unsupported();
                };
                self.metered(&mut entry.key, depth)?;
                self.metered(&mut entry.value, depth)
            }),
            Expr::Call(call) => self.call(id, call, depth),
            Expr::Comprehension(it) => self.comprehension(it, depth),
            Expr::Struct(_) | Expr::Unspecified => unsupported(),
        }
    }

    /// Rejects a literal that its conversion cannot parse, before some later object reaches it.
    fn check_conversion(&self, node: &IdedExpr) -> Checked {
        if let Expr::Call(CallExpr {
            func_name,
            target: None,
            args,
        }) = &node.expr
            && CONVERSIONS.contains(&func_name.as_str())
            // Without a language, `call` rejects any duration and gives its rewrite.
            && (self.language == Language::Cel || func_name != "duration")
            && let [argument] = args.as_slice()
            && let Expr::Literal(_) = argument.expr
            && Value::resolve_val(node, &Context::with_env(Arc::clone(self.env))).is_err()
        {
            return Err((argument.id, format!("this is not a valid {func_name}")));
        }
        Ok(())
    }

    fn call(&mut self, id: u64, call: &mut CallExpr, depth: u16) -> Checked {
        // `sets.contains(a, b)` is parsed as a method of a variable.
        let namespace = call.target.as_ref().and_then(|it| self.global_path(it));
        let qualified = namespace.map(|it| format!("{it}.{}", call.func_name));
        if let Some(name) = qualified.filter(|it| self.env.function(it).is_some()) {
            (call.func_name, call.target) = (name, None);
        }
        self.check_function(id, call)?;
        let is_undeclared = self.language == Language::Undeclared;
        if let Some((what, rewrite)) = ambiguity::construct(call).filter(|_| is_undeclared) {
            return Err((id, format!("{what} needs `language: cel`: {rewrite}")));
        }
        self.ordered_amount = self.ordered_amount.take().or_else(|| ordered_amount(call));
        if let Some(target) = &mut call.target {
            self.metered(target, depth)?;
        }
        let selects = [INDEX, OPT_INDEX, OPT_SELECT].contains(&call.func_name.as_str());
        for (index, argument) in call.args.iter_mut().enumerate() {
            match selects && index == 0 {
                true => self.container(argument, depth)?,
                false => self.metered(argument, depth)?,
            }
        }
        let replacement = match call.func_name.as_str() {
            EQUALS if is_undeclared => quantity::TYPED_EQUALS,
            NOT_EQUALS if is_undeclared => quantity::TYPED_DIFFERS,
            EQUALS => quantity::EQUALS,
            NOT_EQUALS => quantity::DIFFERS,
            name if meter::is_priced(name) => {
                let name = literal(LiteralValue::String(name.to_owned().into()));
                let target = call.target.take().map(|it| *it);
                call.args.splice(..0, [name].into_iter().chain(target));
                meter::CALL
            }
            _ => return Ok(()),
        };
        call.func_name = replacement.to_owned();
        Ok(())
    }

    fn check_function(&mut self, id: u64, call: &CallExpr) -> Checked {
        let (name, is_method) = (call.func_name.as_str(), call.target.is_some());
        let count = call.args.len() + usize::from(is_method);
        let is_operator = name.contains(|c: char| !c.is_alphanumeric() && c != '_' && c != '.');
        let fits = if patterns::FUNCTIONS.contains(&name) {
            if let Some(pattern) = call.args.get(usize::from(!is_method))
                && let Expr::Literal(LiteralValue::String(text)) = &pattern.expr
            {
                self.patterns
                    .add(text.inner())
                    .map_err(|why| (pattern.id, why))?;
            }
            count == 2 || count == 3 && name == "findAll"
        } else if is_operator {
            true
        } else {
            let unknown = || (id, format!("unknown function `{}`", truncate(name)));
            let mut overloads = self.env.function(name).ok_or_else(unknown)?.overloads();
            overloads
                .any(|it| it.is_member_function() == is_method && it.arg_types().len() == count)
        };
        fits.then_some(()).ok_or_else(|| {
            (
                id,
                format!("wrong receiver or number of arguments for `{name}`"),
            )
        })
    }

    fn comprehension(&mut self, it: &mut ComprehensionExpr, depth: u16) -> Checked {
        self.metered(&mut it.iter_range, depth)?;
        self.metered(&mut it.accu_init, depth)?;
        let (outer, before) = (self.locals.len(), self.nodes);
        self.locals
            .extend([it.accu_var.clone(), it.iter_var.clone()]);
        self.locals.extend(it.iter_var2.clone());
        self.metered(&mut it.loop_step, depth)?;
        let steps = 1 + (self.nodes - before) / NODES_PER_STEP;
        self.metered(&mut it.loop_cond, depth)?;
        self.metered(&mut it.result, depth)?;
        self.locals.truncate(outer);
        let steps = literal(LiteralValue::Int(steps.into()));
        it.iter_range = call_of(meter::RANGE, vec![take(&mut it.iter_range), steps]);
        Ok(())
    }
}

/// A quoted amount next to an ordering operator, and the function that converts it to a number.
fn ordered_amount(call: &CallExpr) -> Option<(String, &'static str)> {
    let is_ordering = ambiguity::ORDERING.contains(&call.func_name.as_str());
    let mut operands = call.args.iter().filter(|_| is_ordering);
    operands.find_map(|it| match &it.expr {
        Expr::Literal(LiteralValue::String(text)) => Some((
            truncate(text.inner()),
            amounts::conversion_of(text.inner())?,
        )),
        _ => None,
    })
}

pub(super) fn too_deep() -> String {
    format!("a rule is nested at most {MAX_DEPTH} levels deep")
}

/// Whether a node needs no charge beyond those of its operands. The crate recognizes a macro's
/// steps by their shape, to append in place and to absorb errors, so they must stay unwrapped.
fn is_free(node: &IdedExpr) -> bool {
    let is_accumulator =
        |it: &IdedExpr| matches!(&it.expr, Expr::Ident(name) if name == ACCUMULATOR);
    match &node.expr {
        Expr::Literal(LiteralValue::String(it)) => it.inner().len() < BYTES_PER_STEP,
        Expr::Literal(LiteralValue::Bytes(it)) => it.inner().len() < BYTES_PER_STEP,
        Expr::Literal(_) | Expr::List(_) => true,
        Expr::Call(call) => call.args.iter().any(is_accumulator),
        _ => is_accumulator(node),
    }
}

fn literal(value: LiteralValue) -> IdedExpr {
    IdedExpr {
        id: 0,
        expr: Expr::Literal(value),
    }
}

fn call_of(function: &str, args: Vec<IdedExpr>) -> IdedExpr {
    let expr = Expr::Call(CallExpr {
        func_name: function.to_owned(),
        target: None,
        args,
    });
    IdedExpr { id: 0, expr }
}
