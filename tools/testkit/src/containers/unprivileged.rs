//! Runs `kelson dev` as an ordinary user.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

use anyhow::Result;

use super::namespace::share_checkout;
use super::tools::output;
use crate::{command, programs};

/// On a private file system of the test's mount namespace.
const WRAPPER: &str = "/dev/net/kelson";
const DEVICE: &str = "mount -t tmpfs none /dev/net; mknod -m 666 /dev/net/tun c 10 200";
const SUBORDINATE_IDS: &str = "cd /dev/net; echo 4321:200000:65536 >ids
    echo kelson-4321:x:4321:4321::/:/bin/sh | cat /etc/passwd - >passwd; chmod 644 ids passwd
    mount --bind ids /etc/subuid; mount --bind ids /etc/subgid; mount --bind passwd /etc/passwd";

/// Returns a program for [`crate::DevBuilder::program`] that runs the cluster as the user 4321.
pub fn unprivileged_dev(has_subordinate_ids: bool) -> Result<PathBuf> {
    share_checkout()?;
    for script in [DEVICE]
        .into_iter()
        .chain(has_subordinate_ids.then_some(SUBORDINATE_IDS))
    {
        output(command("sh").args(["-ec", script]))?;
    }
    let kelson = programs::kelson()?;
    // The shared compile cache belongs to root.
    let script = format!(
        r#"#!/bin/sh -e
        [ "$1" = dev ] || exec {kelson:?} "$@"
        export XDG_CACHE_HOME="$HOME/cache"
        if [ -O "$HOME" ]; then
            rm "$KELSON_TESTKIT/kernel/components"
            printf '[safe]\ndirectory = *\n' > "$HOME/.gitconfig"
            key="$2/.git/kelson"
            if [ -L "$key" ]; then mv "$(readlink "$key")" "$HOME/assets"; ln -sfn "$HOME/assets" "$key"; fi
            chmod -R a+rX "$2"; chmod a+x "$2/.."; chown -R 4321:4321 "$HOME"
        fi
        exec setpriv --reuid 4321 --regid 4321 --clear-groups {kelson:?} "$@""#
    );
    fs::write(WRAPPER, script)?;
    fs::set_permissions(WRAPPER, Permissions::from_mode(0o755))?;
    Ok(WRAPPER.into())
}
