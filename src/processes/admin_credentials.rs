//! `kelson kernel credentials`: issues an administrator's credentials with a member's CA key.

use std::path::{Path, PathBuf};

use anyhow::Result;
use clap::Args;
use kelson_model::access::{FIRST_ADMIN, Role};
use kelson_model::report::API_VERSION;
use kelson_trust::{
    CaBundle, CertificateAuthority, ClientAuth, Credentials, Identity, Secret, USER_CERT_LIFETIME,
};
use serde_json::json;

use super::directory_owner::as_owner;
use super::member_identity::StoredMember;
use crate::exit::{Exit, Failure};
use crate::node_lifecycle::renewal::now;
use crate::output::{Format, eprint_line, print};

/// The administrator's credentials file in a data directory.
pub(super) const ADMIN_CREDENTIALS: &str = "admin.credentials";

/// The arguments of `kernel credentials`.
#[derive(Debug, Args)]
pub(super) struct IssueCredentials {
    /// Data directory of a member, running or not
    #[arg(
        long,
        env = "KELSON_DATA_DIR",
        hide_env_values = true,
        value_name = "FOLDER"
    )]
    data_dir: PathBuf,
    /// File to write [default: admin.credentials in the data directory]
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
}

/// A name that no lock covers. Unlocking the old name would also reactivate a stolen key.
pub(super) fn unused_name() -> Result<String> {
    Ok(format!("{FIRST_ADMIN}-{}", Secret::random::<4>()?.expose()))
}

/// Issues credentials with the `admin` role for the member at `address`.
pub(super) fn issue(
    name: &str,
    authority: &CertificateAuthority,
    bundle: &CaBundle,
    address: &str,
) -> Result<Credentials> {
    let identity = Identity {
        cluster: authority.cluster().to_owned(),
        role: Role::Admin,
        name: name.to_owned(),
        epoch: 0,
    };
    let certificate = authority.issue(&identity, &[], now(), USER_CERT_LIFETIME)?;
    Ok(Credentials {
        addresses: address.parse()?,
        bundle: bundle.clone(),
        auth: ClientAuth::Certificate(Box::new(certificate)),
    })
}

/// Issues credentials for one command on a member's node. They are never stored, so they outlast
/// both the lifetime of `admin.credentials` and a CA rotation.
pub(crate) fn issue_local(data_dir: &Path) -> Result<Credentials> {
    let member = as_owner(data_dir, || StoredMember::load(data_dir))?;
    let name = format!("root-{}", member.identity.name.replace('_', "-"));
    issue(
        &name,
        &member.authority,
        &member.bundle,
        &member.endpoint.address,
    )
}

pub(super) fn run(arguments: &IssueCredentials, format: Format) -> Result<Exit> {
    let data_dir = &arguments.data_dir;
    let member = as_owner(data_dir, || StoredMember::load(data_dir))?;
    let (name, cluster) = (unused_name()?, member.bundle.cluster());
    let credentials = issue(
        &name,
        &member.authority,
        &member.bundle,
        &member.endpoint.address,
    )?;
    let default = data_dir.join(ADMIN_CREDENTIALS);
    let file = arguments.file.as_ref().unwrap_or(&default);
    let is_free = file
        .metadata()
        .ok()
        .is_none_or(|it| it.is_file() && it.len() == 0);
    let is_own =
        || file.is_file() && Credentials::load(file).is_ok_and(|it| it.bundle.cluster() == cluster);
    if *file != default && !is_free && !is_own() {
        let message = format!(
            "{} exists, and is not a credentials file of this cluster",
            file.display()
        );
        return Err(Failure::usage(message)
            .with_hint("name another file with --file")
            .into());
    }
    match file.starts_with(data_dir) {
        true => as_owner(data_dir, || Ok(credentials.save(file)?))?,
        false => credentials.save(file)?,
    }
    let file = file.to_string_lossy();
    let issued =
        json!({"apiVersion": API_VERSION, "kind": "CredentialsIssued", "name": name, "file": file});
    print(format, &issued, |_| {
        format!("{file}: credentials of {name}, valid for a year\n")
    })?;
    eprint_line("earlier credentials are unaffected; `kelson access lock NAME` disables them");
    Ok(Exit::Success)
}
