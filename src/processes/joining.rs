//! Joins a node to a multi-node cluster, by exchanging a token for a certificate once.

use std::path::Path;

use anyhow::{Context as _, Result};
use kelson_api_client::{Address, Client, parse_addresses};
use kelson_kernel::SUPPORTED_VERSIONS;
use kelson_kernel::raft::claim_directory;
use kelson_model::access::Role;
use kelson_model::enrol::{EnrolAnswer, EnrolRequest, Joining};
use kelson_model::member::MemberDescription;
use kelson_trust::{
    Addresses, CaBundle, CertificateAuthority, KeyedCertificate, PinnedSigner, Secret, Token,
    TrustDirectory,
};

use super::agent_settings::Settings;
use super::member_endpoint::MemberEndpoint;
use super::member_identity::{MemberCredentials, RAFT_DIRECTORY};
use super::saved_flags;
use crate::exit::{Exit, Failure};
use crate::node_lifecycle::renewal::now;

/// The parameters of a join.
pub(super) struct JoinOptions<'a> {
    /// Comma-separated member addresses.
    pub(super) addresses: &'a str,
    pub(super) token: &'a Token,
    /// Whether the node may leave its current cluster.
    pub(super) takes_over: bool,
}

/// The credentials and addresses that a cluster issues to a joining node.
struct JoinCredentials {
    identity: KeyedCertificate,
    bundle: CaBundle,
    addresses: Addresses,
    signer: Option<PinnedSigner>,
    authority: Option<CertificateAuthority>,
}

/// Joins as an agent, unless this data directory has a usable certificate of that cluster.
///
/// *Guarantees*: a retry after an interruption gets the same identity, because the key is saved
/// before it is presented. Tasks keep running through a takeover. The token is sent only to a
/// member of the cluster whose CA it names. `settings` are saved once the cluster has accepted the
/// agent and before its certificate, so a failure does not keep them nor an interruption lose them.
///
/// # Errors
/// The token is invalid or rejected, the cluster is unreachable, or the directory cannot be
/// written.
pub(super) async fn join_as_agent(
    data_dir: &Path,
    options: &JoinOptions<'_>,
    name: String,
    directory: String,
    settings: Option<&Settings>,
) -> Result<()> {
    let joining = Joining::Agent { name, directory };
    let Some(given) = request_certificate(data_dir, options, joining).await? else {
        return Ok(());
    };
    if let Some(settings) = settings {
        saved_flags::save(data_dir, settings).context("cannot save the agent's settings")?;
    }
    if options.takes_over {
        kelson_agent::prepare_takeover(data_dir)?;
    }
    save(data_dir, &given)
}

/// Joins as a member, as [`join_as_agent`] does as an agent.
///
/// # Errors
/// As [`join_as_agent`]; also when the directory holds the log of another member.
pub(super) async fn join_as_member(
    data_dir: &Path,
    options: &JoinOptions<'_>,
    own: &MemberEndpoint,
) -> Result<()> {
    let description = MemberDescription {
        name: own.name.clone(),
        address: own.address.clone(),
        version: kelson_kernel::version().to_owned(),
        supports: SUPPORTED_VERSIONS,
    };
    if let Some(objection) = description.validation_error() {
        return Err(Failure::usage(objection).into());
    }
    let Some(given) = request_certificate(data_dir, options, Joining::Member(description)).await?
    else {
        return Ok(());
    };
    let Some(authority) = &given.authority else {
        let message = "the cluster did not send its CA key to this member";
        return Err(Failure::new(Exit::Refused, message).into());
    };
    let (member, cluster) = MemberCredentials::parse_ids(&given.identity.info().identity)?;
    claim_directory(&data_dir.join(RAFT_DIRECTORY), member.0, cluster)?;
    own.save(data_dir)?;
    TrustDirectory::new(data_dir).save_ca(authority)?;
    save(data_dir, &given)
}

/// Whether a data directory has a usable certificate of the token's cluster. It contacts no member,
/// so the token may have expired.
///
/// # Errors
/// The token has another role, or the directory belongs to another cluster.
pub(super) fn has_joined(data_dir: &Path, options: &JoinOptions<'_>, role: Role) -> Result<bool> {
    let JoinOptions {
        token, takes_over, ..
    } = options;
    if token.role != role {
        let message = format!(
            "this token has the role {}, but the role {role} is required",
            token.role
        );
        return Err(Failure::usage(message).into());
    }
    let trust_directory = TrustDirectory::new(data_dir);
    if let Some((own, bundle)) = trust_directory.load()? {
        if trust_directory.has_trusted(&token.ca_fingerprint)? {
            // A member has the CA key, and replaces its own certificate when it starts.
            if role == Role::Member || !is_outdated(&own, &bundle, token) {
                return Ok(true);
            }
        } else if !takes_over {
            let message = format!(
                "{} belongs to the cluster {}, and the token is for another one",
                data_dir.display(),
                bundle.cluster()
            );
            let hint = match role {
                Role::Agent => {
                    "pass --take-over to move this node with its tasks and volumes, also if it only \
                     missed a CA rotation; otherwise use another data directory"
                }
                _ => "use an empty data directory",
            };
            return Err(Failure::new(Exit::Refused, message).with_hint(hint).into());
        }
    }
    Ok(false)
}

/// Requests a certificate from the cluster; `None` if this node has already joined it.
async fn request_certificate(
    data_dir: &Path,
    options: &JoinOptions<'_>,
    joining: Joining,
) -> Result<Option<JoinCredentials>> {
    let (
        JoinOptions {
            addresses, token, ..
        },
        role,
    ) = (options, joining.role());
    if has_joined(data_dir, options, role)? {
        return Ok(None);
    }
    let trust_directory = TrustDirectory::new(data_dir);
    let given = parse_addresses(addresses)?;
    let key = trust_directory.joining_key()?;
    let request = EnrolRequest {
        token: token.to_line().expose().to_owned(),
        request: key.csr()?,
        joining,
    };
    let client = Client::new(Address::pinned(given.clone(), &token.ca_fingerprint)?)?;
    let answer: EnrolAnswer = client.post_as("/v1/enrol", &request).await?;
    let authority = answer.authority.map(Secret::new);
    let authority = authority
        .map(|text| CertificateAuthority::from_pem(&text))
        .transpose()?;
    let bundle = CaBundle::from_pem(&answer.authorities)?;
    let identity = KeyedCertificate::new(&answer.certificate, key)?;
    let issued = &identity.info().identity;
    let is_expected =
        issued.name == answer.id && issued.role == role && issued.cluster == bundle.cluster();
    if !is_expected || !bundle.fingerprints().contains(&token.ca_fingerprint) {
        let message = "the certificate from the cluster does not match this node's identity";
        return Err(Failure::new(Exit::Refused, message).into());
    }
    let explicit = given.iter().map(ToString::to_string);
    let all: Vec<String> = explicit.chain(answer.addresses).collect();
    tracing::info!(id = answer.id, cluster = bundle.cluster(), "joined");
    Ok(Some(JoinCredentials {
        identity,
        bundle,
        addresses: Addresses::new(&all)?,
        signer: answer.signer.map(|text| text.parse()).transpose()?,
        authority,
    }))
}

/// Whether a certificate has expired, or its CA was replaced by the token's.
fn is_outdated(own: &KeyedCertificate, bundle: &CaBundle, token: &Token) -> bool {
    let ca = Some(&token.ca_fingerprint);
    own.info().until < now()
        || bundle.fingerprints().last() == ca && own.issuer_fingerprint().as_ref() != ca
}

/// Saves the credentials. The certificate is written last and marks the join as complete.
fn save(data_dir: &Path, given: &JoinCredentials) -> Result<()> {
    let trust_directory = TrustDirectory::new(data_dir);
    trust_directory.save_addresses(&given.addresses)?;
    if trust_directory
        .load()?
        .is_none_or(|(_, old)| old.cluster() != given.bundle.cluster())
    {
        crate::node_lifecycle::upgrade::RunningBinary::forget(data_dir)?;
    }
    trust_directory.pin_signer(given.signer.as_ref())?;
    trust_directory
        .save(&given.identity, &given.bundle)
        .context("cannot store the credentials from the cluster")?;
    trust_directory.drop_joining_key()?;
    Ok(())
}
