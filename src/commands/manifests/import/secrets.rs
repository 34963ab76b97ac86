//! Encrypts the secrets of an import.
//!
//! *Guarantees*: a stored secret changes only if the user names it. Charts generate new passwords
//! each time they are rendered, while a database keeps the first one.

use std::path::Path;

use anyhow::{Result, bail};
use kelson_importer::{Level, Secret};
use kelson_model::secret::{MAX_FILE, SecretName};
use kelson_trust::{Keyring, Plaintext, encrypt, on_members};

use super::Flags;
use super::changes::{Changes, Layout, exists_already, text_file};
use super::report::{MissingSecret, Report};
use crate::exit::Failure;
use crate::files;

pub(super) struct Secrets<'a> {
    pub(super) layout: &'a Layout,
    pub(super) flags: &'a Flags,
    /// The repository's development key, if it has one.
    pub(super) keys: Keyring,
}

impl Secrets<'_> {
    pub(super) fn add_all(
        &self,
        secrets: Vec<Secret>,
        changes: &mut Changes,
        report: &mut Report,
    ) -> Result<()> {
        for name in &self.flags.replace_secret {
            if !secrets
                .iter()
                .any(|it| it.name == *name && it.value.is_some())
            {
                bail!(
                    Failure::usage(format!("the input has no value for a secret {name}"))
                        .with_hint("pass the name of its file, without .age")
                );
            }
        }
        let list = self.layout.secrets.join("recipients");
        if let Some(key) = self
            .keys
            .recipient()
            .filter(|_| !self.layout.top.join(&list).exists())
        {
            changes
                .writes
                .push(text_file(&list, format!("# kelson dev\n{key}\n")));
        }
        secrets
            .into_iter()
            .try_for_each(|it| self.add(it, changes, report))
    }

    /// Without a key or a value, a marker keeps the manifests valid.
    fn add(&self, secret: Secret, changes: &mut Changes, report: &mut Report) -> Result<()> {
        let Secret {
            namespace,
            name,
            value,
            origin,
        } = secret;
        let top = &self.layout.top;
        let path = |extension| {
            format!(
                "{}/{namespace}/{name}.{extension}",
                self.layout.secrets.display()
            )
        };
        let (encrypted, marker, placeholder) = (path("age"), path("members"), on_members("import"));
        let invalid = |_| Failure::usage(format!("{namespace} is not a valid namespace"));
        let id = SecretName {
            namespace: namespace.parse().map_err(invalid)?,
            name: name.clone(),
        };
        let mut keys = self.layout.recipients(&namespace)?;
        keys.extend(self.keys.recipient().filter(|it| !keys.contains(it)));
        let read = |path: &str| files::read_bounded(&top.join(path), MAX_FILE as u64).ok();
        let replaces =
            self.flags.replace_secret.contains(&name) && value.is_some() && !keys.is_empty();
        let existing = if top.join(&encrypted).exists() {
            Some(&encrypted)
        } else {
            read(&marker)
                .filter(|it| it != placeholder.as_bytes())
                .map(|_| &marker)
        };
        if let Some(file) = existing.filter(|_| !replaces) {
            let stored = read(file).and_then(|it| self.keys.open(&id, &it).ok());
            if value.is_some() && stored.as_ref().map(Plaintext::expose) != value.as_deref() {
                if *file == encrypted && !self.flags.force && !changes.is_repeated {
                    bail!(exists_already(&top.join(file)).with_hint(
                        "choose another namespace, or pass --force to use the stored value"
                    ));
                }
                let differs = if stored.is_some() {
                    "differs"
                } else {
                    "may differ"
                };
                let first = if keys.is_empty() {
                    "add a key to secrets/recipients and "
                } else {
                    ""
                };
                let message = format!(
                    "kept, although the value at {origin} {differs}; to replace it, {first}pass --replace-secret {name}"
                );
                report.add(Level::Action, file, message);
            }
            changes.kept.push(file.clone());
            return Ok(());
        }
        report.needs_recipients |= value.is_some() && keys.is_empty();
        let has_marker = top.join(&marker).exists();
        let Some(value) = value.filter(|_| !keys.is_empty()) else {
            let command = format!("kelson secret encrypt {name} -n {namespace}");
            report
                .missing_secrets
                .push(MissingSecret { command, origin });
            if has_marker {
                changes.kept.push(marker);
            } else {
                changes
                    .writes
                    .push(text_file(Path::new(&marker), placeholder));
            }
            return Ok(());
        };
        let failed =
            |error| Failure::usage(format!("cannot encrypt the secret at {origin}: {error}"));
        let text = encrypt(&id, &Plaintext::new(value).map_err(failed)?, &keys).map_err(failed)?;
        changes.writes.push(text_file(Path::new(&encrypted), text));
        changes.replaceable.push(encrypted);
        changes.removals.extend(has_marker.then_some(marker));
        Ok(())
    }
}
