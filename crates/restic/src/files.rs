//! Lists, reads and writes the small files of a repository, in a directory or a bucket.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Read as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

use kelson_atomic_file::Mode;

use crate::bucket::MAX_BODY;
use crate::error::{Error, ErrorKind};
use crate::store::Store;

impl Store {
    /// The files and folders in a folder of the repository; none if it does not exist.
    pub(crate) async fn names(&self, folder: &str) -> Result<BTreeSet<String>, Error> {
        if let Some(bucket) = &self.bucket {
            return bucket.names(&self.key(&format!("{folder}/"))).await;
        }
        let list = |path: &Path| {
            let names = fs::read_dir(path)?.map(|it| Ok(it?.file_name().display().to_string()));
            names.collect()
        };
        self.on_disk(folder, move |path| or_absent(list(path)))
            .await
    }

    /// The content of a file, if it exists.
    pub(crate) async fn read(&self, path: &str) -> Result<Option<Vec<u8>>, Error> {
        if let Some(bucket) = &self.bucket {
            return bucket.download(&self.key(path)).await;
        }
        let read = |path: &Path| {
            // Opening a pipe would block.
            if !fs::metadata(path)?.is_file() {
                return Err(io::Error::other("it is not a file"));
            }
            let mut content = Vec::new();
            let mut start = File::open(path)?.take(MAX_BODY as u64);
            start.read_to_end(&mut content).map(|_| Some(content))
        };
        self.on_disk(path, move |path| or_absent(read(path))).await
    }

    /// Creates or replaces a file, atomically.
    pub(crate) async fn write(&self, path: &str, content: Vec<u8>) -> Result<(), Error> {
        if let Some(bucket) = &self.bucket {
            return bucket.upload(&self.key(path), content).await;
        }
        self.on_disk(path, move |path| {
            let folder = path.parent().unwrap_or(path);
            DirBuilder::new()
                .recursive(true)
                .mode(0o700)
                .create(folder)?;
            kelson_atomic_file::replace(path, &content, Mode::Private)
        })
        .await
    }

    /// Deletes a file, if it exists.
    pub(crate) async fn remove(&self, path: &str) -> Result<(), Error> {
        if let Some(bucket) = &self.bucket {
            return bucket.delete(&self.key(path)).await;
        }
        self.on_disk(path, |path| or_absent(fs::remove_file(path)))
            .await
    }

    /// Moves a file within the repository.
    pub(crate) async fn rename(&self, from: &str, to: &str) -> Result<(), Error> {
        if let Some(bucket) = &self.bucket {
            return bucket.rename(&self.key(from), &self.key(to)).await;
        }
        let to = self.access.directory().unwrap_or_default().join(to);
        self.on_disk(from, move |from| fs::rename(from, &to)).await
    }

    fn key(&self, path: &str) -> String {
        format!("{}/{path}", self.access.folder())
    }

    async fn on_disk<T: Default + Send + 'static>(
        &self,
        path: &str,
        work: impl Fn(&Path) -> io::Result<T> + Send + 'static,
    ) -> Result<T, Error> {
        let path = self.access.directory().unwrap_or_default().join(path);
        self.inspect(move || {
            work(&path).map_err(|error| {
                let kind = match error.kind() {
                    io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => {
                        ErrorKind::Denied
                    }
                    io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => ErrorKind::Full,
                    _ => ErrorKind::Unreachable,
                };
                Error::new(kind, format!("{}: {error}", path.display()))
            })
        })
        .await
    }
}

fn or_absent<T: Default>(result: io::Result<T>) -> io::Result<T> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(T::default()),
        result => result,
    }
}
