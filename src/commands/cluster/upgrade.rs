//! `kelson cluster`: signs and uploads the binaries that a Cluster manifest names.

use std::ffi::OsString;
use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use clap::{Args, Parser as _, Subcommand};
use kelson_api_client::{Client, user};
use kelson_kernel::SUPPORTED_VERSIONS;
use kelson_model::cluster::{ClusterChange, ClusterRequest, Program, ProgramName, SignedProgram};
use kelson_model::id::Digester;
use kelson_model::principal::Principal;
use kelson_trust::Signer;
use serde_json::json;

use crate::arguments::Arguments;
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::files;
use crate::node_lifecycle::renewal::now;
use crate::node_lifecycle::upgrade::{BinaryInfo, digest_of};
use crate::output::{Progress, emit, eprint_line, print};
use crate::release_skew::OLDEST_CLUSTER_VERSION;

/// Maximum size of a signature file.
const MAX_SIGNATURE_BYTES: u64 = 4 << 10;

/// The arguments of `cluster`.
#[derive(Debug, Args)]
pub(crate) struct Cluster {
    #[command(subcommand)]
    verb: ClusterAction,
}

#[derive(Debug, Subcommand)]
enum ClusterAction {
    /// Print the public key for `kelson kernel init --signer`
    Key {
        /// Private key file, created if missing
        file: PathBuf,
    },
    /// Sign a binary offline and write FILE.signed
    Sign {
        /// Binary to sign
        file: PathBuf,
        /// Version that the binary's `kelson version` reports
        #[arg(id = "program-version", value_name = "VERSION")]
        version: String,
        /// Private signing key
        #[arg(long, value_name = "FILE")]
        key: PathBuf,
    },
    /// Upload a signed binary for use in a Cluster manifest
    ///
    /// It prints the fields for the manifest, and needs the admin role.
    Upload {
        /// Binary to upload; FILE.signed must be next to it
        file: PathBuf,
    },
    /// Continue an upgrade that is halted or waiting for degraded workloads
    ///
    /// It needs the operator role.
    Retry,
    /// Validate a command line and identify this binary (internal)
    #[command(hide = true)]
    Try {
        #[arg(last = true)]
        arguments: Vec<OsString>,
    },
}

pub(crate) async fn run(arguments: &Cluster, context: &Context) -> Result<Exit> {
    match &arguments.verb {
        ClusterAction::Key { file } => {
            let signer = Signer::read_or_create(file)?.name();
            let answer = json!({"signer": signer});
            print(context.format(), &answer, |_| format!("{signer}\n"))?;
        }
        ClusterAction::Sign { file, version, key } => {
            let (digest, size) = digest_of(file).with_context(|| unreadable(file))?;
            let version = version.clone();
            let name = ProgramName { version, digest };
            let signed = Signer::read(key)?.sign_binary(name, size, now());
            files::replace(&signature_path(file), &serde_json::to_vec_pretty(&signed)?)?;
            print(context.format(), &signed, |_| manifest_snippet(&signed))?;
        }
        ClusterAction::Upload { file } => {
            let client = context.client().await?;
            let _progress = Progress::start("Uploading the binary");
            let program = upload(&client, file).await?;
            let signed = program.signed.clone();
            submit(&client, ClusterChange::Upload(program)).await?;
            print(context.format(), &signed, |_| manifest_snippet(&signed))?;
        }
        ClusterAction::Retry => {
            submit(&context.client().await?, ClusterChange::Retry).await?;
            eprint_line("the upgrade is resumed");
        }
        ClusterAction::Try { arguments } => {
            Arguments::try_parse_from(arguments)?;
            let mut supports = SUPPORTED_VERSIONS;
            supports.oldest = OLDEST_CLUSTER_VERSION;
            emit(&serde_json::to_string(&BinaryInfo {
                version: kelson_kernel::version().to_owned(),
                supports,
            })?)?;
        }
    }
    Ok(Exit::Success)
}

fn unreadable(file: &Path) -> String {
    format!("cannot read {}", file.display())
}

/// The path of a binary's signature.
fn signature_path(file: &Path) -> PathBuf {
    file.with_added_extension("signed")
}

fn manifest_snippet(signed: &SignedProgram) -> String {
    let ProgramName { version, digest } = &signed.name;
    format!("{{version: \"{version}\", digest: \"{digest}\"}}\n")
}

async fn submit(client: &Client, change: ClusterChange) -> Result<()> {
    let principal = Principal::new(&user(), "cli");
    let request = ClusterRequest { principal, change };
    let _same: ClusterChange = client.post_as("/v1/cluster", &request).await?;
    Ok(())
}

/// Uploads a binary in parts.
async fn upload(client: &Client, path: &Path) -> Result<Program> {
    let unsigned = |why: String| {
        Failure::usage(why).with_hint("sign it with `kelson cluster sign FILE VERSION --key FILE`")
    };
    let signed = files::read_bounded(&signature_path(path), MAX_SIGNATURE_BYTES);
    let signed = signed.and_then(|bytes| Ok(serde_json::from_slice::<SignedProgram>(&bytes)?));
    let signed = signed.map_err(|error| unsigned(format!("{error:#}")))?;
    if signed.size > Program::MAX_BYTES {
        let max_mib = Program::MAX_BYTES >> 20;
        return Err(
            Failure::usage(format!("the binary exceeds the limit of {max_mib} MiB")).into(),
        );
    }
    let file = File::open(path).with_context(|| unreadable(path))?;
    let (mut digester, mut parts) = (Digester::default(), Vec::new());
    for _ in 0..signed.size.div_ceil(Program::PART_BYTES) {
        let mut part = Vec::new();
        let read = (&file).take(Program::PART_BYTES).read_to_end(&mut part);
        read.with_context(|| unreadable(path))?;
        digester.update(&part);
        parts.push(client.store(part.into()).await?);
    }
    if digester.finish() != signed.name.digest {
        return Err(unsigned(format!("{} does not match its signature", path.display())).into());
    }
    Ok(Program { signed, parts })
}
