//! Debian's Chromium for the browser tests, unpacked with whichever dependencies the host lacks.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use anyhow::Result;

use crate::packages::{Apt, extract_all};
use crate::shell;

const PACKAGES: &[&str] = &["chromium", "fonts-dejavu-core"];

const INSTALLED: &str = "#!/bin/sh\nexec chromium \"$@\"\n";
const UNPACKED: &str = r#"#!/bin/sh
root=$(dirname "$0")
LD_LIBRARY_PATH=$root/usr/lib/chromium
for folder in "$root"/usr/lib/*-linux-gnu "$root"/lib/*-linux-gnu; do
    LD_LIBRARY_PATH=$LD_LIBRARY_PATH:$folder:$folder/pulseaudio
done
export LD_LIBRARY_PATH FONTCONFIG_FILE="$root/fonts.conf"
exec "$root/usr/lib/chromium/chromium" "$@"
"#;
const FONTS: &str = r#"<fontconfig>
  <dir prefix="relative">usr/share/fonts</dir>
  <dir>/usr/share/fonts</dir>
  <cachedir prefix="xdg">fontconfig</cachedir>
  <alias><family>monospace</family><prefer><family>DejaVu Sans Mono</family></prefer></alias>
</fontconfig>
"#;

/// Creates the launcher `run` in the empty directory `own`, which is inside `packages`.
pub(crate) fn provide(packages: &Path, own: &Path) -> Result<()> {
    let launcher = own.join("run");
    if shell::has("chromium") {
        std::fs::write(&launcher, INSTALLED)?;
    } else {
        let (apt, archives) = (Apt::with_lists(packages, PACKAGES)?, own.join("archives"));
        std::fs::create_dir(&archives)?;
        apt.fetch(&archives, &apt.needed_for(PACKAGES)?)?;
        extract_all(&archives, own)?;
        std::fs::write(own.join("fonts.conf"), FONTS)?;
        std::fs::write(&launcher, UNPACKED)?;
    }
    std::fs::set_permissions(&launcher, std::fs::Permissions::from_mode(0o755))?;
    shell::output(own, Command::new("sh").arg(launcher).arg("--version")).map(drop)
}
