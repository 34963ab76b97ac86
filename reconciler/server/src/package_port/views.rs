//! Converts packages and instances to their JSON.

use kelson_kernel::api::{
    GitError, InstalledPackages, PackageConnection, PackageEpisode, PackageInstance, PackageOption,
    PackageView,
};
use kelson_package_manager::{Catalog, Error, Instance, OptionSpec, Package, text_of};
use kelson_reconciler_core::manifest::is_within;
use kelson_state::State;
use kelson_state::endpoints::service_view;

use super::target::{Target, unreadable};

pub(super) fn catalog(catalog: &Catalog) -> Vec<PackageView> {
    let view = |name: String| {
        let view = catalog.package(&name, None).and_then(package);
        view.inspect_err(|error| tracing::warn!(name, %error, "cannot read a built-in package"))
            .ok()
    };
    catalog.names().into_iter().filter_map(view).collect()
}

fn package(package: Package) -> Result<PackageView, Error> {
    let mut profiles = Vec::new();
    for profile in package.profiles() {
        profiles.push((profile.to_owned(), package.defaults(profile)?));
    }
    let option = |(name, spec): (&str, &OptionSpec)| PackageOption {
        name: name.to_owned(),
        kind: spec.kind.word().to_owned(),
        description: spec.description.clone(),
        minimum: spec.minimum.as_ref().map(text_of),
        maximum: spec.maximum.as_ref().map(text_of),
        choices: spec.choices.iter().map(text_of).collect(),
        immutable: spec.immutable,
        defaults: profiles
            .iter()
            .filter_map(|(profile, all)| Some((profile.clone(), text_of(all.get(name)?))))
            .collect(),
    };
    let options = package.options().into_iter().map(option).collect();
    let readme = package.files.get("README.md").cloned().unwrap_or_default();
    let results = package.results();
    let episodes = results.iter().flat_map(|it| &it.episodes);
    let episodes = episodes.map(|it| PackageEpisode {
        name: it.name.clone(),
        longest_pause_ms: it.longest_pause_ms,
        lost_writes: it.lost_writes,
    });
    let spec = package.spec;
    let requires = spec.requires.iter();
    let requires = requires.map(|it| format!("{}={}", it.attribute, it.like));
    Ok(PackageView {
        name: package.name,
        version: spec.version,
        description: spec.description,
        homepage: spec.homepage,
        license: spec.license,
        keywords: spec.keywords,
        profiles: profiles.into_iter().map(|it| it.0).collect(),
        options,
        secrets: spec.secrets.into_keys().collect(),
        dependencies: spec.dependencies.into_iter().map(|it| it.package).collect(),
        requires: requires.collect(),
        readme: String::from_utf8_lossy(&readme).into_owned(),
        level: results.as_ref().map(|it| it.level.word().to_owned()),
        episodes: episodes.collect(),
    })
}

pub(super) fn installed(target: &Target, state: &State) -> Result<InstalledPackages, GitError> {
    let (mut items, mut warnings) = (Vec::new(), Vec::new());
    for name in target.committed.instance_names().map_err(unreadable)? {
        let read = target.committed.instance(&name);
        match read.and_then(|it| instance(it, &target.source, state)) {
            Ok(view) => items.push(view),
            Err(error) => warnings.push(format!("{name}: {error}")),
        }
    }
    Ok(InstalledPackages {
        delivery: target.delivery(),
        default_profile: target.default_profile.to_owned(),
        items,
        warnings,
    })
}

fn instance(mut instance: Instance, source: &str, state: &State) -> Result<PackageInstance, Error> {
    let connect = instance.connections(|key| Some(service_view(state, state.objects.get(key)?)))?;
    let connect = connect.into_iter().map(|it| PackageConnection {
        label: it.label,
        value: it.value,
        addresses: it.addresses,
    });
    let overlay = instance.overlay();
    let own = state.objects.values().filter(|object| {
        let file = object.origin.as_ref().map(|it| it.file.as_str());
        object.source.as_deref() == Some(source)
            && file.is_some_and(|it| it == overlay || is_within(it, &instance.folder))
    });
    let objects = own.map(|it| it.key.clone()).collect();
    instance.set.remove("name");
    Ok(PackageInstance {
        name: instance.name,
        namespace: instance.namespace,
        package: instance.record.package,
        version: instance.record.version,
        profile: instance.record.profile,
        overlay,
        set: instance.set,
        objects,
        connect: connect.collect(),
    })
}
