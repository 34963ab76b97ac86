//! Artifacts: files that are named by URL and SHA-256.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use kelson_model::id::Digest;
use reqwest::Url;
use tempfile::TempDir;
use tokio::io::AsyncWriteExt as _;

use super::cache::{Claim, Store, name_of};
use crate::archive::tree::{Metadata, Tree};
use crate::archive::{tar_archive, zip_archive};
use crate::body::Size;
use crate::error::Error;
use crate::http;
use crate::registry::manifest::parse_digest;

const LIMIT: Size = Size::AtMost(16 << 30);

/// A verified file, which stays in the cache for as long as this value exists.
#[derive(Debug)]
pub struct CachedArtifact {
    file: PathBuf,
    label: String,
    _claim: Claim,
}

/// How an artifact is given to a task.
#[derive(Debug, Clone, Copy)]
pub struct Install<'a> {
    /// The file or, with `extract`, the directory.
    pub path: &'a str,
    /// Whether it is an archive to unpack.
    pub extract: bool,
    /// Whether a single file is made executable.
    pub executable: bool,
    /// The user and group of everything that is created.
    pub owner: Option<(u32, u32)>,
}

impl Store {
    /// Downloads an artifact, unless this namespace has fetched it from this URL before: knowing a
    /// checksum does not give access to the content.
    ///
    /// # Errors
    /// The download fails, is too large or has another checksum.
    pub async fn fetch_artifact(
        &self,
        url: &str,
        sha256: &str,
        namespace: &str,
    ) -> Result<CachedArtifact, Error> {
        let url =
            http::parse_url(url).map_err(|error| error.context("cannot fetch an artifact"))?;
        let label = format!("artifact \"{}\"", http::redacted(&url));
        let fetching = async {
            let hex = sha256.trim_start_matches("sha256:").to_ascii_lowercase();
            let digest = parse_digest(&format!("sha256:{hex}"))?;
            let (name, origin) = (
                name_of(&["file", &hex]),
                name_of(&[namespace, url.as_str()]),
            );
            self.open().await?;
            let artifact = CachedArtifact {
                file: self.content(&name).join("fs"),
                label: label.clone(),
                _claim: self.claim(&name),
            };
            let _turn = self
                .claim(&name_of(&[&name, &origin]))
                .acquire_owned()
                .await;
            if !(self.is_from(&name, &origin) && self.touch(&name)) {
                self.with_space(|| async {
                    let (staged, bytes) = self.download_file(&url, &digest).await?;
                    self.commit(staged, bytes, &name, &origin)
                })
                .await?;
            }
            Ok(artifact)
        };
        let fetching: futures_util::future::BoxFuture<'_, Result<_, Error>> = Box::pin(fetching);
        fetching
            .await
            .map_err(|error| error.context(format!("cannot fetch {label}")))
    }

    async fn download_file(&self, url: &Url, digest: &Digest) -> Result<(TempDir, u64), Error> {
        let mut body = self.settings().registries.get(url, LIMIT, digest);
        let staged = self.stage()?;
        let mut file = tokio::fs::File::from_std(File::create(staged.path().join("fs"))?);
        while let Some(chunk) = body.next().await? {
            file.write_all(&chunk).await?;
        }
        file.flush().await?;
        Ok((staged, body.received()))
    }
}

impl CachedArtifact {
    /// Copies or unpacks it below `root`, where absolute paths and symbolic links begin. Blocks.
    ///
    /// # Errors
    /// The archive is invalid, too large or leaves its directory, or the disk is full.
    pub fn install(&self, root: &Path, install: Install<'_>) -> Result<(), Error> {
        self.write(root, install)
            .map_err(|error| error.context(format!("cannot install {}", self.label)))
    }

    fn write(&self, root: &Path, install: Install<'_>) -> Result<(), Error> {
        let (file, mut tree) = (File::open(&self.file)?, Tree::open(root, install.owner)?);
        let (path, size) = (
            tree.relative(Path::new(install.path))?,
            file.metadata()?.len(),
        );
        if !install.extract {
            let mode = if install.executable { 0o755 } else { 0o644 };
            return tree.file(
                &path,
                file,
                size,
                &Metadata {
                    mode,
                    ..Metadata::default()
                },
            );
        }
        let mut magic = [0; 4];
        file.read_exact_at(&mut magic, 0)
            .map_err(|_| Error::invalid("it is not an archive"))?;
        match magic {
            [b'P', b'K', 3, 4] | [b'P', b'K', 5, 6] => {
                zip_archive::unpack(file, &mut tree.enter(&path)?)
            }
            _ => tar_archive::unpack(file, &mut tree.enter(&path)?),
        }
    }
}
