//! Deploys `examples/two-tier` without a public registry.

use std::fs;

use anyhow::{Context as _, Result};

use crate::TestRepo;
use crate::containers::{ImageBuilder, Registry};
use crate::programs::{self, Package};

const POSTGRES: &str = "usr/lib/postgresql/15";
/// The part of the official image's entrypoint that the example relies on.
const ENTRYPOINT: &str = r#"test -d "$PGDATA" || initdb --no-sync --username postgres
echo "host all all all $POSTGRES_HOST_AUTH_METHOD" > "$PGDATA/pg_hba.conf"
exec postgres -h 0.0.0.0 -k /tmp"#;

/// Pushes both images, and writes the manifests to `kelson/two-tier` in this namespace.
///
/// # Errors
/// When PostgreSQL or a container tool is missing.
pub fn write(repo: &TestRepo, registry: &Registry, namespace: &str) -> Result<()> {
    let example = programs::workspace()?.join("examples/two-tier");
    let package = Package::find("postgresql")?.context("Debian's PostgreSQL is unavailable")?;
    let web = image_with(&package, &["psql"])?
        .copy(example.join("web/page.sh"), "/www/cgi-bin/index.cgi")?
        .stop_signal("SIGKILL")
        .cmd(&["httpd", "-f", "-p", "8080", "-h", "/www"])
        .push(registry, "web:1")?;
    let db = database_image(&package, &[])?
        .entrypoint(&["sh", "-ec", ENTRYPOINT])
        .push(registry, "postgres:15")?;
    for name in ["db", "route", "web"] {
        let manifest = fs::read_to_string(example.join(format!("kelson/{name}.yaml")))?
            .replace("postgres:15", &db.reference)
            .replace("localhost:5000/web:1", &web.reference)
            .replace(
                "metadata: {",
                &format!("metadata: {{namespace: {namespace}, "),
            );
        repo.write(&format!("kelson/two-tier/{name}.yaml"), manifest)?;
    }
    Ok(())
}

fn image_with(package: &Package, programs: &[&str]) -> Result<ImageBuilder> {
    let base = ImageBuilder::busybox()?.env(&format!("PATH=/bin:/{POSTGRES}/bin"));
    programs.iter().try_fold(base, |image, name| {
        let path = format!("{POSTGRES}/bin/{name}");
        image.program(package.file(&path), &path)
    })
}

/// An image of the PostgreSQL server in Debian's `package`, with these `clients` and no entrypoint.
///
/// # Errors
/// When a program or a container tool is missing.
pub fn database_image(package: &Package, clients: &[&str]) -> Result<ImageBuilder> {
    let programs = [&["postgres", "initdb", "pg_isready"], clients].concat();
    let mut image = image_with(package, &programs)?;
    let modules = ["plpgsql", "dict_snowball"].map(|it| format!("{POSTGRES}/lib/{it}.so"));
    for path in modules
        .iter()
        .map(String::as_str)
        .chain(["usr/share/postgresql"])
    {
        image = image.copy(package.file(path), path)?;
    }
    Ok(image
        .file("/usr/share/zoneinfo/.keep", "", 0o644)?
        .user("app")
        .stop_signal("SIGINT"))
}
