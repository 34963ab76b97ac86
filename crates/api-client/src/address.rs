//! A kernel's addresses, with the transport and credentials for connecting to it.

use std::fmt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::str::FromStr;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use kelson_model::id::Digest;
use kelson_model::time::WallTime;
use kelson_trust::{Addresses, ClientAuth, ClientTls, Credentials, Dialer, Protocol, Secret};

use crate::error::ClientError;
use crate::known_members::KnownMembers;

/// The default address of a kernel.
pub const DEFAULT_ADDRESS: &str = "127.0.0.1:7460";

/// A kernel's API endpoint: its members' addresses, over plaintext or TLS.
#[derive(Debug, Clone)]
pub struct Address {
    dialer: Dialer,
    /// The bearer token sent with each request.
    bearer: Option<Secret>,
    /// The command that printed `bearer`, if any.
    token_command: Option<String>,
    supervisor: Option<Arc<dyn Supervisor>>,
    pub(crate) known: Option<Arc<KnownMembers>>,
}

/// A process that restarts the kernel when it exits, such as `kelson dev`.
pub trait Supervisor: fmt::Debug + Send + Sync {
    /// Whether it still runs, so that a failed connection is worth retrying.
    fn is_running(&self) -> bool;
    /// Called once for each request that waits for the restart.
    fn on_wait(&self);
}

impl Address {
    fn plain(addresses: Addresses) -> Self {
        Dialer::plain(addresses).into()
    }

    /// Makes requests wait for a kernel that `supervisor` restarts.
    #[must_use]
    pub fn supervised_by(self, supervisor: Arc<dyn Supervisor>) -> Self {
        Self {
            supervisor: Some(supervisor),
            ..self
        }
    }

    /// The endpoint for a credentials file, at its addresses or at `others`.
    ///
    /// # Errors
    /// The credentials have expired or cannot be used for TLS.
    pub fn secure(
        credentials: &Credentials,
        file: &Path,
        others: Option<Addresses>,
    ) -> Result<Self, ClientError> {
        let unusable = |why: String| {
            ClientError::invalid(format!("the credentials in {} {why}", file.display())).with_hint(
                "ask an administrator for new ones, or run `kelson kernel credentials` on a member",
            )
        };
        let since = SystemTime::now().duration_since(UNIX_EPOCH);
        let now = u64::try_from(since.unwrap_or_default().as_millis()).unwrap_or(u64::MAX);
        if credentials.has_expired(WallTime(now)) {
            return Err(unusable("have expired".to_owned()));
        }
        let (certificate, bearer) = match &credentials.auth {
            ClientAuth::Certificate(certificate) => (Some(&**certificate), None),
            ClientAuth::Token(token) => (None, Some(token.to_line())),
            ClientAuth::Command(command) => (None, Some(run_token_command(command)?)),
        };
        let tls = ClientTls::new(&credentials.bundle, certificate, Protocol::Http1)
            .map_err(|error| unusable(format!("cannot be used: {error}")))?;
        let addresses = others.unwrap_or_else(|| credentials.addresses.clone());
        Ok(Self {
            dialer: Dialer::secure(addresses, tls),
            bearer,
            token_command: match &credentials.auth {
                ClientAuth::Command(command) => Some(command.clone()),
                ClientAuth::Certificate(_) | ClientAuth::Token(_) => None,
            },
            supervisor: None,
            known: None,
        })
    }

    /// Like [`Self::secure`], but follows membership changes and recoveries, which it remembers in
    /// the directory `cache`. Requests go only to `others`, if given.
    ///
    /// # Errors
    /// As [`Self::secure`].
    pub fn following(
        credentials: &Credentials,
        file: &Path,
        others: Option<Addresses>,
        cache: Option<&Path>,
    ) -> Result<Self, ClientError> {
        let is_explicit = others.is_some();
        let mut address = Self::secure(credentials, file, others)?;
        // TLS has accepted the cluster ID as part of a host name, so it has no slash.
        let cache = cache.map(|it| it.join(format!("{}.json", credentials.bundle.cluster())));
        let known = KnownMembers::load(cache, credentials.addresses.clone(), &address.dialer);
        if !is_explicit {
            address.dialer.replace_addresses(known.addresses.clone());
        }
        address.known = Some(Arc::new(known));
        Ok(address)
    }

    /// The same endpoint, restricted to one member.
    pub(crate) fn at(&self, member: &kelson_trust::Address) -> Self {
        Self {
            dialer: self.dialer.at(member.clone()),
            ..self.clone()
        }
    }

    /// Runs the credentials' token command again, if they have one. Blocks until it exits.
    ///
    /// # Errors
    /// The command fails or prints no token.
    pub fn with_fresh_token(mut self) -> Result<Self, ClientError> {
        if let Some(command) = &self.token_command {
            self.bearer = Some(run_token_command(command)?);
        }
        Ok(self)
    }

    /// The endpoint of the cluster whose CA has this fingerprint. The client is anonymous unless
    /// the request contains a token.
    ///
    /// # Errors
    /// TLS cannot be configured.
    pub fn pinned(addresses: Addresses, authority: &Digest) -> Result<Self, ClientError> {
        let tls = ClientTls::pinned(authority, Protocol::Http1)
            .map_err(|error| ClientError::invalid(error.to_string()))?;
        Ok(Dialer::secure(addresses, tls).into())
    }

    /// The kernel's supervisor, while it runs.
    pub(crate) fn supervisor(&self) -> Option<&dyn Supervisor> {
        self.supervisor.as_deref().filter(|it| it.is_running())
    }

    /// `HOST:PORT` of the preferred member.
    pub fn authority(&self) -> String {
        let preferred = self.dialer.preferred();
        preferred.map_or_else(
            || DEFAULT_ADDRESS.to_owned(),
            |one| one.authority().to_owned(),
        )
    }

    /// The dialer that opens connections.
    pub fn dialer(&self) -> &Dialer {
        &self.dialer
    }

    /// The bearer token, if one is needed.
    pub(crate) fn bearer(&self) -> Option<&Secret> {
        self.bearer.as_ref()
    }
}

/// Runs a command and returns the token that it prints. It may prompt on the terminal.
fn run_token_command(command: &str) -> Result<Secret, ClientError> {
    let failed = |why: String| {
        ClientError::invalid(format!("the credential command returned no token: {why}"))
            .with_hint(format!("the command is: {command}"))
    };
    let output = Command::new("sh")
        .args(["-c", command])
        .stdin(Stdio::inherit())
        .stderr(Stdio::inherit())
        .output()
        .map_err(|error| failed(error.to_string()))?;
    if !output.status.success() {
        return Err(failed(output.status.to_string()));
    }
    let token = String::from_utf8(output.stdout)
        .map_err(|_| failed("its output is not UTF-8".to_owned()))?;
    let token = Secret::new(token);
    match token.expose().trim() {
        "" => Err(failed("its output is empty".to_owned())),
        line => Ok(Secret::new(line.to_owned())),
    }
}

impl From<Dialer> for Address {
    fn from(dialer: Dialer) -> Self {
        Self {
            dialer,
            bearer: None,
            token_command: None,
            supervisor: None,
            known: None,
        }
    }
}

impl From<std::net::SocketAddr> for Address {
    fn from(address: std::net::SocketAddr) -> Self {
        Self::plain(Addresses::from(kelson_trust::Address::from(address)))
    }
}

/// Parses one address or a comma-separated list.
///
/// # Errors
/// An address is invalid.
pub fn parse_addresses(text: &str) -> Result<Addresses, ClientError> {
    text.parse()
        .map_err(|error: kelson_trust::ParseAddressError| {
            ClientError::invalid(error.to_string()).with_hint(format!(
                "write HOST:PORT, such as {DEFAULT_ADDRESS}, or a comma-separated list"
            ))
        })
}

impl FromStr for Address {
    type Err = ClientError;

    /// Parses plaintext addresses.
    fn from_str(text: &str) -> Result<Self, ClientError> {
        if text.trim_start().starts_with("https://") {
            return Err(ClientError::invalid(format!("{text} requires credentials"))
                .with_hint("set the credentials file with --credentials or KELSON_CREDENTIALS"));
        }
        parse_addresses(text).map(Self::plain)
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", self.dialer.scheme(), self.dialer.addresses())
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn addresses_parse_with_or_without_a_scheme_and_as_a_list() {
        for text in [
            "127.0.0.1:7460",
            "http://127.0.0.1:7460",
            "http://127.0.0.1:7460/",
        ] {
            assert_eq!(
                text.parse::<Address>().unwrap().to_string(),
                "http://127.0.0.1:7460"
            );
        }
        assert_eq!(
            "[::1]:80".parse::<Address>().unwrap().authority(),
            "[::1]:80"
        );
        let several = "127.0.0.1:1,localhost:2".parse::<Address>().unwrap();
        assert_eq!(several.to_string(), "http://127.0.0.1:1,localhost:2");
    }

    #[test]
    fn an_invalid_address_is_explained() {
        for (text, why) in [
            ("localhost", "has no port"),
            ("localhost:0", "must be a number from 1 to 65535"),
            ("localhost:http", "must be a number from 1 to 65535"),
            ("https://localhost:1", "requires credentials"),
            (":80", "has no host"),
            ("a b:80", "has no host"),
            ("localhost:1,b", "has no port"),
        ] {
            let failure = text.parse::<Address>().unwrap_err();
            assert!(failure.message.contains(why), "{text}: {failure}");
            assert_eq!(failure.kind, crate::ErrorKind::Invalid);
        }
    }
}
