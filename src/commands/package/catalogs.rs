//! Selects a catalog from the command line.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use clap::Args;
use kelson_package_manager::{Catalog, Origin};
use kelson_reconciler_server::built_in_catalog;

use crate::exit::Failure;
use crate::files::read_text;
use crate::output::Progress;

/// Which catalog to use.
#[derive(Debug, Args)]
pub(super) struct CatalogFlags {
    /// A directory, a git URL with an optional #REF, or built-in [default: built-in; for an
    /// upgrade, the instance's]
    #[arg(long, value_name = "DIR|URL[#REF]")]
    catalog: Option<String>,
    /// SSH or OpenPGP public key that must have signed the catalog's commit; may be repeated
    #[arg(long, value_name = "FILE")]
    signer: Vec<PathBuf>,
}

impl CatalogFlags {
    pub(super) fn is_set(&self) -> bool {
        self.catalog.is_some() || !self.signer.is_empty()
    }

    /// Opens the catalog. `root` is the repository, if the origin is to be recorded in one.
    pub(super) async fn open(&self, root: Option<&Path>) -> Result<Catalog> {
        open(&self.origin(&Origin::BuiltIn, root)?, root).await
    }

    /// Opens the catalog of `NAME` or `DIR`, and returns the package's name with it.
    pub(super) async fn locate(
        &self,
        word: &str,
        root: Option<&Path>,
    ) -> Result<(Catalog, String)> {
        let is_path = word.contains('/') || matches!(word, "." | "..");
        if is_path && self.is_set() {
            let failure =
                Failure::usage("--catalog and --signer need a package's name, not a path");
            return Err(failure.into());
        }
        if !is_path {
            let catalog = self.open(root).await?;
            let is_known = catalog.names().iter().any(|it| it == word);
            if is_known || self.is_set() || !Path::new(word).join("package.yaml").exists() {
                return Ok((catalog, word.to_owned()));
            }
        }
        let catalog = open(&Origin::Package(recorded(word, root)?), root).await?;
        let name = catalog.names().pop().unwrap_or_default();
        Ok((catalog, name))
    }

    /// Applies the flags to an earlier origin. Its signers stay unless they are replaced.
    pub(super) fn origin(&self, earlier: &Origin, root: Option<&Path>) -> Result<Origin> {
        let mut keys = Vec::new();
        for file in &self.signer {
            keys.push(read_text(file, 256 << 10)?.trim().to_owned());
        }
        if keys.is_empty() {
            keys = earlier.signers().to_vec();
        }
        let mut origin = match &self.catalog {
            Some(text) => parse(text, !keys.is_empty(), root)?,
            None => earlier.clone(),
        };
        match &mut origin {
            Origin::Git { signers, .. } => *signers = keys,
            _ if keys.is_empty() => {}
            _ => {
                let failure = Failure::usage(format!("the catalog {origin} cannot be signed"));
                let hint = "name a git repository with --catalog; `upgrade --unsigned` drops an \
                            instance's signers";
                return Err(failure.with_hint(hint).into());
            }
        }
        Ok(origin)
    }
}

pub(super) async fn open(origin: &Origin, root: Option<&Path>) -> Result<Catalog> {
    let _progress = Progress::start("Reading the catalog");
    Ok(Catalog::open(origin, root.unwrap_or(Path::new(".")), built_in_catalog()).await?)
}

/// A local path is read through git if it has a ref, must be signed, or is a bare repository.
fn parse(text: &str, is_signed: bool, root: Option<&Path>) -> Result<Origin> {
    if text == "built-in" {
        return Ok(Origin::BuiltIn);
    }
    let (place, reference) = match text.rsplit_once('#').filter(|_| !Path::new(text).is_dir()) {
        Some((place, reference)) => (place, Some(reference.to_owned())),
        None => (text, None),
    };
    let path = Path::new(place);
    let is_bare = path.join("HEAD").is_file() && path.join("objects").is_dir();
    let url = if place.contains(':') && !path.exists() {
        place.to_owned()
    } else if reference.is_some() || is_signed || is_bare {
        absolute(place)?.to_string_lossy().into_owned()
    } else if path.join("package.yaml").exists() {
        return Ok(Origin::Package(recorded(place, root)?));
    } else {
        return Ok(Origin::Directory(recorded(place, root)?));
    };
    Ok(Origin::Git {
        url,
        reference,
        signers: Vec::new(),
        commit: None,
    })
}

fn absolute(path: &str) -> Result<PathBuf> {
    let found = Path::new(path).canonicalize();
    found.with_context(|| format!("cannot open {path}"))
}

/// A path inside the repository is relative to its root, so that it works in every clone.
fn recorded(path: &str, root: Option<&Path>) -> Result<String> {
    let path = absolute(path)?;
    let inside = root.and_then(|root| path.strip_prefix(root).ok());
    Ok(match inside.unwrap_or(&path).to_string_lossy() {
        text if text.is_empty() => ".".to_owned(),
        text => text.into_owned(),
    })
}
