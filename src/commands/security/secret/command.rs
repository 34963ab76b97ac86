//! The subcommands of `kelson secret`.

use std::collections::BTreeSet;
use std::io::{IsTerminal as _, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Result;
use clap::{Args, Subcommand};
use kelson_api_client::user;
use kelson_model::code::Code;
use kelson_model::object::is_valid_name;
use kelson_model::principal::Principal;
use kelson_model::secret::{
    KeysChange, KeysReport, KeysRequest, MAX_FILE, SecretName, SecretStorage, ShowAnswer,
    ShowRequest, key_id,
};
use kelson_package_manager::SecretValues;
use kelson_trust::{AgeKey, Keyring, Plaintext, encrypt, on_members};
use serde_json::json;
use tokio::time::timeout;

use super::derived::derived_from;
use super::directory::{Recipients, SecretsDirectory};
use super::input::{edit_value, read_value};
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::files;
use crate::output::{
    Format, Palette, Table, emit, eprint_line, now, print, render_error, sanitize, sanitize_lines,
};

const KEYS: &str = "/v1/secrets/keys";
/// How long `encrypt`, which also works offline, waits for the cluster's keys.
const KEY_CHECK_TIMEOUT: Duration = Duration::from_secs(10);

/// The arguments of `secret`.
#[derive(Debug, Args)]
pub(crate) struct Secret {
    #[command(subcommand)]
    verb: SecretAction,
}

/// What to do with secrets.
#[derive(Debug, Subcommand)]
enum SecretAction {
    /// Encrypt standard input to secrets/NAMESPACE/NAME.age
    ///
    /// It also rewrites the secrets of a package that contain the value.
    Encrypt {
        /// Secret name, as used in secretRef
        name: String,
        /// Write a reference to a value stored on the members
        #[arg(long)]
        on_members: bool,
    },
    /// Print the value of a secret
    Show {
        /// Secret name, as used in secretRef
        name: String,
        /// Decrypt with this age private key [default: a member decrypts, for namespace admins]
        #[arg(long, value_name = "FILE")]
        identity: Option<PathBuf>,
    },
    /// Edit a secret in your editor
    ///
    /// It opens an in-memory file with `$VISUAL` or `$EDITOR`.
    Edit {
        /// Secret name, as used in secretRef
        name: String,
        #[command(flatten)]
        opener: DecryptionFlags,
    },
    /// Re-encrypt secrets with the newest key; committing them restarts the tasks that use them
    ///
    /// It skips secrets that it cannot decrypt, or that have invalid or unconfirmed recipients, and
    /// then exits with 5.
    Rotate {
        /// Secrets to rotate [default: all encrypted secrets, or with -n those of one namespace]
        #[arg(value_name = "NAME")]
        names: Vec<String>,
        /// Generate a new cluster key first
        #[arg(long)]
        new_key: bool,
        #[command(flatten)]
        opener: DecryptionFlags,
    },
    /// List the cluster's encryption keys
    Keys {
        /// Print only the newest public key, for secrets/recipients
        #[arg(long)]
        public: bool,
    },
    /// Destroy a cluster key permanently
    DropKey {
        /// Key name from `kelson secret keys`
        key: String,
        /// Proceed even if no other key can decrypt a secret in use
        #[arg(long)]
        anyway: bool,
    },
}

/// Selects the decryption key, and the recipients besides the cluster.
#[derive(Debug, Default, Args)]
struct DecryptionFlags {
    /// Decrypt with this age private key [default: a member decrypts, for namespace admins]
    #[arg(long, value_name = "FILE")]
    identity: Option<PathBuf>,
    /// Also encrypt to these non-cluster keys from `recipients`, given as comma-separated IDs
    #[arg(long, value_name = "KEY", value_delimiter = ',')]
    also: Vec<String>,
}

pub(crate) async fn run(arguments: &Secret, context: &Context) -> Result<Exit> {
    match &arguments.verb {
        SecretAction::Encrypt { name, on_members } => {
            let (directory, secret) = (SecretsDirectory::nearest()?, named(name, context)?);
            let paths = if *on_members {
                refuse_encrypted_derived(&directory, &secret)?;
                vec![write_marker(&directory, &secret)?]
            } else {
                let recipients = recipients(&directory, &secret, context).await?;
                refuse_dropped(&recipients, &secret, context).await?;
                let (value, opener) = (read_value(&secret)?, DecryptionFlags::default());
                write_changed(&directory, (&secret, value), &recipients, &opener, context).await?
            };
            let exit = print_written(&paths, context);
            if *on_members {
                eprint_line(&format!(
                    "each member needs the value, as secrets/{secret}.value in its data folder"
                ));
            }
            warn_of_duplicates(&directory, &secret);
            exit
        }
        SecretAction::Show { name, identity } => {
            reveal(&named(name, context)?, identity.clone(), context).await
        }
        SecretAction::Edit { name, opener } => {
            let (directory, secret) = (SecretsDirectory::nearest()?, named(name, context)?);
            let (SecretStorage::Encrypted, file) = directory.read(&secret)? else {
                let hint = "change it on each member, then run `kelson secret rotate NAME`";
                let failure = Failure::usage(format!(
                    "the value of {secret} is stored on the members, not in git"
                ));
                return Err(failure.with_hint(hint).into());
            };
            let recipients = recipients(&directory, &secret, context).await?;
            let cluster = opener.cluster_keys(context).await?;
            check_recipients(
                &recipients,
                &secret,
                cluster.as_ref(),
                &opener.allowed_keys()?,
            )?;
            let before = opener.decrypt(&secret, file, context).await?;
            let after = edit_value(&secret, &before)?;
            if after == before {
                return print_written(&[], context);
            }
            let changed = write_changed(&directory, (&secret, after), &recipients, opener, context);
            let paths = changed.await?;
            warn_of_duplicates(&directory, &secret);
            print_written(&paths, context)
        }
        SecretAction::Rotate {
            names,
            new_key,
            opener,
        } => rotate(names, *new_key, opener, context).await,
        SecretAction::Keys { public: false } => show(&keys(None, context).await?, context),
        SecretAction::Keys { public: true } => {
            emit(&(keys(None, context).await?.recipient + "\n"))?;
            Ok(Exit::Success)
        }
        SecretAction::DropKey { key, anyway } => {
            let (key, anyway) = (key.clone(), *anyway);
            let change = KeysChange::Drop { key, anyway };
            show(&keys(Some(change), context).await?, context)
        }
    }
}

/// Prints a value from the nearest secrets directory, or from the only other one that has it.
async fn reveal(secret: &SecretName, identity: Option<PathBuf>, context: &Context) -> Result<Exit> {
    let here = SecretsDirectory::nearest()?;
    let mut others = here.others();
    others.retain(|it| here.storage_of(secret).is_none() && it.storage_of(secret).is_some());
    let directory = match others.as_slice() {
        [only] => only,
        _ => &here,
    };
    let (SecretStorage::Encrypted, file) = directory.read(secret)? else {
        return Err(Failure::usage(format!(
            "the value of {secret} is stored on the members, not in git"
        ))
        .into());
    };
    let also = Vec::new();
    let value = DecryptionFlags { identity, also }
        .decrypt(secret, file, context)
        .await?;
    match (value.as_text(), context.format()) {
        (Some(text), Format::Json | Format::Yaml) => {
            let answer = json!({"namespace": secret.namespace, "name": secret.name, "value": text});
            print(context.format(), &answer, |_| String::new())?;
        }
        (None, Format::Json | Format::Yaml) => {
            return Err(Failure::usage(format!("{secret} is binary; leave out -o")).into());
        }
        (Some(text), _) if std::io::stdout().is_terminal() => emit(&(sanitize_lines(text) + "\n"))?,
        _ => {
            let mut stdout = std::io::stdout().lock();
            stdout.write_all(value.expose())?;
            stdout.flush()?;
        }
    }
    Ok(Exit::Success)
}

fn named(name: &str, context: &Context) -> Result<SecretName> {
    // Do not echo the name: the user may have typed the value in its place.
    if !is_valid_name(name) {
        return Err(Failure::usage(
            "invalid secret name: use 1 to 63 characters of a-z, 0-9 and -",
        )
        .into());
    }
    let (namespace, name) = (context.namespace()?, name.to_owned());
    Ok(SecretName { namespace, name })
}

/// Applies a change, if given, and returns the cluster's keys.
async fn keys(change: Option<KeysChange>, context: &Context) -> Result<KeysReport> {
    let client = context.client().await?;
    let Some(change) = change else {
        return Ok(client.get_as(KEYS, &[]).await?);
    };
    let principal = Principal::new(&user(), "cli");
    let request = KeysRequest { principal, change };
    Ok(client.post_as(KEYS, &request).await?)
}

/// A secret's recipients. The cluster is contacted only if the repository has no list.
async fn recipients(
    directory: &SecretsDirectory,
    secret: &SecretName,
    context: &Context,
) -> Result<Recipients> {
    if let Some(recipients) = directory.recipients(&secret.namespace)? {
        return Ok(recipients);
    }
    let recipients = directory.create_recipients(&keys(None, context).await?.recipient)?;
    eprint_line(&format!(
        "wrote the cluster's public key to {}",
        recipients.path.display()
    ));
    Ok(recipients)
}

/// Rejects a list with a key that the cluster has dropped, if the cluster is reachable.
async fn refuse_dropped(list: &Recipients, secret: &SecretName, context: &Context) -> Result<()> {
    let Ok(Ok(cluster)) = timeout(KEY_CHECK_TIMEOUT, keys(None, context)).await else {
        return Ok(());
    };
    let all: Vec<String> = list.keys().iter().map(|key| key_id(key)).collect();
    check_recipients(list, secret, Some(&cluster), &all)
}

/// Writes a new value, and the secrets that packages derive from it. All are computed first.
async fn write_changed(
    directory: &SecretsDirectory,
    (secret, value): (&SecretName, Plaintext),
    recipients: &Recipients,
    opener: &DecryptionFlags,
    context: &Context,
) -> Result<Vec<PathBuf>> {
    let mut values = SecretValues::from([(secret.clone(), value)]);
    let mut derived = SecretValues::new();
    for it in derived_from(secret, directory)? {
        if directory.storage_of(&it.name) == Some(SecretStorage::OnMembers) {
            eprint_line(&format!(
                "{} contains this value: change it on the members",
                it.name
            ));
            continue;
        }
        for input in it.inputs().filter(|it| *it != secret) {
            let cluster = opener.cluster_keys(context).await?;
            check_recipients(recipients, input, cluster.as_ref(), &opener.allowed_keys()?)?;
            let value = opener
                .decrypt(input, directory.read(input)?.1, context)
                .await?;
            values.insert(input.clone(), value);
        }
        derived.insert(it.name.clone(), it.render(&values)?);
    }
    let all = values.get_key_value(secret).into_iter().chain(&derived);
    all.map(|(name, value)| write_encrypted(directory, name, value, recipients))
        .collect()
}

/// A value on the members cannot be read here, so no secret in git can be derived from it.
fn refuse_encrypted_derived(directory: &SecretsDirectory, secret: &SecretName) -> Result<()> {
    for it in derived_from(secret, directory)? {
        if directory.storage_of(&it.name) == Some(SecretStorage::Encrypted) {
            let message = format!("{} would keep the old value of {secret}", it.name);
            let hint = format!("first store {} on the members too", it.name);
            return Err(Failure::new(Exit::Refused, message).with_hint(hint).into());
        }
    }
    Ok(())
}

fn write_encrypted(
    directory: &SecretsDirectory,
    secret: &SecretName,
    value: &Plaintext,
    recipients: &Recipients,
) -> Result<PathBuf> {
    let wrong = |error| Failure::usage(format!("{}: {error}", recipients.path.display()));
    let file = encrypt(secret, value, &recipients.keys()).map_err(wrong)?;
    directory.write(secret, SecretStorage::Encrypted, &file)
}

fn write_marker(directory: &SecretsDirectory, secret: &SecretName) -> Result<PathBuf> {
    directory.write(
        secret,
        SecretStorage::OnMembers,
        &on_members(&now().to_string()),
    )
}

/// Warns of other files for the same secret, which still have the old value.
fn warn_of_duplicates(directory: &SecretsDirectory, secret: &SecretName) {
    for other in directory.others() {
        if let Some(storage) = other.storage_of(secret) {
            eprint_line(&format!(
                "{} is unchanged, and applies to the manifests in and below its directory: run \
                 the same command there",
                sanitize(&other.path(secret, storage).display().to_string())
            ));
        }
    }
}

impl DecryptionFlags {
    /// The cluster's keys. With `--identity`, the cluster need not be reachable.
    async fn cluster_keys(&self, context: &Context) -> Result<Option<KeysReport>> {
        match keys(None, context).await {
            Err(_) if self.identity.is_some() => {
                eprint_line("cannot get the cluster's keys, so dropped keys are not detected");
                Ok(None)
            }
            report => report.map(Some),
        }
    }

    /// The IDs of the keys given with `--also` and `--identity`.
    fn allowed_keys(&self) -> Result<Vec<String>> {
        let own = self.identity.as_deref().map(read_key).transpose()?;
        let own = own.map(|key| key_id(&key.public()));
        Ok(self.also.iter().cloned().chain(own).collect())
    }

    async fn decrypt(
        &self,
        secret: &SecretName,
        file: Vec<u8>,
        context: &Context,
    ) -> Result<Plaintext> {
        let Some(path) = &self.identity else {
            return decrypt_on_member(secret, &file, context).await;
        };
        let value = read_key(path)?.open(secret, &file);
        Ok(value.map_err(|error| decryption_failure(secret, &error))?)
    }
}

/// Has a member decrypt a secret's file, which needs the role `admin` in its namespace.
pub(crate) async fn decrypt_on_member(
    secret: &SecretName,
    file: &[u8],
    context: &Context,
) -> Result<Plaintext> {
    let key = AgeKey::generate();
    let request = ShowRequest {
        principal: Principal::new(&user(), "cli"),
        secret: secret.clone(),
        file: String::from_utf8_lossy(file).into_owned(),
        recipient: key.public(),
    };
    // Never send an unencrypted file.
    kelson_trust::storage_of(file).map_err(|error| decryption_failure(secret, &error))?;
    let client = context.client().await?;
    let answer: ShowAnswer = client.post_as("/v1/secrets/show", &request).await?;
    let value = key.open(secret, answer.file.as_bytes());
    Ok(value.map_err(|error| decryption_failure(secret, &error))?)
}

fn decryption_failure(secret: &SecretName, error: &kelson_trust::SecretError) -> Failure {
    let message = format!("cannot decrypt the secret {secret}: {error}");
    Failure::new(Exit::Refused, message).with_code(Code::SecretRefused)
}

fn read_key(path: &Path) -> Result<AgeKey> {
    let mut text = kelson_trust::Secret::new(files::read_text(path, MAX_FILE as u64)?);
    // A development key is stored as a keyring, which ends with its private key.
    if Keyring::from_text(&text).is_some() {
        let last = text.expose().split_whitespace().next_back();
        text = kelson_trust::Secret::new(last.unwrap_or_default());
    }
    let key = AgeKey::from_text(&text);
    Ok(key.map_err(|error| Failure::usage(format!("{}: {error}", path.display())))?)
}

/// The secrets to rotate: the named ones, or else all in the selected namespaces.
fn select_secrets<'a>(
    names: &[String],
    here: &'a SecretsDirectory,
    others: &'a [SecretsDirectory],
    context: &Context,
) -> Result<Vec<(&'a SecretsDirectory, SecretName)>> {
    let limit = context.explicit_namespace_filter()?;
    let directories = || [here].into_iter().chain(others);
    let mut secrets = Vec::new();
    for name in names {
        let secret = named(name, context)?;
        if directories().all(|it| it.storage_of(&secret).is_none()) {
            return Err(here.not_found(&secret).into());
        }
        let having = directories().filter(|it| it.storage_of(&secret).is_some());
        secrets.extend(having.map(|directory| (directory, secret.clone())));
    }
    for directory in directories().filter(|_| names.is_empty()) {
        let is_selected =
            |it: &SecretName| limit.as_ref().is_none_or(|limit| *limit == it.namespace);
        let selected = directory.encrypted()?.into_iter().filter(is_selected);
        secrets.extend(selected.map(|secret| (directory, secret)));
    }
    Ok(secrets)
}

/// Re-encrypts secrets, each for its recipient list as validated before any new key is created.
///
/// *Guarantees*: a rejected secret or list, such as a tenant's or another cluster's, does not block
/// the others. If all are rejected, no key is created.
async fn rotate(
    names: &[String],
    new_key: bool,
    opener: &DecryptionFlags,
    context: &Context,
) -> Result<Exit> {
    let here = SecretsDirectory::nearest()?;
    let others = here.others();
    let secrets = select_secrets(names, &here, &others, context)?;
    let mut kinds = secrets
        .iter()
        .map(|(directory, secret)| directory.storage_of(secret));
    let mut cluster = None;
    if kinds.any(|storage| storage == Some(SecretStorage::Encrypted)) {
        cluster = opener.cluster_keys(context).await?;
    }
    let named = opener.allowed_keys()?;
    let mut errors = BTreeSet::new();
    let mut report_error = |error: anyhow::Error| {
        let text = render_error(&error, Palette::for_stderr());
        if errors.insert(text.clone()) {
            eprint_line(text.trim_end());
        }
    };
    let (mut ready, mut lists) = (Vec::new(), BTreeSet::new());
    for (directory, secret) in &secrets {
        let admitted = directory.read(secret).and_then(|(storage, file)| {
            let list = match storage {
                SecretStorage::Encrypted => directory.recipients(&secret.namespace)?,
                SecretStorage::OnMembers => None,
            };
            if let Some(list) = &list {
                let cluster = cluster.as_ref();
                check_recipients(&list.renewed(cluster), secret, cluster, &named)?;
                lists.insert(list.path.clone());
            }
            Ok((*directory, secret, storage, file, list))
        });
        ready.extend(admitted.map_err(&mut report_error).ok());
    }
    if ready.is_empty() && !secrets.is_empty() {
        return print_written(&[], context).map(|_| Exit::Refused);
    }
    // Include lists that no secret uses yet.
    if names.is_empty() && context.explicit_namespace_filter()?.is_none() {
        for directory in [&here].into_iter().chain(&others) {
            lists.extend(directory.lists()?);
        }
    }
    if new_key {
        cluster = Some(keys(Some(KeysChange::New), context).await?);
        eprint_line("your backups lack the new key: save a new snapshot with its keys");
    }
    let mut paths = Vec::new();
    for path in lists {
        let renewed = Recipients::renew(path, cluster.as_ref());
        paths.extend(renewed.map_err(&mut report_error).ok().flatten());
    }
    for (directory, secret, storage, file, list) in ready {
        let reencrypt = async {
            if storage == SecretStorage::OnMembers {
                return write_marker(directory, secret);
            }
            let value = opener.decrypt(secret, file, context).await?;
            let list = match &list {
                Some(list) => list.renewed(cluster.as_ref()),
                None => recipients(directory, secret, context).await?,
            };
            write_encrypted(directory, secret, &value, &list)
        };
        paths.extend(reencrypt.await.map_err(&mut report_error).ok());
    }
    if errors.is_empty() {
        return print_written(&paths, context);
    }
    if new_key {
        eprint_line(
            "the new key was created; to rotate the remaining secrets, rerun without --new-key",
        );
    }
    print_written(&paths, context).map(|_| Exit::Refused)
}

/// Allows only the cluster's keys and those that the user named as recipients, and prints the
/// latter. Otherwise any committer could copy another namespace's secret file and list their own
/// key next to it.
fn check_recipients(
    list: &Recipients,
    secret: &SecretName,
    cluster: Option<&KeysReport>,
    named: &[String],
) -> Result<()> {
    let file = list.path.display();
    let mut external_keys = Vec::new();
    for id in list.keys().iter().map(|key| key_id(key)) {
        let known = cluster.and_then(|report| report.items.iter().find(|it| it.key == id));
        let (what, hint) = match known {
            Some(key) if !key.dropped => continue,
            Some(_) => (
                "was dropped",
                "run `kelson secret rotate` to replace it with the newest key".to_owned(),
            ),
            None if named.contains(&id) => {
                external_keys.push(id);
                continue;
            }
            None => (
                "is not a known key of the cluster",
                format!("remove the key, or pass --also {id} to let it decrypt this value"),
            ),
        };
        let message = format!("{file} would encrypt {secret} for the key {id}, which {what}");
        return Err(Failure::new(Exit::Refused, message).with_hint(hint).into());
    }
    for id in external_keys {
        let line = format!("{file} also encrypts {secret} for the key {id}");
        eprint_line(&sanitize(&line));
    }
    Ok(())
}

fn print_written(paths: &[PathBuf], context: &Context) -> Result<Exit> {
    let lines = |_| {
        paths
            .iter()
            .map(|it| sanitize(&it.display().to_string()) + "\n")
            .collect()
    };
    print(context.format(), &json!({"written": paths}), lines)?;
    eprint_line(match paths {
        [] => "nothing has changed",
        [..] => "commit the change; tasks that read the value restart, but not for a pull secret",
    });
    Ok(Exit::Success)
}

fn show(report: &KeysReport, context: &Context) -> Result<Exit> {
    print(context.format(), report, |_| {
        let mut table = Table::new(["KEY", "STATE"]);
        for (item, from_last) in report.items.iter().zip((0..report.items.len()).rev()) {
            let state = match (item.dropped, from_last) {
                (true, _) => "dropped",
                (false, 0) => "newest",
                (false, _) => "older",
            };
            table.push([sanitize(&item.key).into(), state.into()]);
        }
        table.render(context.palette())
    })?;
    for member in &report.lacking {
        eprint_line(&format!(
            "{member} has not received this change; it will when it reconnects"
        ));
    }
    Ok(Exit::Success)
}
