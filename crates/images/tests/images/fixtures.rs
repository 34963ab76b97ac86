//! A store in a temporary directory, raw archives, and the content of a mock registry.

use std::collections::BTreeMap;
use std::fs;
use std::time::SystemTime;

use kelson_images::{Error, Image, Pull, Registries, RegistrySettings, Store, StoreSettings};
use kelson_model::id::Digest;
use kelson_testkit::containers::{MockServer, Request, Response};
use serde_json::{Value, json};
use tar::{EntryType, Header};
use tempfile::TempDir;
use tokio::runtime::Runtime;

pub(crate) struct Node {
    pub(crate) runtime: Runtime,
    pub(crate) store: Store,
    pub(crate) directory: TempDir,
}

pub(crate) fn request(image: &str) -> Pull<'_> {
    Pull {
        image,
        digest: None,
        namespace: "shop",
        secret: None,
        holder: None,
        needs_healthcheck: false,
    }
}

impl Node {
    pub(crate) fn new() -> Self {
        Self::with(RegistrySettings::default())
    }

    pub(crate) fn with(settings: RegistrySettings) -> Self {
        let directory = TempDir::new().unwrap();
        let settings = StoreSettings {
            registries: Registries::new(settings),
            cache_size: Some(u64::MAX),
        };
        Self {
            runtime: Runtime::new().unwrap(),
            store: Store::new(directory.path().into(), settings),
            directory,
        }
    }

    /// Opens the directory again, with a cache size of 0.
    pub(crate) fn restart(&mut self) {
        let settings = StoreSettings {
            cache_size: Some(0),
            ..StoreSettings::default()
        };
        self.store = Store::new(self.directory.path().into(), settings);
    }

    pub(crate) fn run(&self, pull: Pull<'_>) -> Result<Image, Error> {
        self.runtime.block_on(self.store.pull(pull, &|_| {}))
    }

    pub(crate) fn pull(&self, image: &str) -> Result<Image, Error> {
        self.run(request(image))
    }

    pub(crate) fn pull_as(
        &self,
        image: &str,
        namespace: &str,
        secret: &str,
    ) -> Result<Image, Error> {
        self.run(Pull {
            namespace,
            secret: Some(secret.as_bytes()),
            ..request(image)
        })
    }

    pub(crate) fn list(&self, part: &str) -> Vec<std::path::PathBuf> {
        fs::read_dir(self.directory.path().join(part))
            .unwrap()
            .map(|it| it.unwrap().path())
            .collect()
    }

    pub(crate) fn is_clean(&self) -> bool {
        ["content", "images", "tmp"]
            .iter()
            .all(|it| self.list(it).is_empty())
    }

    /// Ends the grace period of everything.
    pub(crate) fn age(&self) {
        let entries = self
            .list("content")
            .into_iter()
            .map(|it| it.join("entry.json"));
        for path in entries.chain(self.list("leases")) {
            fs::File::open(path)
                .unwrap()
                .set_modified(SystemTime::UNIX_EPOCH)
                .unwrap();
        }
    }
}

pub(crate) fn text(image: &Image, path: &str) -> Option<String> {
    image
        .read_file(path)
        .unwrap()
        .map(|it| String::from_utf8(it).unwrap())
}

/// Without the checks of `tar::Builder`.
pub(crate) fn header(kind: EntryType, name: &str, link: &str, size: u64) -> Vec<u8> {
    let mut header = Header::new_gnu();
    header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
    header.as_old_mut().linkname[..link.len()].copy_from_slice(link.as_bytes());
    header.set_entry_type(kind);
    header.set_mode(0o4555);
    header.set_size(size);
    header.set_cksum();
    header.as_bytes().to_vec()
}

/// Entries are `file=content`, `directory/`, `symlink->target` or `hardlink=>target`.
pub(crate) fn archive(entries: &[&str]) -> Vec<u8> {
    let mut all = Vec::new();
    for entry in entries {
        // The last entry stays unpadded, as some builders leave it.
        all.resize(all.len().next_multiple_of(512), 0);
        if let Some((name, target)) = entry.split_once("->") {
            all.extend(header(EntryType::Symlink, name, target, 0));
        } else if let Some((name, target)) = entry.split_once("=>") {
            all.extend(header(EntryType::Link, name, target, 0));
        } else if let Some((name, content)) = entry.split_once('=') {
            all.extend(header(EntryType::Regular, name, "", content.len() as u64));
            all.extend(content.bytes());
        } else {
            all.extend(header(EntryType::Directory, entry, "", 0));
        }
    }
    all
}

/// Blobs and manifests by digest; the newest is also the tag `1`.
#[derive(Clone, Default)]
pub(crate) struct Content(pub(crate) BTreeMap<String, Vec<u8>>);

impl Content {
    pub(crate) fn of(layers: &[&[u8]]) -> Self {
        let mut content = Self::default();
        content.image(layers);
        content
    }

    pub(crate) fn add(&mut self, kind: &str, bytes: &[u8]) -> Value {
        let digest = Digest::of(bytes).to_string();
        self.0.extend([
            (digest.clone(), bytes.to_vec()),
            ("1".into(), bytes.to_vec()),
        ]);
        json!({"mediaType": format!("application/vnd.oci.image.{kind}"), "digest": digest, "size": bytes.len()})
    }

    pub(crate) fn image(&mut self, layers: &[&[u8]]) -> Value {
        let layers: Vec<Value> = layers
            .iter()
            .map(|it| self.add("layer.v1.tar", it))
            .collect();
        let config = self.add(
            "config.v1+json",
            br#"{"config": {"User": "", "Cmd": null, "Shell": ["ash", "-c"], "Healthcheck": {"Test": ["CMD-SHELL", "ping"]}}}"#,
        );
        let manifest = json!({"schemaVersion": 2, "config": config, "layers": layers});
        self.add("manifest.v1+json", manifest.to_string().as_bytes())
    }

    pub(crate) fn respond(&self, request: &Request) -> Response {
        let name = request
            .path
            .split('?')
            .next()
            .unwrap()
            .rsplit('/')
            .next()
            .unwrap();
        self.0.get(name).map_or(Response::status(404), Response::ok)
    }

    pub(crate) fn serve(self) -> MockServer {
        MockServer::start(move |request| self.respond(request)).unwrap()
    }
}

pub(crate) fn tag(server: &MockServer) -> String {
    format!("{}/app:1", server.address())
}
