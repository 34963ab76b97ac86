//! Reads a receiver's configuration: an entry of the cluster, or a directory on the member with one
//! file per field.

use std::io::{ErrorKind, Read as _};
use std::path::PathBuf;
use std::sync::Arc;

use kelson_model::config::{ConfigKind, ConfigValues};
use kelson_trust::{Secret, github_app_jwt};

use super::delivery_error::DeliveryError::{self, Permanent, Transient};
use super::forge::{Deployments, Forge};
use super::format::Endpoint;
use crate::credential_store::CredentialStore;

/// Maximum size of a file, in bytes.
const MAX_FILE: u64 = 16 << 10;
/// Maximum length of a receiver's name.
const MAX_NAME: usize = 63;

/// Where a notification goes.
pub(super) enum Receiver {
    Webhook {
        endpoint: Endpoint,
        key: Option<Secret>,
    },
    Command(PathBuf),
    /// With the ID of a GitHub App, if the forge's token is that app's JWT.
    Forge(Forge, Option<Deployments>, Option<String>),
}

/// Locates a receiver. Its file names differ from those of git credentials, so a Source that
/// names it as its credentials finds nothing to send.
#[derive(Debug, Clone)]
pub(super) struct ReceiverDirectory {
    credentials: CredentialStore,
    name: String,
}

/// Where a receiver's fields are at one moment.
enum Fields {
    Cluster(String, Arc<ConfigValues>),
    Local(PathBuf),
}

impl ReceiverDirectory {
    /// The directory for a receiver name from git, which is validated.
    pub(super) fn named(credentials: &CredentialStore, name: &str) -> Result<Self, DeliveryError> {
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
        let is_name = name.starts_with(|c: char| c.is_ascii_alphanumeric())
            && name.len() <= MAX_NAME
            && name.chars().all(is_plain);
        match is_name {
            true => Ok(Self {
                credentials: credentials.clone(),
                name: name.to_owned(),
            }),
            false => Err(Permanent("invalid receiver name".to_owned())),
        }
    }

    /// The sorted names of the receivers that list a source by its exact name. Blocks.
    pub(super) fn listing_source(credentials: &CredentialStore, source: &str) -> Vec<String> {
        let names_it = |name: &String| {
            let sources =
                Self::named(credentials, name).and_then(|it| it.fields().required_file("sources"));
            sources.is_ok_and(|text| text.lines().any(|line| line.trim() == source))
        };
        let mut names = Self::names(credentials);
        names.retain(names_it);
        names
    }

    /// The first forge receiver that a source may use and whose `repository` ends its URL. Blocks.
    pub(super) fn of_url(
        credentials: &CredentialStore,
        source: &str,
        url: &str,
    ) -> Result<Self, DeliveryError> {
        let url = url.trim_end_matches('/').to_ascii_lowercase();
        let url = url.trim_end_matches(".git");
        let is_own = |receiver: &Self| {
            let repository = receiver.fields().required_file("repository").ok();
            let host = repository.and_then(|it| url.strip_suffix(it.to_ascii_lowercase().as_str()));
            host.is_some_and(|it| it.ends_with(['/', ':'])) && receiver.admit(source).is_ok()
        };
        let names = Self::names(credentials).into_iter();
        let mut all = names.filter_map(|it| Self::named(credentials, &it).ok());
        all.find(is_own).ok_or_else(|| {
            Permanent(format!(
                "no forge receiver has {source} in `sources`, and its repository in `repository`"
            ))
        })
    }

    /// The sorted names of all receivers, and of other local credentials. Blocks.
    fn names(credentials: &CredentialStore) -> Vec<String> {
        let entries = std::fs::read_dir(&credentials.directory)
            .into_iter()
            .flatten();
        let names = entries.filter_map(|it| it.ok()?.file_name().into_string().ok());
        let shared = credentials
            .cluster
            .iter()
            .flat_map(|it| it.names(ConfigKind::Receiver));
        let mut names: Vec<String> = names.chain(shared).collect();
        names.sort();
        names.dedup();
        names
    }

    /// Checks that a source may use this receiver. Blocks.
    pub(super) fn admit(&self, source: &str) -> Result<(), DeliveryError> {
        let names = |line: &str| match line.strip_suffix('*') {
            Some(first) => source.starts_with(first),
            None => source == line,
        };
        let fields = self.fields();
        match fields
            .required_file("sources")?
            .lines()
            .map(str::trim)
            .any(names)
        {
            true => Ok(()),
            false => Err(fields.config_error("sources", "does not name this source")),
        }
    }

    /// Reads the current configuration. Blocks.
    pub(super) fn receiver(&self) -> Result<Receiver, DeliveryError> {
        self.fields().receiver()
    }

    fn fields(&self) -> Fields {
        match self.credentials.entry(ConfigKind::Receiver, &self.name) {
            Some(entry) => Fields::Cluster(self.name.clone(), entry),
            None => Fields::Local(self.credentials.join(&self.name)),
        }
    }
}

impl Fields {
    fn receiver(&self) -> Result<Receiver, DeliveryError> {
        let command = match self {
            // A new member may not have received the keys yet.
            Self::Cluster(_, entry) => entry
                .error
                .clone()
                .map_or(Ok(None), |it| Err(Transient(it)))?,
            Self::Local(directory) => Some(directory.join("command")).filter(|it| it.exists()),
        };
        match (self.file("endpoint")?, command, self.file("forge")?) {
            (Some(url), None, None) => Ok(Receiver::Webhook {
                endpoint: Endpoint::new(
                    &url,
                    self.file("format")?.as_deref(),
                    self.file("routing-key")?.as_deref(),
                )?,
                key: self.file("signing-key")?.map(Secret::new),
            }),
            (None, Some(command), None) => std::path::absolute(command)
                .map(Receiver::Command)
                .map_err(|error| self.config_error("command", &error.to_string())),
            (None, None, Some(kind)) => self.forge(&kind),
            _ => Err(self.config_error(
                "",
                "must contain exactly one of endpoint, command and forge",
            )),
        }
    }

    fn forge(&self, kind: &str) -> Result<Receiver, DeliveryError> {
        let app = self.file("app-id")?;
        let token = match &app {
            None => Secret::new(self.required_file("api-token")?),
            Some(app) => {
                let key = Secret::new(self.required_file("app-key")?);
                github_app_jwt(app, &key, crate::client::system_time())
                    .map_err(|why| Permanent(why.to_owned()))?
            }
        };
        let forge = Forge::new(
            kind.parse()?,
            &self.required_file("api")?,
            &self.required_file("repository")?,
            token,
        );
        let branch = self.file("branch")?.unwrap_or_else(|| "main".to_owned());
        let deployments = self.file("environment")?.map(|environment| Deployments {
            environment,
            branch,
        });
        Ok(Receiver::Forge(forge, deployments, app))
    }

    fn required_file(&self, name: &str) -> Result<String, DeliveryError> {
        let text = self.file(name)?;
        text.ok_or_else(|| self.config_error(name, "is not there"))
    }

    fn file(&self, name: &str) -> Result<Option<String>, DeliveryError> {
        let path = match self {
            Self::Cluster(_, entry) => return Ok(entry.get(name).map(str::to_owned)),
            Self::Local(directory) => directory.join(name),
        };
        let read_error =
            |error: std::io::Error| self.config_error(name, &format!("cannot be read: {error}"));
        match std::fs::metadata(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(read_error(error)),
            // Opening a named pipe would block forever.
            Ok(found) if !found.is_file() || found.len() > MAX_FILE => {
                return Err(self.config_error(name, "is too large or not a regular file"));
            }
            Ok(_) => {}
        }
        let mut text = String::new();
        let mut file = std::fs::File::open(&path)
            .map_err(read_error)?
            .take(MAX_FILE);
        file.read_to_string(&mut text).map_err(read_error)?;
        match text.trim() {
            "" => Err(self.config_error(name, "is empty")),
            text => Ok(Some(text.to_owned())),
        }
    }

    fn config_error(&self, name: &str, why: &str) -> DeliveryError {
        Permanent(match self {
            Self::Cluster(receiver, _) => format!("`{name}` of the receiver \"{receiver}\" {why}"),
            Self::Local(directory) => format!("{} {why}", directory.join(name).display()),
        })
    }
}
