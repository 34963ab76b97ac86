//! `kelson kernel init`: bootstraps a multi-node cluster with its first member. `kelson snapshot
//! restore` does the same from a backup.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use clap::Args;
use kelson_kernel::MemberIdentity;
use kelson_model::access::{FIRST_ADMIN, Role};
use kelson_model::framework::Ceiling;
use kelson_model::id::MemberId;
use kelson_trust::{
    BackupCa, CertificateAuthority, Identity, NODE_CERT_LIFETIME, PinnedSigner, TrustDirectory,
    next_epoch,
};

use super::admin_credentials::{self, ADMIN_CREDENTIALS};
use super::kernel::start_member;
use super::log;
use super::member_endpoint::{EndpointFlags, MemberEndpoint, with_chosen_port};
use crate::exit::{Exit, Failure};
use crate::files;
use crate::node_lifecycle::renewal::now;
use crate::output::eprint_line;

/// Exists in a data directory during a bootstrap, and names the command that runs it.
pub(super) const MARKER_FILE: &str = "founding";
/// The marker's content for `kelson kernel init`.
const INIT: &str = "kernel init";

/// The arguments of `kernel init`.
#[derive(Debug, Args)]
pub(crate) struct Init {
    /// Data directory of the first member, created if missing
    #[arg(
        long,
        env = "KELSON_DATA_DIR",
        hide_env_values = true,
        value_name = "FOLDER"
    )]
    data_dir: PathBuf,
    #[command(flatten)]
    endpoint_flags: EndpointFlags,
    /// Public key from `kelson cluster key` that must sign upgrade binaries [default: none, so
    /// upgrades are manual]
    #[arg(long, value_name = "SIGNER")]
    signer: Option<PinnedSigner>,
}

/// Bootstraps a cluster: a single-member log, the CA, the member's certificate and an
/// administrator's credentials.
pub(crate) async fn init(arguments: Init) -> Result<Exit> {
    log::start()?;
    let bootstrap = Bootstrap::begin(&arguments.data_dir, &arguments.endpoint_flags, INIT)?;
    bootstrap.finish(arguments.signer, None, false).await?;
    Ok(Exit::Success)
}

/// A data directory in which a cluster is being bootstrapped.
///
/// *Guarantees*: an interrupted `kernel init` can be rerun; a data directory that already belongs
/// to a cluster is left untouched.
pub(crate) struct Bootstrap<'a> {
    data_dir: &'a Path,
    endpoint: MemberEndpoint,
    marker: PathBuf,
}

impl<'a> Bootstrap<'a> {
    /// Claims an empty data directory for `command`.
    ///
    /// # Errors
    /// It is not empty, or the member's address is unknown.
    pub(crate) fn begin(data_dir: &'a Path, flags: &EndpointFlags, command: &str) -> Result<Self> {
        let listen = flags.listen.as_deref();
        let listen = listen.ok_or_else(|| Failure::usage("no listen address; pass --listen"))?;
        let endpoint = MemberEndpoint::new(flags, None, &with_chosen_port(listen)?)?;
        files::create_private_dir(data_dir)?;
        let marker = data_dir.join(MARKER_FILE);
        let is_used = ["raft", "trust", "kernel"]
            .iter()
            .any(|name| data_dir.join(name).exists());
        let interrupted = std::fs::read_to_string(&marker).ok();
        let refuse = |message: String, hint: &str| {
            Err(Failure::new(Exit::Refused, message).with_hint(hint).into())
        };
        let shown = data_dir.display();
        match interrupted.as_deref() {
            Some(INIT) if command == INIT => {}
            Some(interrupted) if is_used => {
                return refuse(
                    format!("`kelson {interrupted}` was interrupted in {shown}"),
                    "the directory is unused: remove it and run the command again",
                );
            }
            None if is_used => {
                return refuse(
                    format!("{shown} belongs to a cluster already"),
                    "run it with `kelson kernel --data-dir`, or initialize a new cluster in an \
                     empty directory",
                );
            }
            _ => {}
        }
        files::replace(&marker, command.as_bytes())?;
        Ok(Self {
            data_dir,
            endpoint,
            marker,
        })
    }

    /// The first member's advertised address.
    pub(crate) fn address(&self) -> &str {
        &self.endpoint.address
    }

    /// Creates the log if needed, the CA and the credentials, and prints the next steps.
    /// If all nodes of a restored cluster are lost, returns a join token for new ones.
    ///
    /// # Errors
    /// The directory cannot be written.
    pub(crate) async fn finish(
        self,
        signer: Option<PinnedSigner>,
        seal: Option<PathBuf>,
        is_all_lost: bool,
    ) -> Result<Option<String>> {
        let (data_dir, endpoint) = (self.data_dir, &self.endpoint);
        let place = MemberIdentity {
            name: endpoint.name.clone(),
            address: endpoint.address.clone(),
            ..MemberIdentity::default()
        };
        let member = start_member(
            data_dir,
            Ceiling::default(),
            None,
            seal,
            place,
            kelson_kernel::raft::Timers::default(),
            kelson_images::Registries::default(),
        )
        .await?;
        let (cluster, id) = (member.state().cluster.clone(), member.member().id());
        let authority = CertificateAuthority::generate(&cluster, now())?;
        let token = match is_all_lost {
            true => super::total_loss::replace_nodes(&member, authority.fingerprint())
                .await
                .map(Some),
            false => Ok(None),
        };
        member.member().shutdown().await;
        let token = token?;
        let ca = BackupCa {
            bundle: authority.bundle()?,
            authority,
            epoch: 0,
            signer,
        };
        self.certify(MemberId(id), ca, FIRST_ADMIN).map(|()| token)
    }

    /// Like [`Self::finish`], for the log of an existing cluster, in a new epoch of its CA.
    ///
    /// # Errors
    /// The directory cannot be written.
    pub(crate) fn finish_recovery(self, member: MemberId, mut ca: BackupCa) -> Result<()> {
        ca.epoch = next_epoch(ca.epoch, now());
        self.certify(member, ca, &admin_credentials::unused_name()?)
    }

    fn certify(self, member: MemberId, ca: BackupCa, admin_name: &str) -> Result<()> {
        let Self {
            data_dir,
            endpoint,
            marker,
        } = self;
        let (admin, cluster) = (data_dir.join(ADMIN_CREDENTIALS), ca.bundle.cluster());
        let trust_directory = TrustDirectory::new(data_dir);
        trust_directory.save_ca(&ca.authority)?;
        trust_directory.pin_signer(ca.signer.as_ref())?;
        admin_credentials::issue(admin_name, &ca.authority, &ca.bundle, &endpoint.address)?
            .save(&admin)?;
        endpoint.save(data_dir)?;
        let identity = Identity {
            cluster: cluster.to_owned(),
            role: Role::Member,
            name: member.to_string(),
            epoch: ca.epoch,
        };
        let identity =
            ca.authority
                .issue(&identity, &endpoint.hosts(), now(), NODE_CERT_LIFETIME)?;
        trust_directory.save(&identity, &ca.bundle)?;
        std::fs::remove_file(&marker)
            .with_context(|| format!("cannot remove {}", marker.display()))?;
        eprint_line(&format!("initialized cluster {cluster}"));
        eprint_line(&format!(
            "run its first member with `kelson kernel --data-dir {}`",
            data_dir.display()
        ));
        eprint_line(&format!(
            "the administrator's credentials are in {}",
            admin.display()
        ));
        Ok(())
    }
}
