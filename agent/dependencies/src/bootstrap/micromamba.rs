//! Downloads micromamba, which needs no other program.

use std::fs::{self, File};
use std::io::{self, BufReader, Write as _};
use std::path::Path;
use std::time::Duration;

use kelson_trust::{ExternalTls, Proxies, Redactor, outbound_client};
use reqwest::redirect::Policy;

use crate::Error;
use crate::clients::verification::verify;
use crate::redaction::clean;
use crate::workspace::Workspace;

const ORIGIN: &str = "https://conda.anaconda.org";
const FILE: &str = "micromamba-2.9.0-0.tar.bz2";
const PROGRAM: &str = "bin/micromamba";
const MAX_BYTES: usize = 32 << 20;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(20);
const READ_TIMEOUT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(50);

/// The package for one platform.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Archive {
    subdir: &'static str,
    pub(crate) sha256: &'static str,
}

pub(super) fn pinned() -> Option<Archive> {
    match std::env::consts::ARCH {
        "x86_64" => Some(Archive {
            subdir: "linux-64",
            sha256: "8761c382127e6363bd9e0a2451aa3ef90d071a79133f736e2f759a3bf13040dd",
        }),
        "aarch64" => Some(Archive {
            subdir: "linux-aarch64",
            sha256: "e705ffeed90ce0659eb546e4b1e1028c9eaf0bc9cc854867b19ac5ce0ba5852f",
        }),
        _ => None,
    }
}

/// Creates `bin/micromamba` in `target`, from the conda-forge channel below `mirror`.
pub(crate) fn install(
    archive: Archive,
    mirror: Option<&str>,
    workspace: &Workspace<'_>,
    target: &Path,
) -> Result<(), Error> {
    let mirror = mirror.unwrap_or(ORIGIN).trim_end_matches('/');
    let url = format!("{mirror}/conda-forge/{}/{FILE}", archive.subdir);
    let path = workspace.path(FILE);
    workspace.announce(format!("downloading {}", clean(&url)));
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let downloaded = runtime.block_on(async {
        tokio::select! {
            done = download(&url, &path) => done.map_err(|error| Error::Download {
                url: clean(&url),
                reason: clean(&causes(error.as_ref())),
            }),
            error = interruption(workspace) => Err(error),
        }
    });
    // A name lookup cannot be cancelled.
    runtime.shutdown_background();
    downloaded?;
    verify(FILE, archive.sha256, &path)?;
    unpack(&path, &target.join(PROGRAM))
}

async fn interruption(workspace: &Workspace<'_>) -> Error {
    loop {
        if let Err(error) = workspace.check() {
            return error;
        }
        tokio::time::sleep(POLL).await;
    }
}

async fn download(url: &str, path: &Path) -> Result<(), Box<dyn std::error::Error>> {
    let tls = ExternalTls::with_system_roots(b"")?;
    // The digest is pinned, so any server may deliver the file.
    let client = outbound_client(&tls, &Proxies::from_environment(), CONNECT_TIMEOUT)
        .redirect(Policy::default())
        .read_timeout(READ_TIMEOUT)
        .build()?;
    let sent = client.get(url).send().await;
    let mut response = sent.map_err(reqwest::Error::without_url)?;
    if !response.status().is_success() {
        let mut redactor = Redactor::default();
        redactor.add_url(&url.parse()?, true);
        let why = redactor.read_explanation(&mut response).await;
        return Err(format!("the server answered {}{why}", response.status()).into());
    }
    let (mut file, mut bytes) = (File::create(path)?, 0);
    while let Some(chunk) = response.chunk().await? {
        bytes += chunk.len();
        if bytes > MAX_BYTES {
            return Err(format!("it is larger than {MAX_BYTES} bytes").into());
        }
        file.write_all(&chunk)?;
    }
    Ok(())
}

fn causes(error: &dyn std::error::Error) -> String {
    let chain = std::iter::successors(Some(error), |it| it.source());
    Vec::from_iter(chain.map(ToString::to_string)).join(": ")
}

fn unpack(archive: &Path, program: &Path) -> Result<(), Error> {
    let decoder = bzip2::bufread::BzDecoder::new(BufReader::new(File::open(archive)?));
    for entry in tar::Archive::new(decoder).entries()? {
        let mut entry = entry?;
        if entry.path()? == Path::new(PROGRAM) {
            fs::create_dir_all(program.parent().unwrap_or(program))?;
            entry.unpack(program)?;
            return Ok(());
        }
    }
    Err(io::Error::other(format!("{FILE} has no {PROGRAM}")).into())
}
