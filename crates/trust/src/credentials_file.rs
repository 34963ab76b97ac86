//! A user's credentials file: member addresses, the CA bundle and a means of authentication.

use std::path::Path;

use kelson_model::time::WallTime;
use serde::{Deserialize, Serialize};

use crate::addresses::Addresses;
use crate::bundle::CaBundle;
use crate::cert_store::KeyedCertificate;
use crate::error::TrustError;
use crate::files;
use crate::redacted_string::Secret;
use crate::token::Token;

const VERSION: u32 = 1;

/// How a client authenticates.
#[derive(Debug)]
pub enum ClientAuth {
    /// A certificate of the cluster's CA and its key.
    Certificate(Box<KeyedCertificate>),
    /// A cluster token, sent with each request.
    Token(Token),
    /// A command that prints an OIDC token, which is sent with each request.
    Command(String),
}

/// What a client needs to connect to a cluster.
#[derive(Debug)]
pub struct Credentials {
    /// The member addresses.
    pub addresses: Addresses,
    /// The trusted CAs.
    pub bundle: CaBundle,
    /// The means of authentication.
    pub auth: ClientAuth,
}

/// The file's JSON format.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Stored {
    version: u32,
    addresses: Vec<String>,
    /// PEM.
    authorities: String,
    /// PEM: certificate and key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    certificate: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    token: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    command: Option<String>,
}

impl Credentials {
    /// Loads a credentials file.
    ///
    /// # Errors
    /// The file is unreadable or invalid.
    pub fn load(path: &Path) -> Result<Self, TrustError> {
        let text = Secret::new(files::read(path)?);
        let unusable = |why: String| TrustError::unusable(path.display().to_string(), why);
        // The error must not quote the content, which may be secret.
        let stored: Stored = serde_json::from_str(text.expose()).map_err(|error| {
            let (line, column) = (error.line(), error.column());
            unusable(format!(
                "it is not a credentials file (line {line}, column {column})"
            ))
        })?;
        if stored.version != VERSION {
            return Err(unusable(format!(
                "it has version {}, but this binary supports {VERSION}",
                stored.version
            )));
        }
        let addresses =
            Addresses::new(&stored.addresses).map_err(|error| unusable(error.to_string()))?;
        let bundle = CaBundle::from_pem(&stored.authorities)?;
        let auth =
            match (stored.certificate, stored.token, stored.command) {
                (None, None, Some(command)) => ClientAuth::Command(command),
                (Some(certificate), None, None) => {
                    let certificate = KeyedCertificate::from_pem(&Secret::new(certificate))?;
                    if certificate.info().identity.cluster != bundle.cluster() {
                        return Err(unusable(
                            "the certificate and the CA belong to different clusters".to_owned(),
                        ));
                    }
                    ClientAuth::Certificate(Box::new(certificate))
                }
                (None, Some(token), None) => {
                    let token = Secret::new(token);
                    ClientAuth::Token(token.expose().parse().map_err(
                        |error: crate::token::ParseTokenError| unusable(error.to_string()),
                    )?)
                }
                _ => {
                    let one = "it must have exactly one of certificate, token and command";
                    return Err(unusable(one.to_owned()));
                }
            };
        Ok(Self {
            addresses,
            bundle,
            auth,
        })
    }

    /// Writes a credentials file with mode 0600.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn save(&self, path: &Path) -> Result<(), TrustError> {
        let (mut certificate, mut token, mut command) = (None, None, None);
        match &self.auth {
            ClientAuth::Certificate(own) => certificate = Some(own.to_pem().expose().to_owned()),
            ClientAuth::Token(own) => token = Some(own.to_line().expose().to_owned()),
            ClientAuth::Command(own) => command = Some(own.clone()),
        }
        let stored = Stored {
            version: VERSION,
            addresses: self.addresses.iter().map(ToString::to_string).collect(),
            authorities: self.bundle.to_pem(),
            certificate,
            token,
            command,
        };
        let text = serde_json::to_string_pretty(&stored)
            .map_err(|error| TrustError::creation("the credentials file", error))?;
        if let Some(directory) = path
            .parent()
            .filter(|directory| !directory.as_os_str().is_empty())
        {
            files::create_private_dir(directory)?;
        }
        files::replace(path, Secret::new(format!("{text}\n")).expose())
    }

    /// Whether the certificate is invalid at `now`. Only the cluster can tell whether a token has
    /// expired.
    pub fn has_expired(&self, now: WallTime) -> bool {
        match &self.auth {
            ClientAuth::Certificate(certificate) => !certificate.info().is_valid_at(now),
            ClientAuth::Token(_) | ClientAuth::Command(_) => false,
        }
    }
}
