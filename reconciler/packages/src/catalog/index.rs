//! Finds packages and their versions in a catalog.

use std::path::Path;

use bytes::Bytes;

use super::git;
use super::origin::Origin;
use super::store::{OMITTED, Store, below};
use crate::error::{Cause, Error, suggestion};
use crate::format::is_name;
use crate::package::{Files, Package, SPEC_FILE};

/// A set of packages. A package is read when it is asked for, so an invalid one affects no other.
#[derive(Clone)]
pub struct Catalog {
    origin: Origin,
    store: Store,
    /// The only package, if the origin is its directory.
    single: Option<Box<Package>>,
    /// Where dependencies are looked for next.
    fallback: Option<Box<Catalog>>,
    /// The build products of built-in packages, which a checkout of their source lacks too.
    supplied: Files,
    /// The paths and digests of the files that its store lacks.
    omitted: &'static [(&'static str, &'static str)],
}

impl Catalog {
    /// The catalog in this binary. `supplied` adds files that the build produces, such as a
    /// scheduler component, by their paths in the catalog.
    pub fn built_in(supplied: &[(&str, &'static [u8])]) -> Self {
        let supplied = supplied.iter();
        let supplied = supplied.map(|(path, it)| ((*path).to_owned(), Bytes::from_static(it)));
        Self {
            supplied: supplied.collect(),
            omitted: OMITTED,
            ..Self::new(Origin::BuiltIn, Store::built_in(), None)
        }
    }

    /// A catalog of these files, which counts as the built-in one.
    pub fn of_files(files: Files) -> Self {
        Self::new(Origin::BuiltIn, Store::Memory(files), None)
    }

    fn new(origin: Origin, store: Store, fallback: Option<Self>) -> Self {
        Self {
            origin,
            store,
            single: None,
            omitted: &[],
            supplied: fallback.iter().flat_map(|it| it.supplied.clone()).collect(),
            fallback: fallback.map(Box::new),
        }
    }

    /// Opens or fetches a catalog. Relative paths start at `root`.
    ///
    /// # Errors
    /// It cannot be read, or lacks a trusted signature.
    pub async fn open(origin: &Origin, root: &Path, built_in: Self) -> Result<Self, Error> {
        let directory = |path: &str| {
            let found = root.join(path).canonicalize().ok().filter(|it| it.is_dir());
            found.ok_or_else(|| {
                let message = format!("there is no directory {path}");
                Error::new(
                    Cause::Unreadable,
                    message,
                    "select a catalog with --catalog",
                )
            })
        };
        match origin {
            Origin::BuiltIn => Ok(built_in),
            Origin::Directory(path) => {
                let store = Store::Directory(directory(path)?);
                Ok(Self::new(origin.clone(), store, Some(built_in)))
            }
            Origin::Package(path) => {
                let own = directory(path)?;
                if !own.join(SPEC_FILE).is_file() {
                    let message = format!("{path} is not a package: it has no {SPEC_FILE}");
                    let hint = "`kelson package new NAME` creates one";
                    return Err(Error::new(Cause::NotFound, message, hint));
                }
                let parent = Store::Directory(own.parent().unwrap_or(&own).to_owned());
                let above = Path::new(path).parent().unwrap_or(Path::new(""));
                let above = Origin::Directory(match above.to_string_lossy() {
                    text if text.is_empty() => ".".to_owned(),
                    text => text.into_owned(),
                });
                let siblings = Self::new(above, parent, Some(built_in));
                let mut catalog = Self::new(origin.clone(), Store::Directory(own), Some(siblings));
                catalog.single = Some(Box::new(catalog.read("", path)?));
                Ok(catalog)
            }
            Origin::Git {
                url,
                reference,
                signers,
                ..
            } => {
                let (store, revision) = git::fetch(url, reference.as_deref(), signers).await?;
                let origin = Origin::Git {
                    url: url.clone(),
                    reference: reference.clone(),
                    signers: signers.clone(),
                    commit: Some(revision.to_string()),
                };
                Ok(Self::new(origin, store, Some(built_in)))
            }
        }
    }

    fn read(&self, folder: &str, place: &str) -> Result<Package, Error> {
        let mut package = Package::new(self.store.files(folder)?, place)?;
        let omitted = self.omitted.iter();
        package.omitted = omitted
            .filter_map(|(path, digest)| Some((below(path, folder)?, digest.parse().ok()?)))
            .collect();
        for (path, bytes) in &self.supplied {
            if let Some((name, path)) = path.split_once('/')
                && name == package.name
                && !package.files.contains_key(path)
            {
                package.files.insert(path.to_owned(), bytes.clone());
                package.supplied.push(path.to_owned());
            }
        }
        Ok(package)
    }

    /// Where it is; for git, with the commit.
    pub fn origin(&self) -> &Origin {
        &self.origin
    }

    /// The names of its packages, in order.
    pub fn names(&self) -> Vec<String> {
        if let Some(package) = &self.single {
            return vec![package.name.clone()];
        }
        let names = self.store.children("").into_iter();
        names.filter(|it| !self.folders(it).is_empty()).collect()
    }

    fn folders(&self, name: &str) -> Vec<String> {
        if !is_name(name) || self.single.is_some() {
            return Vec::new();
        }
        let children = self.store.children(name);
        if children.contains(SPEC_FILE) {
            return vec![name.to_owned()];
        }
        let folders = children.iter().map(|it| format!("{name}/{it}"));
        folders
            .filter(|it| self.store.children(it).contains(SPEC_FILE))
            .collect()
    }

    /// All versions of a package, newest first.
    ///
    /// # Errors
    /// There is no such package, or a version is invalid.
    pub fn versions(&self, name: &str) -> Result<Vec<Package>, Error> {
        let single = self.single.as_deref().filter(|it| it.name == name);
        let mut versions = Vec::from_iter(single.cloned());
        for folder in self.folders(name) {
            let package = self.read(&folder, &folder)?;
            if package.name != name {
                let message = format!("the name must be that of its folder, \"{name}\"");
                let fault = package.document.fault("/metadata/name", message, "");
                return Err(Error::invalid(
                    format!("the package {folder} is invalid"),
                    vec![fault],
                ));
            }
            versions.push(package);
        }
        if versions.is_empty() {
            let message = format!(
                "there is no package \"{name}\" in the catalog {}",
                self.origin
            );
            let hint = suggestion(name, self.names().iter().map(String::as_str));
            return Err(Error::new(Cause::NotFound, message, hint));
        }
        versions.sort_by_key(|it| std::cmp::Reverse(it.version()));
        Ok(versions)
    }

    /// One version of a package. The default is the newest, and a release wins over a pre-release.
    ///
    /// # Errors
    /// There is no such package or version, or it is invalid.
    pub fn package(&self, name: &str, version: Option<&str>) -> Result<Package, Error> {
        let versions = self.versions(name)?;
        let found = match version {
            Some(wanted) => versions.iter().find(|it| it.spec.version == wanted),
            None => versions
                .iter()
                .find(|it| it.version().pre.is_empty())
                .or(versions.first()),
        };
        found.cloned().ok_or_else(|| {
            let wanted = version.unwrap_or_default();
            let known = Vec::from_iter(versions.iter().map(|it| it.spec.version.as_str()));
            let mut hint = format!("choose from: {}", known.join(", "));
            if versions
                .iter()
                .any(|it| it.spec.options.contains_key("version"))
            {
                hint.push_str("; for the software's version, use --set version=…");
            }
            let message = format!("the package {name} has no version \"{wanted}\"");
            Error::new(Cause::NotFound, message, hint)
        })
    }

    /// The catalog that provides a dependency: this one, or the first fallback that has it.
    ///
    /// # Errors
    /// None has it.
    pub fn providing(&self, name: &str) -> Result<&Self, Error> {
        let mut all = std::iter::successors(Some(self), |it| it.fallback.as_deref());
        all.find(|it| !it.folders(name).is_empty()).ok_or_else(|| {
            let message = format!("cannot find the dependency \"{name}\"");
            let hint = "it must be in the same catalog or the built-in one, or installed first";
            Error::new(Cause::NotFound, message, hint)
        })
    }
}

impl std::fmt::Debug for Catalog {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_tuple("Catalog").field(&self.origin).finish()
    }
}
