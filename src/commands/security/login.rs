//! `kelson login`: saves a user's credentials for a cluster.

use std::path::PathBuf;

use anyhow::{Context as _, Result};
use clap::Args;
use kelson_api_client::{Address, Client, parse_addresses};
use kelson_model::enrol::AuthoritiesAnswer;
use kelson_model::id::Digest;
use kelson_model::view::MemberInfo;
use kelson_trust::{Addresses, CaBundle, ClientAuth, Credentials, Token};

use crate::connect::contexts::{self, Contexts};
use crate::connect::own_credentials;
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::output::eprint_line;

/// The arguments of `login`.
#[derive(Debug, Args)]
pub(crate) struct Login {
    /// Comma-separated member addresses
    #[arg(value_name = "ADDRESS")]
    address: String,
    /// Token from `kelson token create`
    #[arg(
        long,
        env = "KELSON_TOKEN",
        hide_env_values = true,
        value_name = "TOKEN",
        required_unless_present = "command"
    )]
    token: Option<String>,
    /// Command that prints an identity provider token, run whenever one is needed
    #[arg(long, value_name = "COMMAND", requires = "authority")]
    command: Option<String>,
    /// CA fingerprint from `kelson access provider`
    #[arg(long, value_name = "sha256:…", requires = "command")]
    authority: Option<Digest>,
}

/// Parses a token. The error never echoes the input.
pub(crate) fn parse_token(text: &str) -> Result<Token, Failure> {
    text.parse()
        .map_err(|error: kelson_trust::ParseTokenError| Failure::usage(error.to_string()))
}

/// Fetches the cluster's CA bundle over a connection that is pinned to a token's fingerprint.
///
/// # Errors
/// The cluster is unreachable, or the bundle lacks the token's CA.
pub(crate) async fn fetch_ca_bundle(
    client: &Client,
    authority: &Digest,
) -> Result<(CaBundle, AuthoritiesAnswer)> {
    let answer: AuthoritiesAnswer = client.get_as("/v1/authorities", &[]).await?;
    let bundle = CaBundle::from_pem(&answer.authorities)?;
    if !bundle.fingerprints().contains(authority) {
        let message = "the cluster's CA does not match the expected one";
        return Err(Failure::new(Exit::Refused, message).into());
    }
    Ok((bundle, answer))
}

/// The credential to authenticate with, and the fingerprint of the cluster's CA.
fn proof(arguments: &Login) -> Result<(ClientAuth, Digest), Failure> {
    if let (Some(command), Some(authority)) = (&arguments.command, &arguments.authority) {
        return Ok((ClientAuth::Command(command.clone()), authority.clone()));
    }
    let token = parse_token(arguments.token.as_deref().unwrap_or_default())?;
    if !token.role.is_user_role() {
        let message = format!(
            "this token has the role {}, and cannot be used to log in",
            token.role
        );
        return Err(Failure::usage(message)
            .with_hint("to add a node, use `kelson agent join` or `kelson kernel join`"));
    }
    let authority = token.ca_fingerprint.clone();
    Ok((ClientAuth::Token(token), authority))
}

pub(crate) async fn run(arguments: &Login, context: &Context) -> Result<Exit> {
    let (proof, authority) = proof(arguments)?;
    let name = context.common.context_name();
    let named_file = name.map(contexts::credentials_file).transpose()?;
    let file: PathBuf = match (&context.common.credentials, named_file) {
        (Some(file), _) => file.clone(),
        (None, Some(file)) => file,
        (None, None) => own_credentials()
            .context("cannot store credentials: HOME is not set; pass --credentials FILE")?,
    };
    let holds_certificate = Credentials::load(&file)
        .is_ok_and(|stored| matches!(stored.auth, ClientAuth::Certificate(_)));
    if holds_certificate {
        let message = format!(
            "refusing to overwrite the certificate in {}",
            file.display()
        );
        return Err(Failure::usage(message)
            .with_hint("name another file with --credentials")
            .into());
    }
    let given = parse_addresses(&arguments.address)?;
    let pinned = Client::new(Address::pinned(given.clone(), &authority)?)?;
    let (bundle, answer) = fetch_ca_bundle(&pinned, &authority).await?;
    // The given addresses work from here; the advertised ones may work from elsewhere.
    let explicit = given.iter().map(ToString::to_string);
    let all: Vec<String> = explicit.chain(answer.addresses).collect();
    let credentials = Credentials {
        addresses: Addresses::new(&all)?,
        bundle,
        auth: proof,
    };
    let client = Client::new(Address::secure(&credentials, &file, None)?)?;
    let info: MemberInfo = client.get_as("/v1/info", &[]).await?;
    credentials.save(&file)?;
    eprint_line(&format!(
        "{} has your credentials for cluster {}",
        file.display(),
        info.cluster
    ));
    if let Some(name) = name {
        Contexts::update(|all| {
            let saved = all.contexts.entry(name.to_owned()).or_default();
            saved.addr = None;
            saved.credentials = Some(std::path::absolute(&file)?);
            if let Some(namespace) = context.explicit_namespace_filter()? {
                saved.namespace = Some(namespace.to_string());
            }
            Ok(())
        })?;
        eprint_line(&format!(
            "saved as a context; `kelson context use {name}` selects it"
        ));
    } else if context.common.credentials.is_none()
        && let Some(current) = Contexts::load()?.current
    {
        eprint_line(&format!(
            "warning: commands use the context {current:?} until `kelson context unset`"
        ));
    }
    Ok(Exit::Success)
}
