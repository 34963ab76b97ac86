//! `kelson explain`: the documentation of a kind or one of its fields, from its schema.
//! An error code is passed on to `explain_code.rs`.

use anyhow::Result;
use clap::Args;
use kelson_model::framework::Description;
use kelson_model::view::{KindView, List};
use kelson_reconciler_core::manifest::{Field, Kinds, fields_of, nearest};
use serde_json::json;

use super::explain_code;
use super::local::open_checker;
use crate::commands::options::kind::find_kind;
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::output::{Palette, Tint, print, sanitize};

/// The arguments of `explain`.
#[derive(Debug, Args)]
pub(crate) struct Explain {
    /// A kind, a field such as Service.spec.update ("spec." is optional), or a code such as K0102
    #[arg(value_name = "KIND[.FIELD]...|CODE")]
    path: String,
    /// List nested fields too
    #[arg(long)]
    recursive: bool,
}

pub(crate) async fn run(arguments: &Explain, context: &Context) -> Result<Exit> {
    if let Some(code) = explain_code::parse(&arguments.path) {
        return explain_code::run(&code, context);
    }
    let (word, path) = arguments
        .path
        .split_once('.')
        .unwrap_or((&arguments.path, ""));
    let (kind, mut fields) = load(word, context).await?;
    for field in &mut fields {
        field.path = field.path.replace("[]", "");
    }
    let field = find(&kind, &fields, path)?;
    let nested = below(&fields, field, arguments.recursive);
    let listed: Vec<&Field> = nested.iter().map(|it| it.1).collect();
    let answer = json!({"kind": kind, "field": field, "fields": listed});
    print(context.format(), &answer, |_| {
        let mut text = entry(&title(&kind, field), field, "", context.palette());
        if !nested.is_empty() {
            text.push_str("\nFields:\n");
        }
        text.extend(
            nested
                .iter()
                .map(|(name, it)| entry(name, it, "  ", context.palette())),
        );
        text
    })?;
    Ok(Exit::Success)
}

/// Asks the cluster only about a kind that is not built in.
async fn load(word: &str, context: &Context) -> Result<(String, Vec<Field>)> {
    let look_up = |kinds: &Kinds| {
        let kind = find_kind(word, kinds.names())?;
        Some((kind.to_owned(), fields_of(kinds.schema(kind)?)))
    };
    let built_in = open_checker()?.kinds();
    if let Some(found) = look_up(&built_in) {
        return Ok(found);
    }
    let (kinds, note) = match installed_kinds(context).await {
        Ok(kinds) => (kinds, String::new()),
        Err(error) => (built_in, format!("; other kinds need a cluster: {error}")),
    };
    look_up(&kinds).ok_or_else(|| {
        let hint = format!(
            "the kinds are {}{note}",
            Vec::from_iter(kinds.names()).join(", ")
        );
        Failure::new(Exit::Refused, format!("unknown kind {word:?}"))
            .with_hint(hint)
            .into()
    })
}

async fn installed_kinds(context: &Context) -> Result<Kinds> {
    let list: List<KindView> = context.client().await?.get_as("/v1/kinds", &[]).await?;
    let describe = |view: KindView| Description {
        name: view.framework,
        version: String::new(),
        kinds: vec![view.kind],
        config_schema: None,
    };
    let descriptions: Vec<Description> = list.items.into_iter().map(describe).collect();
    Ok(Kinds::new(descriptions.iter().map(|it| (it.name.as_str(), it))).0)
}

/// Follows a dotted path, ignoring letter case and list indexes.
fn find<'a>(kind: &str, fields: &'a [Field], path: &str) -> Result<&'a Field, Failure> {
    let mut current = fields
        .first()
        .ok_or_else(|| Failure::usage(format!("{kind} has no schema")))?;
    let names = path.split('.').filter_map(|it| it.split('[').next());
    for name in names.filter(|it| !it.is_empty()) {
        let mut children = below(fields, current, false);
        if let Some(spec) = fields
            .iter()
            .find(|it| current.path.is_empty() && it.path == "spec")
        {
            children.extend(below(fields, spec, false));
        }
        let named = |name: &str| children.iter().find(|it| it.0.eq_ignore_ascii_case(name));
        let Some((_, child)) = named(name).or_else(|| named("*")) else {
            let parent = title(kind, current);
            let hint = match nearest(name, children.iter().map(|it| it.0)) {
                Some(suggestion) => format!("did you mean {:?}?", suggestion.word),
                None => format!("see `kelson explain {parent}`"),
            };
            return Err(
                Failure::new(Exit::Refused, format!("{parent} has no field {name:?}"))
                    .with_hint(hint),
            );
        };
        current = child;
    }
    Ok(current)
}

/// The fields inside `parent`, with their relative paths.
fn below<'a>(fields: &'a [Field], parent: &Field, is_recursive: bool) -> Vec<(&'a str, &'a Field)> {
    let dot = if parent.path.is_empty() { "" } else { "." };
    fields
        .iter()
        .filter_map(|it| Some((it.path.strip_prefix(&parent.path)?.strip_prefix(dot)?, it)))
        .filter(|(name, _)| !name.is_empty() && (is_recursive || !name.contains('.')))
        .collect()
}

fn title(kind: &str, field: &Field) -> String {
    format!("{kind}.{}", field.path)
        .trim_end_matches('.')
        .to_owned()
}

fn entry(name: &str, field: &Field, indent: &str, palette: Palette) -> String {
    let note = match &field.default {
        Some(default) => format!("; default: {default}"),
        None if field.required => "; required".to_owned(),
        None => String::new(),
    };
    let name = palette.paint(Tint::Strong, &sanitize(name));
    let mut text = format!(
        "{indent}{name}  <{}>\n",
        sanitize(&format!("{}{note}", field.values))
    );
    if !field.description.is_empty() {
        text.push_str(&format!("{indent}    {}\n", sanitize(&field.description)));
    }
    text
}
