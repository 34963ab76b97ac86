//! Finds restic, and tells what its version can do.

use std::path::PathBuf;
use std::process::Stdio;

use tokio::process::Command;

use crate::error::{Error, ErrorKind};

pub(crate) type Version = [u32; 3];
const OLDEST: Version = [0, 14, 0];
pub(crate) const SPARSE_SINCE: Version = [0, 15, 0];
pub(crate) const REPAIR_SINCE: Version = [0, 16, 0];
pub(crate) const SALVAGE_SINCE: Version = [0, 17, 0];
pub(crate) const JSON_SINCE: Version = [0, 17, 1];
pub(crate) const XATTR_FILTER_SINCE: Version = [0, 18, 0];

pub(crate) async fn find_restic() -> Result<(PathBuf, Version), Error> {
    let missing = |why: String| Error::new(ErrorKind::NotInstalled, why);
    let path = std::env::var_os("PATH").unwrap_or("/usr/local/bin:/usr/bin".into());
    let program = std::env::split_paths(&path)
        .map(|it| it.join("restic"))
        .find(|it| it.is_absolute() && it.is_file());
    let program = program.ok_or_else(|| missing("it is not on PATH".to_owned()))?;
    let output = Command::new(&program)
        .arg("version")
        .env_clear()
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output()
        .await;
    let output = output.map_err(|error| missing(format!("{}: {error}", program.display())))?;
    let text = String::from_utf8_lossy(&output.stdout);
    let mut numbers = text
        .split(|it: char| !it.is_ascii_digit())
        .filter_map(|it| it.parse().ok());
    let version: Version = std::array::from_fn(|_| numbers.next().unwrap_or(0));
    match version >= OLDEST {
        true => Ok((program, version)),
        false => Err(missing(format!(
            "{} reports \"{}\"",
            program.display(),
            text.trim()
        ))),
    }
}
