//! `kelson package list`, `search` and `show`.

use anyhow::Result;
use clap::Args;
use kelson_model::object::Namespace;
use kelson_model::report::API_VERSION;
use kelson_package_manager::Checkout;
use kelson_package_manager::{
    Catalog, DEV, Instance, OptionSpec, Origin, PRODUCTION, Package, TestResults, Values, text_of,
};
use serde::Serialize;
use serde_json::{Value, json};

use super::catalogs::CatalogFlags;
use super::connections;
use super::results::{episode_table, seconds};
use crate::connect::local_dev;
use crate::context::Context;
use crate::dev_directory::LiveDev;
use crate::exit::Exit;
use crate::output::{
    Cell, Palette, Table, details, emit, eprint_line, print, sanitize, sanitize_lines, section,
};

/// The arguments of `package list`.
#[derive(Debug, Args)]
pub(super) struct List {
    #[command(flatten)]
    catalog: CatalogFlags,
    /// Manifest directory, relative to the repository root [default: the one that is deployed]
    #[arg(long, value_name = "FOLDER")]
    path: Option<String>,
}

/// The arguments of `package search`.
#[derive(Debug, Args)]
pub(super) struct Search {
    /// Words that must all occur
    #[arg(value_name = "WORD")]
    words: Vec<String>,
    #[command(flatten)]
    catalog: CatalogFlags,
}

/// The arguments of `package show`.
#[derive(Debug, Args)]
pub(super) struct Show {
    /// An installed instance, a package of the catalog, or the path of one
    #[arg(value_name = "NAME|DIR")]
    package: String,
    /// Version of the package [default: the installed one, or the newest]
    #[arg(long, value_name = "VERSION")]
    version: Option<String>,
    /// Print the package's README instead
    #[arg(long)]
    readme: bool,
    #[command(flatten)]
    place: List,
}

/// An installed instance, in JSON.
#[derive(Debug, Serialize)]
pub(super) struct InstanceView {
    pub(super) name: String,
    pub(super) namespace: Namespace,
    pub(super) package: String,
    pub(super) version: String,
    pub(super) profile: String,
    pub(super) overlay: String,
    catalog: Origin,
    set: Values,
}

impl InstanceView {
    pub(super) fn new(instance: &Instance) -> Self {
        let record = instance.record.clone();
        let mut set = instance.set.clone();
        set.remove("name");
        Self {
            name: instance.name.clone(),
            namespace: instance.namespace.clone(),
            package: record.package,
            version: record.version,
            profile: record.profile,
            overlay: instance.overlay(),
            catalog: record.catalog,
            set,
        }
    }
}

#[derive(Serialize)]
struct Entry {
    name: String,
    version: String,
    versions: Vec<String>,
    description: String,
    keywords: Vec<String>,
    results: Option<TestResults>,
}

/// An invalid package is reported and left out.
fn entries(catalog: &Catalog) -> Vec<Entry> {
    let entry = |name: String| {
        let versions = catalog.versions(&name).inspect_err(|error| {
            eprint_line(&sanitize(&format!(
                "warning: {error}; run `kelson package lint` for details"
            )));
        });
        let versions = Vec::from_iter(versions.ok()?.into_iter().map(|it| it.spec.version));
        let package = catalog.package(&name, None).ok()?;
        let (results, spec) = (package.results(), package.spec);
        Some(Entry {
            name,
            version: spec.version,
            versions,
            description: spec.description,
            keywords: spec.keywords,
            results,
        })
    };
    catalog.names().into_iter().filter_map(entry).collect()
}

fn entry_table(entries: &[Entry], palette: Palette) -> String {
    let mut table = Table::new(["PACKAGE", "VERSION", "LEVEL", "PAUSE", "DESCRIPTION"]);
    for it in entries {
        let results = it.results.as_ref();
        table.push([
            Cell::plain(&it.name),
            Cell::plain(&it.version),
            Cell::optional(results.map(|it| it.level.word())),
            Cell::optional(results.and_then(TestResults::longest_pause_ms).map(seconds)),
            Cell::plain(&it.description),
        ]);
    }
    table.render(palette)
}

impl List {
    /// `None` outside a repository.
    fn checkout(&self) -> Result<Option<Checkout>> {
        let dev_path = match local_dev() {
            Some(LiveDev::Ready(dev)) => dev.path,
            Some(LiveDev::Starting(_)) | None => None,
        };
        match Checkout::open(self.path.as_deref().or(dev_path.as_deref())) {
            Err(_) if self.path.is_none() => Ok(None),
            checkout => checkout.map(Some),
        }
    }
}

pub(super) async fn list(arguments: &List, context: &Context) -> Result<Exit> {
    let catalog = arguments.catalog.open(None).await?;
    let (entries, limit) = (entries(&catalog), context.explicit_namespace_filter()?);
    let mut installed = Vec::new();
    if let Some(Checkout { working, .. }) = arguments.checkout()? {
        for name in working.instance_names()? {
            match working.instance(&name) {
                Ok(it) if limit.as_ref().is_some_and(|own| *own != it.namespace) => {}
                Ok(it) => installed.push(InstanceView::new(&it)),
                Err(error) => eprint_line(&sanitize(&format!("warning: {error}"))),
            }
        }
    }
    let answer = json!({"apiVersion": API_VERSION, "kind": "PackageList", "items": entries, "installed": installed});
    print(context.format(), &answer, |_| {
        let mut table = Table::new([
            "INSTANCE",
            "NAMESPACE",
            "PACKAGE",
            "VERSION",
            "PROFILE",
            "CATALOG",
        ]);
        for it in &installed {
            let is_same = it.catalog.to_string() == catalog.origin().to_string();
            let other = entries
                .iter()
                .find(|entry| is_same && entry.name == it.package && entry.version != it.version);
            let version = other.map_or(it.version.clone(), |other| {
                format!("{} (catalog: {})", it.version, other.version)
            });
            let (namespace, origin) = (it.namespace.to_string(), it.catalog.to_string());
            table.push(
                [
                    &it.name,
                    &namespace,
                    &it.package,
                    &version,
                    &it.profile,
                    &origin,
                ]
                .map(Cell::plain),
            );
        }
        let palette = context.palette();
        entry_table(&entries, palette) + &section("Installed", &table.render(palette), palette)
    })?;
    if entries.is_empty() {
        eprint_line(&sanitize(&format!(
            "the catalog {} has no packages",
            catalog.origin()
        )));
    }
    Ok(Exit::Success)
}

pub(super) async fn search(arguments: &Search, context: &Context) -> Result<Exit> {
    let mut entries = entries(&arguments.catalog.open(None).await?);
    entries.retain(|it| {
        let text =
            format!("{} {} {}", it.name, it.description, it.keywords.join(" ")).to_lowercase();
        arguments
            .words
            .iter()
            .all(|word| text.contains(&word.to_lowercase()))
    });
    let answer = json!({"apiVersion": API_VERSION, "kind": "PackageList", "items": entries});
    print(context.format(), &answer, |_| {
        entry_table(&entries, context.palette())
    })?;
    if entries.is_empty() {
        eprint_line("no package matches; `kelson package list` shows all");
    }
    Ok(Exit::Success)
}

#[derive(Serialize)]
struct OptionView<'a> {
    name: &'a str,
    #[serde(flatten)]
    spec: &'a OptionSpec,
    /// By profile.
    defaults: Values,
    /// Its value in an instance.
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<Value>,
}

pub(super) async fn show(arguments: &Show, context: &Context) -> Result<Exit> {
    let (word, flags) = (&arguments.package, &arguments.place.catalog);
    let checkout = arguments
        .place
        .checkout()?
        .filter(|_| !flags.is_set() && arguments.version.is_none());
    let instance = match checkout {
        Some(it) if it.working.instance_names()?.contains(word) => Some(it.working.instance(word)?),
        _ => None,
    };
    let package = match &instance {
        Some(instance) => instance.package.clone(),
        None => {
            let (catalog, name) = flags.locate(word, None).await?;
            catalog.package(&name, arguments.version.as_deref())?
        }
    };
    let readme = package
        .files
        .get("README.md")
        .map(|it| String::from_utf8_lossy(it));
    if arguments.readme {
        emit(&sanitize_lines(&readme.unwrap_or_default()))?;
        return Ok(Exit::Success);
    }
    let options = options(&package, instance.as_ref())?;
    let mut connect = Vec::new();
    if let Some(instance) = &instance {
        connect = connections::for_instance(instance, context.client().await.ok().as_ref()).await?;
    }
    let (spec, results) = (&package.spec, package.results());
    let answer = json!({
        "apiVersion": API_VERSION, "kind": "Package", "name": package.name, "version": spec.version,
        "description": spec.description, "homepage": spec.homepage, "license": spec.license,
        "keywords": spec.keywords, "profiles": package.profiles(), "options": options,
        "secrets": spec.secrets, "dependencies": spec.dependencies, "requires": spec.requires,
        "readme": readme, "instance": instance.as_ref().map(InstanceView::new), "connect": connect,
        "results": results,
    });
    let palette = context.palette();
    print(context.format(), &answer, |_| {
        overview(&package, instance.as_ref(), palette)
            + &section(
                "Options",
                &option_table(&options, instance.is_some(), palette),
                palette,
            )
            + &episode_table(results.as_ref().map_or(&[], |it| &it.episodes), palette)
            + &section("Connect", &connections::text(&connect), palette)
    })?;
    Ok(Exit::Success)
}

fn options<'a>(package: &'a Package, instance: Option<&Instance>) -> Result<Vec<OptionView<'a>>> {
    let mut profiles = Vec::new();
    for profile in package.profiles() {
        profiles.push((profile, package.defaults(profile)?));
    }
    let values = instance
        .map(Instance::values)
        .transpose()?
        .unwrap_or_default();
    let view = |(name, spec): (&'a str, &'a OptionSpec)| {
        let default =
            |(profile, all): &(&str, Values)| Some(((*profile).to_owned(), all.get(name)?.clone()));
        OptionView {
            name,
            spec,
            defaults: profiles.iter().filter_map(default).collect(),
            value: values.get(name).cloned(),
        }
    };
    Ok(package.options().into_iter().map(view).collect())
}

fn overview(package: &Package, instance: Option<&Instance>, palette: Palette) -> String {
    let spec = &package.spec;
    let list = |items: Vec<String>| Some(items.join(", "));
    let rows = [
        ("Description", Some(spec.description.clone())),
        ("Homepage", spec.homepage.clone()),
        ("License", spec.license.clone()),
        (
            "Level",
            package.results().map(|it| it.level.word().to_owned()),
        ),
        ("Profiles", Some(package.profiles().join(", "))),
        (
            "Dependencies",
            list(
                spec.dependencies
                    .iter()
                    .map(|it| it.package.clone())
                    .collect(),
            ),
        ),
        (
            "Requires",
            list(
                spec.requires
                    .iter()
                    .map(|it| format!("{}={}", it.attribute, it.like))
                    .collect(),
            ),
        ),
        ("Secrets", list(spec.secrets.keys().cloned().collect())),
        (
            "Instance",
            instance.map(|it| {
                format!(
                    "{}/{}, profile {}",
                    it.namespace, it.name, it.record.profile
                )
            }),
        ),
        ("Overlay", instance.map(Instance::overlay)),
        ("Catalog", instance.map(|it| it.record.catalog.to_string())),
    ];
    details(
        &format!("{} {}", package.name, spec.version),
        &rows,
        palette,
    )
}

fn option_table(options: &[OptionView<'_>], is_installed: bool, palette: Palette) -> String {
    let values: &[&str] = if is_installed {
        &["VALUE"]
    } else {
        &["DEV", "PRODUCTION"]
    };
    let mut table = Table::new([&["NAME", "TYPE"], values, &["DESCRIPTION"]].concat());
    for option in options {
        let (spec, shown) = (option.spec, |value: Option<&Value>| {
            Cell::optional(value.map(text_of))
        });
        let mut row = vec![Cell::plain(option.name), Cell::plain(spec.kind.word())];
        match is_installed {
            true => row.push(shown(option.value.as_ref())),
            false => row.extend([DEV, PRODUCTION].map(|it| shown(option.defaults.get(it)))),
        }
        let choices = spec.choices.iter().map(text_of);
        let choices = choices.map(|it| if it.is_empty() { "\"\"".into() } else { it });
        let choices = Vec::from_iter(choices).join(", ");
        let limits = [
            (!choices.is_empty()).then(|| format!(" One of {choices}.")),
            spec.minimum
                .as_ref()
                .map(|it| format!(" At least {}.", text_of(it))),
            spec.maximum
                .as_ref()
                .map(|it| format!(" At most {}.", text_of(it))),
            spec.immutable.then(|| " Immutable.".to_owned()),
        ];
        row.push(Cell::plain(
            spec.description.clone() + &String::from_iter(limits.into_iter().flatten()),
        ));
        table.push(row);
    }
    table.render(palette)
}
