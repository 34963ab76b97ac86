//! A local OCI layout as a mirror.

use std::fs::File;
use std::path::Path;

use kelson_images::{
    Error, ErrorKind, LOCAL_REGISTRY, Mirror, Registries, RegistrySettings, add_archive,
};
use kelson_model::id::Digest;

/// Adds an archive whose file `layer` has this content, and whose manifest lists `listed`.
fn add(layout: &Path, content: &str, listed: &str) -> Result<Digest, Error> {
    let file = layout.join("saved.tar");
    let mut archive = tar::Builder::new(File::create(&file)?);
    let manifest = format!(r#"[{{"Config": "config", "Layers": ["{listed}"]}}]"#);
    for (name, text) in [
        ("manifest.json", manifest.as_str()),
        ("config", "{}"),
        ("layer", content),
    ] {
        let mut header = tar::Header::new_gnu();
        header.set_size(text.len() as u64);
        header.set_mode(0o644);
        archive.append_data(&mut header, name, text.as_bytes())?;
    }
    archive.finish()?;
    add_archive(layout, &file, "web:1")
}

#[tokio::test]
async fn a_layout_serves_the_last_five_builds() -> Result<(), Error> {
    let layout = tempfile::tempdir()?;
    let mirrors = Vec::from_iter(Mirror::of_local_builds(layout.path()));
    let registries = Registries::new(RegistrySettings {
        mirrors,
        ..RegistrySettings::default()
    });
    for build in 0..6 {
        let digest = add(layout.path(), &build.to_string(), "layer")?;
        assert_eq!(
            registries
                .resolve(&format!("{LOCAL_REGISTRY}/web:1"), None)
                .await?,
            digest
        );
    }
    assert!(add(layout.path(), "", "../index.json").is_err());
    let url = format!("oci://{LOCAL_REGISTRY}/web");
    assert_eq!(
        registries
            .download(&url, &Digest::of(b"1"), None, 9)
            .await?,
        b"1"
    );
    let oldest = registries.download(&url, &Digest::of(b"0"), None, 9).await;
    assert_eq!(oldest.map_err(|it| it.kind()), Err(ErrorKind::NotFound));
    Ok(())
}
