//! Downloads and unpacks a layer in one pass.

use std::fs;
use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt as _;

use bytes::{Buf as _, Bytes};
use tempfile::TempDir;
use tokio::sync::mpsc;

use super::cache::{Store, name_of};
use super::parents::record_implicit;
use super::partial::Partial;
use super::progress::Meter;
use crate::archive::tar_archive;
use crate::archive::tree::Tree;
use crate::body::Size;
use crate::error::{Error, ErrorKind};
use crate::registry::manifest::Layer;
use crate::registry::session::Session;

impl Store {
    pub(super) fn entry_name(&self, layer: &Layer) -> String {
        name_of(&[&self.layer_format(), layer.digest.hex()])
    }

    /// Any manifest can list the digest of a private layer. A cached layer is therefore reused
    /// only if a server that once delivered it confirms that this session can read it.
    pub(super) async fn ensure_layer(
        &self,
        session: &Session,
        layer: Layer,
        meter: &Meter<'_>,
    ) -> Result<(), Error> {
        let (name, origin) = (self.entry_name(&layer), name_of(&[session.host()]));
        // Per server, so that a stalled one does not delay pulls from others.
        let download = name_of(&[&name, &origin]);
        let _turn = self.claim(&download).acquire_owned().await;
        if self.is_from(&name, &origin)
            && session.can_read(&layer.digest).await
            && self.touch(&name)
        {
            meter.set(&layer.digest, layer.size);
            return Ok(());
        }
        let path = self.path("partial").join(download);
        let unpacked = loop {
            let body = session.blob(&layer.digest, Size::Exactly(layer.size));
            let body = Partial::open(body, layer.size, &path).await?;
            let is_resumed = body.is_resumed();
            let unpacked = self.download_layer(body, &layer, meter).await;
            let is_interrupted = |it: &Error| it.is_transient() || it.kind() == ErrorKind::Denied;
            if !unpacked.as_ref().is_err_and(is_interrupted) && path.exists() {
                tokio::fs::remove_file(&path).await?;
            }
            match unpacked {
                // A power failure can damage the stored part.
                Err(error) if is_resumed && error.kind() == ErrorKind::Digest => {
                    tracing::warn!(%error, "restarting a resumed download");
                }
                result => break result,
            }
        };
        let (staged, bytes) =
            unpacked.map_err(|error| error.context(format!("layer {:.12}", layer.digest.hex())))?;
        self.blocking(move |store| store.commit_layer(staged, bytes, &name, &origin))
            .await
    }

    pub(super) fn stage_layer(&self) -> Result<(TempDir, Tree), Error> {
        let staged = self.stage()?;
        let root = staged.path().join("fs");
        fs::create_dir(&root)?;
        fs::set_permissions(&root, fs::Permissions::from_mode(0o755))?;
        Ok((staged, Tree::open(&root, None)?))
    }

    pub(super) fn commit_layer(
        &self,
        staged: TempDir,
        bytes: u64,
        name: &str,
        origin: &str,
    ) -> Result<(), Error> {
        let path = staged.path().to_owned();
        let owned = self.apply_owners(&path).map_err(Error::from);
        let committed = owned.and_then(|()| self.commit(staged, bytes, name, origin));
        self.remove_tree(&path);
        committed
    }

    async fn download_layer(
        &self,
        mut body: Partial<'_>,
        layer: &Layer,
        meter: &Meter<'_>,
    ) -> Result<(TempDir, u64), Error> {
        let (sender, chunks) = mpsc::channel(16);
        let unpacking = self.blocking(|store| {
            let (staged, mut tree) = store.stage_layer()?;
            tar_archive::unpack(
                Chunks {
                    chunks,
                    current: Bytes::new(),
                },
                &mut tree,
            )?;
            store.record_owners(staged.path(), &tree)?;
            record_implicit(staged.path(), &tree)?;
            Ok((staged, tree.bytes()))
        });
        let feeding = async {
            let sender = sender;
            while let Some(chunk) = body.next().await? {
                meter.set(&layer.digest, body.received());
                if sender.send(chunk).await.is_err() {
                    return Ok(false);
                }
            }
            Ok::<_, Error>(true)
        };
        let (unpacked, is_verified) = tokio::join!(unpacking, feeding);
        // The rest is read also after a format error, which a wrong digest explains better.
        if !is_verified?
            && unpacked
                .as_ref()
                .err()
                .is_none_or(|it| it.kind() == ErrorKind::Invalid)
        {
            while body.next().await?.is_some() {}
        }
        unpacked
    }
}

struct Chunks {
    chunks: mpsc::Receiver<Bytes>,
    current: Bytes,
}

impl Read for Chunks {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.current.is_empty() {
            let Some(chunk) = self.chunks.blocking_recv() else {
                return Ok(0);
            };
            self.current = chunk;
        }
        (&mut self.current).reader().read(buffer)
    }
}
