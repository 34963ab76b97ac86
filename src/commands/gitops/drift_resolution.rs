//! `kelson drift accept`, `revert` and `orphans`: the commands that resolve drift.

use anyhow::Result;
use clap::Subcommand;
use kelson_api_client::Client;
use kelson_api_client::object_query;
use kelson_model::drift::{DriftState, FieldDrift, Plane};
use kelson_model::image_pins::TAG_MOVED;
use kelson_model::object::ObjectKey;
use kelson_model::report::{DriftReport, ObjectStatus};
use kelson_model::request::{RemoveObject, Request, SetField};
use kelson_model::view::{List, ObjectView};
use kelson_reconciler::source::{ManifestSource as _, WorkTree, file_patch};
use kelson_reconciler_core::manifest::{amended_text, decode_text, edited_manifest};
use serde_json::{Value, json};

use super::overrides::blocking_override;
use crate::commands::manifests::local::{open_checker, source_options};
use crate::commands::manifests::plan::observe;
use crate::commands::options::lists::{scope, status};
use crate::commands::options::target::Target;
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::output::{Cell, Table, eprint_line, print};

/// The commands that resolve drift.
#[derive(Debug, Subcommand)]
pub(crate) enum DriftResolution {
    /// Print a patch that adds manual changes to the local manifests; pipe it to `git apply`
    Accept {
        /// The object
        #[arg(value_name = "[KIND/]NAME")]
        object: Target,
    },
    /// Revert manual changes that are not corrected automatically
    Revert {
        /// The object
        #[arg(value_name = "[KIND/]NAME")]
        object: Target,
    },
    /// List objects whose source was removed; any source that declares one adopts it
    Orphans {
        /// Delete this orphan and stop its tasks
        #[arg(long, value_name = "[KIND/]NAME")]
        delete: Option<Target>,
    },
}

impl DriftResolution {
    pub(crate) async fn run(&self, context: &Context) -> Result<Exit> {
        let client = context.client().await?;
        let (object, sentence) = match self {
            Self::Accept { object } => {
                return accept(&client, &object.find(&client, context).await?, context).await;
            }
            Self::Orphans { delete: None } => return orphans(&client, context).await,
            Self::Orphans {
                delete: Some(object),
            } => {
                let object = object.find(&client, context).await?;
                let remove = RemoveObject {
                    object: object.clone(),
                };
                client.submit(Request::RemoveObject(remove)).await?;
                (object, "is removed")
            }
            Self::Revert { object } => {
                let object = object.find(&client, context).await?;
                let revert = SetField {
                    object: object.clone(),
                    path: "/spec".to_owned(),
                    value: Value::Null,
                };
                client.submit(Request::SetField(revert)).await?;
                (object, "matches git")
            }
        };
        print(context.format(), &json!({"object": object}), |_| {
            format!("{object} {sentence}\n")
        })?;
        Ok(Exit::Success)
    }
}

/// The fields of an object that differ from git now.
async fn drifted_fields(client: &Client, key: &ObjectKey) -> Result<Vec<FieldDrift>> {
    let report: DriftReport = client
        .get_as("/v1/drift", &scope(Some(&key.namespace)))
        .await?;
    let open = report.items.into_iter().filter(|it| {
        it.object == *key && it.state == DriftState::Open && it.plane == Plane::Specification
    });
    let mut fields: Vec<FieldDrift> = open.flat_map(|item| item.fields).collect();
    let moved = fields
        .iter()
        .find(|it| it.op == TAG_MOVED)
        .map(|it| it.desired.clone());
    // The reconciler writes these, so no manifest has them.
    fields.retain(|it| !it.path.ends_with("/run/imageDigest") || it.op == "changed");
    if let Some(Value::String(digest)) = moved
        && fields.is_empty()
    {
        let message = format!("{key} has no manual change: its image tag has moved");
        let hint = format!("to run the new image, append @{digest} to `image` and commit");
        return Err(Failure::new(Exit::Refused, message).with_hint(hint).into());
    }
    if fields.is_empty() {
        let hint = "enforced fields are reverted immediately; run `kelson suspend` to keep a \
             manual change";
        let message = format!("no field of {key} differs from git");
        return Err(Failure::new(Exit::Refused, message).with_hint(hint).into());
    }
    Ok(fields)
}

async fn accept(client: &Client, key: &ObjectKey, context: &Context) -> Result<Exit> {
    let fields = drifted_fields(client, key).await?;
    let view: ObjectView = client.get_as("/v1/object", &object_query(key)).await?;
    let source = view.status.source.unwrap_or_default();
    let mirror = observe(client).await?;
    let spec = mirror.declaration(&source);
    let live_value = |field: &FieldDrift| {
        let value = view
            .spec
            .pointer(field.path.strip_prefix("/spec").unwrap_or_default());
        (field.path.clone(), value.unwrap_or_default())
    };
    let wanted: Vec<(String, Value)> = fields.iter().map(live_value).collect();
    let refused = |message: String, left: &[(String, Value)]| {
        let entries: Vec<String> = left
            .iter()
            .map(|(path, it)| format!("{path}: {it}"))
            .collect();
        Failure::new(Exit::CheckFailed, message)
            .with_hint(format!("set these fields manually: {}", entries.join(", ")))
    };
    if spec.instance.is_some() {
        let message = format!("a patch of {key} would change every instance of its fleet");
        return Err(refused(message, &wanted).into());
    }
    let tree = WorkTree::open(".".as_ref(), mirror.manifest_directory(&source).as_deref())?;
    let loaded = open_checker()?
        .check(&tree, &mirror, source_options(&spec))?
        .desired
        .loaded;
    let Some(object) = loaded.object(key) else {
        let failure = Failure::usage(format!("this repository has no valid manifest of {key}"));
        return Err(failure
            .with_hint(format!("run this in a clone of {source}"))
            .into());
    };
    let file = object
        .overlay()
        .unwrap_or(object.desired.origin.file.as_str());
    let bytes = tree.read_at(file)?.bytes;
    let text = decode_text(&bytes)?;
    let edited = if object.overlay().is_some() {
        let pointers: Vec<&str> = fields.iter().map(|it| it.path.as_str()).collect();
        let message = format!("cannot add the manual change to the patches in {file}");
        amended_text(object, &text, view.spec.value(), &pointers)
            .ok_or_else(|| refused(message, &wanted))?
    } else {
        let (edited, left) = edited_manifest(object, &text, wanted);
        if !left.is_empty() {
            let message =
                format!("{file} does not define all the changed fields as literal values");
            return Err(refused(message, &left).into());
        }
        edited
    };
    let patch = file_patch(file, &bytes, &edited)?;
    print(
        context.format(),
        &json!({"file": file, "patch": patch}),
        |_| patch.clone(),
    )?;
    if let Some(detour) = mirror
        .source(&source)
        .and_then(|it| blocking_override(&it.overrides))
    {
        eprint_line(&format!(
            "{source}: {detour}; do that before any `kelson resume`"
        ));
    }
    Ok(Exit::Success)
}

async fn orphans(client: &Client, context: &Context) -> Result<Exit> {
    let mut objects = status(client, context.explicit_namespace_filter()?.as_ref())
        .await?
        .objects;
    objects.retain(|object| object.is_orphan);
    let list: List<ObjectStatus> = List::new("OrphanList", objects);
    print(context.format(), &list, |_| {
        let mut table = Table::new(["KIND", "NAMESPACE", "NAME", "HEALTH", "ORPHANED BY"]);
        for it in &list.items {
            let (health, by) = (it.health.to_string(), it.source.clone().unwrap_or_default());
            table.push([&it.kind, &it.namespace, &it.name, &health, &by].map(Cell::plain));
        }
        table.render(context.palette())
    })?;
    if list.items.is_empty() {
        eprint_line("no orphans");
    }
    Ok(Exit::Success)
}
