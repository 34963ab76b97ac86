//! Configures how git authenticates to a repository: with named credentials, with a
//! secret, or with the member's own git configuration.
//!
//! *Guarantees.* Named credentials are sent only to the URLs that they list, and leave the host
//! unencrypted only with `insecure`. No secret appears in an argument. There are no prompts, and
//! unknown hosts are rejected. Files are read on each use, so a new token needs no restart. For a
//! tenant, git sees none of the member user's configuration.

use std::fs::File;
use std::path::{Path, PathBuf};

use kelson_model::config::{ConfigKind, ConfigValues};
use kelson_model::declared::{Auth, Git, has_prefix};
use kelson_model::quantity::Millis;
use kelson_reconciler_core::manifest::Location;
use kelson_trust::{Plaintext, Secret, in_memory, path_of_open};

use super::directories::{RemoteDirectories, read_credential};
use super::error::RemoteError;
use super::mirror::GitMirror;
use super::subprocess::{ProcessOutput, Subprocess};

/// ssh uses the first value of an option, so these override any configuration file.
const SSH_ALWAYS: &str = "-o BatchMode=yes -o StrictHostKeyChecking=yes";
/// Use only the given key and known hosts, and none of the member's own.
const SSH_NAMED: &str = "-o IdentitiesOnly=yes -o IdentityAgent=none \
    -o GlobalKnownHostsFile=/dev/null -o UpdateHostKeys=no";

/// Git's last credential helper, which supplies the configured password. If it has none, or is told
/// to erase one, it prints [`DENIED`], because git's own messages are not meant for parsing.
const LAST_HELPER: &str = r#"!f() { case "$1:${KELSON_GIT_PASSWORD:+held}" in
    get:held) printf 'username=%s\npassword=%s\n' "$KELSON_GIT_USER" "$KELSON_GIT_PASSWORD";;
    get:|erase:*) echo kelson-denied >&2;; esac; }; f"#;
const DENIED: &str = "kelson-denied";
/// Forges require a user name with a token, and most accept any.
const DEFAULT_USER: &str = "git";

/// The identity with which a repository is accessed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AccessIdentity {
    /// With the full git configuration of the member's user.
    AsMember,
    /// With only what the Source specifies, and only credentials that list the source.
    AsTenant,
}

/// The settings for accessing one repository during one fetch.
pub(super) struct Access<'a> {
    mirror: &'a GitMirror,
    location: &'a Location,
    identity: AccessIdentity,
    credentials: Option<Credentials>,
    /// The ssh command. `None` if the member sets `GIT_SSH` or ssh is not needed.
    ssh: Option<String>,
}

/// Credentials from the cluster configuration, a directory or a secret.
struct Credentials {
    /// Git's working directory.
    directory: PathBuf,
    /// The ssh key and known hosts, if they are not in the directory.
    in_memory: Option<[File; 2]>,
    /// The server's CA, likewise.
    ca: Option<File>,
    user: Option<Secret>,
    password: Option<Secret>,
}

impl<'a> Access<'a> {
    pub(super) async fn new(
        home: &RemoteDirectories,
        (source, identity): (&str, AccessIdentity),
        git: &Git,
        secret: Option<Result<Plaintext, String>>,
        location: &'a Location,
        mirror: &'a GitMirror,
    ) -> Result<Self, RemoteError> {
        let read = |name: &String| {
            let credentials = match home.credentials.entry(ConfigKind::Git, name) {
                Some(entry) => Credentials::from_entry(
                    &entry,
                    (source, identity),
                    &git.url,
                    location,
                    mirror.path(),
                ),
                None => Credentials::read(
                    &home.credentials.join(name),
                    (source, identity),
                    &git.url,
                    location,
                ),
            };
            let name = name.clone();
            credentials.map_err(|problem| RemoteError::Credentials { name, problem })
        };
        let from_secret = git.auth.as_ref().zip(secret).map(|(auth, value)| {
            let value = value.map_err(|why| format!("cannot be opened: {why}"));
            let credentials = value
                .and_then(|value| Credentials::from_secret(auth, &value, location, mirror.path()));
            let name = auth.secret_ref.clone();
            credentials.map_err(|problem| RemoteError::Credentials { name, problem })
        });
        let mut credentials = from_secret
            .or(git.credentials.as_ref().map(read))
            .transpose()?;
        if let Some(credentials) = credentials.as_mut().filter(|it| it.user.is_none()) {
            credentials.user = Location::user_in(&git.url).map(Secret::new);
        }
        let ssh = match (location, &credentials) {
            (Location::File(path), _) => return Self::for_local_path(home, path, location, mirror),
            (
                Location::Https(_) | Location::Http(_) | Location::Git | Location::Ssh,
                Some(credentials),
            ) => {
                let has_own = credentials.directory.join("ssh_config").exists();
                let config = if has_own { "ssh_config" } else { "/dev/null" };
                // These paths are relative to the directory or have no special characters, so they
                // need no quoting.
                let [key, hosts] = match &credentials.in_memory {
                    Some(files) => files.each_ref().map(path_of_open),
                    None => ["identity", "known_hosts"].map(str::to_owned),
                };
                let files = format!("-o IdentityFile={key} -o UserKnownHostsFile={hosts}");
                Some(format!("ssh -F {config} {SSH_NAMED} {files}"))
            }
            // Also for https, which the member's `insteadOf` may turn into ssh.
            (Location::Https(_) | Location::Http(_) | Location::Git | Location::Ssh, None) => {
                member_ssh_command(mirror).await?
            }
        };
        Ok(Self {
            mirror,
            location,
            identity,
            credentials,
            ssh: ssh.map(|ssh| format!("{ssh} {SSH_ALWAYS}")),
        })
    }

    /// Rejects paths into the mirrors, which would expose what another source's credentials
    /// protect.
    fn for_local_path(
        home: &RemoteDirectories,
        path: &str,
        location: &'a Location,
        mirror: &'a GitMirror,
    ) -> Result<Self, RemoteError> {
        let real = Path::new(path)
            .ancestors()
            .find_map(|it| it.canonicalize().ok());
        let both = real.zip(home.mirrors.canonicalize().ok());
        if both.is_some_and(|(real, mirrors)| real.starts_with(mirrors)) {
            return Err(RemoteError::InvalidDeclaration {
                field: "url",
                message: "it points into this member's mirrors".to_owned(),
                hint: "name the repository itself".to_owned(),
            });
        }
        Ok(Self {
            mirror,
            location,
            identity: AccessIdentity::AsMember,
            credentials: None,
            ssh: None,
        })
    }

    /// A git command with its options and environment, but no subcommand.
    pub(super) fn git(&self) -> Subprocess {
        let directory = self
            .credentials
            .as_ref()
            .map_or(self.mirror.path(), |it| &it.directory);
        let (protocols, origin) = match self.location {
            Location::Http(origin) => ("http:https:ssh:file", Some(origin)),
            Location::Https(origin) => ("https:ssh:file", Some(origin)),
            Location::Git => ("git:https:ssh:file", None),
            Location::Ssh | Location::File(_) => ("https:ssh:file", None),
        };
        let keep_env = |name: &str| match self.identity {
            AccessIdentity::AsMember => {
                is_transport_setting(name) && (self.credentials.is_none() || !is_auth_setting(name))
            }
            AccessIdentity::AsTenant => {
                is_transport_setting(name)
                    && !is_auth_setting(name)
                    && !name.starts_with("GIT_CONFIG_")
            }
        };
        let mut git = (self.mirror.git_in(directory, keep_env))
            .env("GIT_ALLOW_PROTOCOL", protocols)
            .env("GIT_TERMINAL_PROMPT", "0")
            .env("GIT_NO_LAZY_FETCH", "1")
            .env("GCM_INTERACTIVE", "never")
            .env("SSH_ASKPASS", "")
            .env("KELSON_GIT_PASSWORD", "");
        if self.identity == AccessIdentity::AsTenant {
            // Besides helpers, `insteadOf`, headers, cookies, `.netrc` and Kerberos tickets can
            // authenticate. A redirect could leave `may.urls`.
            git = git
                .env("GIT_CONFIG_GLOBAL", "/dev/null")
                .env("GIT_CONFIG_NOSYSTEM", "1")
                .env("HOME", self.mirror.path())
                .env("NETRC", "/dev/null")
                .env("KRB5CCNAME", "FILE:/dev/null")
                .args(["-c", "http.followRedirects=false"]);
        }
        if let Some(ssh) = &self.ssh {
            git = git.env("GIT_SSH_COMMAND", ssh);
        }
        if let Some(credentials) = &self.credentials {
            git = credentials.configure(git);
        }
        if let Some(origin) = origin {
            if self.location.is_cleartext() {
                // The member's own helpers have not agreed to an unencrypted connection.
                git = git
                    .args(["-c", &format!("credential.{origin}.helper=")])
                    .env("GIT_ASKPASS", "");
            }
            git = git.args(["-c", &format!("credential.{origin}.helper={LAST_HELPER}")]);
        }
        git
    }

    /// Converts a failed run of [`git`](Self::git) to an error.
    pub(super) fn failure(&self, mut output: ProcessOutput) -> RemoteError {
        if output.error_output.lines().any(|line| line == DENIED) {
            return RemoteError::Denied;
        }
        if let Some(password) = self
            .credentials
            .as_ref()
            .and_then(|it| it.password.as_ref())
        {
            output.error_output = output.error_output.replace(password.expose(), "…");
        }
        RemoteError::Unreachable {
            detail: output.error_message(),
        }
    }
}

/// Whether a git environment variable configures transport, as opposed to the repository or
/// tracing.
fn is_transport_setting(name: &str) -> bool {
    let prefixes = [
        "GIT_CONFIG_",
        "GIT_SSH",
        "GIT_HTTP_",
        "GIT_SSL_",
        "GIT_PROXY_SSL_",
    ];
    is_auth_setting(name) || prefixes.iter().any(|it| name.starts_with(it))
}

/// Whether a variable affects the member's identity or its TLS verification.
fn is_auth_setting(name: &str) -> bool {
    name == "GIT_ASKPASS" || name.starts_with("GIT_SSL_") && !name.starts_with("GIT_SSL_CA")
}

/// The ssh command that the member's git would use, following git's precedence.
async fn member_ssh_command(mirror: &GitMirror) -> Result<Option<String>, RemoteError> {
    if let Ok(command) = std::env::var("GIT_SSH_COMMAND") {
        return Ok(Some(command));
    }
    let query = mirror.git_in(mirror.path(), is_transport_setting);
    let query = query.args(["config", "core.sshCommand"]);
    let output = query.run("reading git's settings", Millis(30_000)).await?;
    let default = || {
        std::env::var_os("GIT_SSH")
            .is_none()
            .then(|| "ssh".to_owned())
    };
    Ok(output.is_ok.then(|| output.text()).or_else(default))
}

/// Checks that named credentials list a URL and a source. `place` is what holds each list.
fn check_scope(
    urls: &str,
    sources: Option<&str>,
    (source, identity): (&str, AccessIdentity),
    url: &str,
    place: &str,
) -> Result<(), String> {
    let lists = |list: &str, name| list.lines().any(|prefix| has_prefix(name, prefix.trim()));
    if !lists(urls, url) {
        return Err(format!(
            "are not allowed for this URL by their {place} `url`"
        ));
    }
    if !sources.map_or(identity == AccessIdentity::AsMember, |it| lists(it, source)) {
        return Err(format!(
            "are not allowed for this source by their {place} `sources`"
        ));
    }
    Ok(())
}

/// Checks that named credentials stay encrypted, unless their setting `insecure` waives that.
fn check_transport(location: &Location, insecure: Option<&str>) -> Result<(), String> {
    if location.is_cleartext() && insecure != Some("true") {
        let fix = "use an https or ssh URL, or set `insecure` to true in them";
        return Err(format!("would be sent unencrypted: {fix}"));
    }
    Ok(())
}

pub(super) fn to_memory_file(text: &str) -> Result<File, String> {
    let file = in_memory(Secret::new([text, "\n"].concat()).expose().as_bytes());
    file.map_err(|error| format!("cannot be passed to git: {error}"))
}

impl Credentials {
    /// Like [`Self::read`], for an entry of the cluster configuration.
    fn from_entry(
        entry: &ConfigValues,
        caller: (&str, AccessIdentity),
        url: &str,
        location: &Location,
        directory: &Path,
    ) -> Result<Self, String> {
        check_scope(
            entry.get("url").unwrap_or_default(),
            entry.get("sources"),
            caller,
            url,
            "field",
        )?;
        check_transport(location, entry.get("insecure"))?;
        if let Some(error) = &entry.error {
            return Err(format!("are unavailable: {error}"));
        }
        let in_memory = match entry.get("identity").zip(entry.get("known_hosts")) {
            Some((key, hosts)) => Some([to_memory_file(key)?, to_memory_file(hosts)?]),
            None if *location == Location::Ssh => {
                return Err("have no `identity`, which ssh needs".to_owned());
            }
            None => None,
        };
        let secret = |field| entry.get(field).map(Secret::new);
        Ok(Self {
            in_memory,
            ca: entry.get("ca.pem").map(to_memory_file).transpose()?,
            ..Self::new(
                directory.to_owned(),
                secret("username"),
                secret("token").or(secret("password")),
            )?
        })
    }

    /// Reads named credentials. The error continues a sentence that starts with "the credentials".
    fn read(
        directory: &Path,
        (source, identity): (&str, AccessIdentity),
        url: &str,
        location: &Location,
    ) -> Result<Self, String> {
        let directory = directory.canonicalize();
        let directory = directory.map_err(|_| "are not on this member".to_owned())?;
        let read = |name: &str| {
            let held = read_credential(&directory.join(name));
            held.map_err(|error| format!("have a file `{name}` that cannot be read: {error}"))
        };
        let urls = read("url")?.ok_or("have no file `url` that lists where they may be sent")?;
        let sources = read("sources")?;
        check_scope(
            urls.expose(),
            sources.as_ref().map(Secret::expose),
            (source, identity),
            url,
            "file",
        )?;
        check_transport(location, read("insecure")?.as_ref().map(Secret::expose))?;
        let needed = ["identity", "known_hosts"];
        let missing = needed.iter().find(|name| !directory.join(name).exists());
        if let (Location::Ssh, Some(name)) = (location, missing) {
            return Err(format!("have no file `{name}`, which ssh needs"));
        }
        let (user, password) = (read("username")?, read("token")?.or(read("password")?));
        Self::new(directory, user, password)
    }

    /// Builds credentials from a secret. The error continues a sentence that starts with "the
    /// credentials".
    fn from_secret(
        auth: &Auth,
        value: &Plaintext,
        location: &Location,
        directory: &Path,
    ) -> Result<Self, String> {
        let text = Secret::new(value.as_text().ok_or("are no text")?);
        if *location != Location::Ssh {
            let user = auth.username.clone().map(Secret::new);
            return Self::new(directory.to_owned(), user, Some(text));
        }
        let hosts = auth.known_hosts.as_deref().unwrap_or_default();
        Ok(Self {
            in_memory: Some([to_memory_file(text.expose())?, to_memory_file(hosts)?]),
            ..Self::new(directory.to_owned(), None, None)?
        })
    }

    fn new(
        directory: PathBuf,
        user: Option<Secret>,
        password: Option<Secret>,
    ) -> Result<Self, String> {
        let is_line = |it: &Secret| !it.expose().is_empty() && !it.expose().contains(['\n', '\0']);
        if !user.iter().chain(&password).all(is_line) {
            return Err("have a user, token or password that is not one line".to_owned());
        }
        Ok(Self {
            directory,
            in_memory: None,
            ca: None,
            user,
            password,
        })
    }

    fn configure(&self, git: Subprocess) -> Subprocess {
        let user = self.user.as_ref().map_or(DEFAULT_USER, Secret::expose);
        let password = self.password.as_ref().map_or("", Secret::expose);
        // The member's own helpers must neither supply nor store the password. A redirect would
        // send it to a URL that the `url` file does not list.
        let settings = [
            "credential.helper=",
            "http.followRedirects=false",
            "http.sslVerify=true",
        ];
        let git = git
            .args(settings.iter().flat_map(|setting| ["-c", setting]))
            .env("KELSON_GIT_USER", user)
            .env("KELSON_GIT_PASSWORD", password);
        let ca_file = self.ca.as_ref().map_or_else(
            || self.directory.join("ca.pem"),
            |it| path_of_open(it).into(),
        );
        match ca_file.exists() {
            true => git.env("GIT_SSL_CAINFO", ca_file),
            false => git,
        }
    }
}
