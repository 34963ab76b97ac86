//! An OCI image layout on this host that acts as a mirror, for images that no registry has.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use kelson_atomic_file::{Mode, replace};
use kelson_model::id::{Digest, Digester};
use oci_client::manifest::{IMAGE_CONFIG_MEDIA_TYPE, IMAGE_LAYER_MEDIA_TYPE, OCI_IMAGE_MEDIA_TYPE};
use reqwest::Response;
use serde_json::{Value, json};

use crate::error::{Error, ErrorKind};

/// The registry in the names of images that were built for `kelson dev`. It has no server.
pub const LOCAL_REGISTRY: &str = "build.kelson.internal";
const NAME: &str = "org.opencontainers.image.ref.name";
/// The builds of one name that are kept, for rollbacks.
const KEPT_BUILDS: usize = 5;
const MAX_DOCUMENT_BYTES: u64 = 4 << 20;

fn blobs(layout: &Path) -> PathBuf {
    layout.join("blobs/sha256")
}

fn read_json(file: &Path) -> Result<Value, Error> {
    let reader = io::BufReader::new(File::open(file)?.take(MAX_DOCUMENT_BYTES));
    serde_json::from_reader(reader).map_err(|error| Error::invalid(error).context(file.display()))
}

fn list(value: &Value, pointer: &str) -> Vec<Value> {
    let items = value.pointer(pointer).and_then(Value::as_array);
    items.cloned().unwrap_or_default()
}

fn digest_of(descriptor: &Value) -> Option<Digest> {
    descriptor.get("digest")?.as_str()?.parse().ok()
}

fn name_of(descriptor: &Value) -> Option<&str> {
    descriptor.get("annotations")?.get(NAME)?.as_str()
}

/// The descriptors of the layout's images, the newest first.
fn images(layout: &Path) -> Result<Vec<Value>, Error> {
    let index = layout.join("index.json");
    if !index.try_exists()? {
        return Ok(Vec::new());
    }
    Ok(list(&read_json(&index)?, "/manifests"))
}

/// Answers a request for `manifests/NAME` or `blobs/DIGEST` as a registry would.
pub(super) async fn get(layout: PathBuf, repository: &str, path: &str) -> Result<Response, Error> {
    let name = path.rsplit('/').next().unwrap_or_default();
    let (digest, tagged) = (name.parse::<Digest>().ok(), format!("{repository}:{name}"));
    let missing = Error::new(
        ErrorKind::NotFound,
        format!("{name} is not in {}", layout.display()),
    );
    let open = move || -> Result<File, Error> {
        let digest = match digest {
            Some(digest) => Some(digest),
            None => images(&layout)?
                .iter()
                .find(|it| name_of(it) == Some(&tagged))
                .and_then(digest_of),
        };
        match digest.map(|it| blobs(&layout).join(it.hex())) {
            Some(file) if file.try_exists()? => Ok(File::open(file)?),
            _ => Err(missing),
        }
    };
    let file = tokio::task::spawn_blocking(open).await??;
    let chunks = futures_util::stream::try_unfold(tokio::fs::File::from(file), |mut file| async {
        let mut chunk = Vec::with_capacity(1 << 20);
        let length = tokio::io::AsyncReadExt::read_buf(&mut file, &mut chunk).await?;
        io::Result::Ok((length > 0).then_some((chunk, file)))
    });
    Ok(::http::Response::new(reqwest::Body::wrap_stream(chunks)).into())
}

/// Links a file of the unpacked archive into the layout, and returns its descriptor.
fn add_blob(
    layout: &Path,
    unpacked: &Path,
    name: Option<&str>,
    kind: &str,
) -> Result<Value, Error> {
    let path = name.and_then(|it| unpacked.join(it).canonicalize().ok());
    let path = path
        .filter(|it| it.starts_with(unpacked) && it.is_file())
        .ok_or_else(|| Error::invalid("the archive lacks a part of the image"))?;
    let (mut file, mut digester, mut size, mut suffix) =
        (File::open(&path)?, Digester::default(), 0, "");
    let mut chunk = Vec::new();
    while (&mut file).take(1 << 20).read_to_end(&mut chunk)? > 0 {
        match chunk.as_slice() {
            [0x1f, 0x8b, ..] if size == 0 => suffix = "+gzip",
            [0x28, 0xb5, 0x2f, 0xfd, ..] if size == 0 => suffix = "+zstd",
            _ => {}
        }
        digester.update(&chunk);
        size += chunk.len();
        chunk.clear();
    }
    let digest = digester.finish();
    let blob = blobs(layout).join(digest.hex());
    if !blob.exists() {
        file.sync_all()?;
        fs::hard_link(path, blob)?;
    }
    Ok(json!({"mediaType": format!("{kind}{suffix}"), "digest": digest.to_string(), "size": size}))
}

fn delete_unused(layout: &Path, images: &[Value]) -> Result<(), Error> {
    let mut used = BTreeSet::new();
    for digest in images.iter().filter_map(digest_of) {
        let file = blobs(layout).join(digest.hex());
        let manifest = read_json(&file)?;
        let layers = list(&manifest, "/layers");
        let parts = layers
            .iter()
            .chain(manifest.get("config"))
            .filter_map(digest_of);
        used.extend(parts.map(|it| blobs(layout).join(it.hex())).chain([file]));
    }
    for entry in fs::read_dir(blobs(layout))? {
        let path = entry?.path();
        if !used.contains(&path) {
            fs::remove_file(path)?;
        }
    }
    Ok(())
}

/// A digest of an uncompressed layer without its modification times.
fn layer_content(file: &Path) -> io::Result<Digest> {
    let mut archive = tar::Archive::new(io::BufReader::new(File::open(file)?));
    let (mut digester, mut chunk) = (Digester::default(), Vec::new());
    for entry in archive.entries()?.raw(true) {
        let mut entry = entry?;
        let mut header = entry.header().clone();
        header.set_mtime(0);
        header.set_cksum();
        digester.update(header.as_bytes());
        while (&mut entry).take(1 << 20).read_to_end(&mut chunk)? > 0 {
            digester.update(&chunk);
            chunk.clear();
        }
    }
    Ok(digester.finish())
}

/// The manifest of an earlier image, if a new build differs from it only in times and history.
fn equivalent(layout: &Path, earlier: &Value, new: &Value) -> Option<Value> {
    let blob = |it: &Value| Some(blobs(layout).join(digest_of(it)?.hex()));
    let settings = |manifest: &Value| {
        let mut all = read_json(&blob(manifest.get("config")?)?).ok()?;
        // These name the build's container and its parent image.
        all.get_mut("config")?
            .as_object_mut()?
            .retain(|key, _| key != "Hostname" && key != "Image");
        Some(["config", "os", "architecture", "variant"].map(|it| all.get(it).cloned()))
    };
    let content = |it: &Value| layer_content(&blob(it)?).ok();
    let old = read_json(&blob(earlier)?).ok()?;
    let (before, after) = (list(&old, "/layers"), list(new, "/layers"));
    let is_same = settings(&old)? == settings(new)?
        && before.len() == after.len()
        && before
            .iter()
            .zip(&after)
            .all(|(a, b)| a == b || content(a).is_some_and(|it| Some(it) == content(b)));
    is_same.then_some(old)
}

/// Adds the output of `docker save` to a layout as `REPOSITORY:TAG`, deletes old builds of that
/// name, and returns the image's digest. An unchanged image keeps its digest. Blocks.
///
/// # Errors
/// The archive is incomplete, or the layout cannot be written.
pub fn add_archive(layout: &Path, archive: &Path, name: &str) -> Result<Digest, Error> {
    fs::create_dir_all(blobs(layout))?;
    let lock = File::open(layout)?;
    lock.lock()?;
    let temporary = tempfile::tempdir_in(layout)?;
    let unpacked = temporary.path().canonicalize()?;
    tar::Archive::new(File::open(archive)?).unpack(&unpacked)?;
    let saved = read_json(&unpacked.join("manifest.json"))?;
    let add = |name: Option<&str>, kind| add_blob(layout, &unpacked, name, kind);
    let config = add(
        saved.pointer("/0/Config").and_then(Value::as_str),
        IMAGE_CONFIG_MEDIA_TYPE,
    )?;
    let mut layers = Vec::new();
    for layer in list(&saved, "/0/Layers") {
        layers.push(add(layer.as_str(), IMAGE_LAYER_MEDIA_TYPE)?);
    }
    let kind = OCI_IMAGE_MEDIA_TYPE;
    let manifest =
        json!({"schemaVersion": 2, "mediaType": kind, "config": config, "layers": layers});
    let last = images(layout)?
        .into_iter()
        .find(|it| name_of(it) == Some(name));
    let manifest = last
        .and_then(|it| equivalent(layout, &it, &manifest))
        .unwrap_or(manifest);
    let manifest = manifest.to_string().into_bytes();
    let digest = Digest::of(&manifest);
    replace(&blobs(layout).join(digest.hex()), &manifest, Mode::Preserve)?;
    let newest = json!({
        "mediaType": kind, "digest": digest.to_string(), "size": manifest.len(),
        "annotations": {NAME: name},
    });
    let older = images(layout)?.into_iter().filter(|it| *it != newest);
    let (mut kept, others): (Vec<_>, Vec<_>) = older.partition(|it| name_of(it) == Some(name));
    kept.insert(0, newest);
    kept.truncate(KEPT_BUILDS);
    kept.extend(others);
    fs::write(
        layout.join("oci-layout"),
        r#"{"imageLayoutVersion": "1.0.0"}"#,
    )?;
    let index = json!({"schemaVersion": 2, "manifests": kept}).to_string();
    replace(&layout.join("index.json"), index.as_bytes(), Mode::Preserve)?;
    delete_unused(layout, &kept)?;
    Ok(digest)
}
