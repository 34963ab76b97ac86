//! Applies `run.rlimits` to the current process with `setrlimit`.

use std::collections::BTreeMap;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Sets each soft and hard limit, capped at the inherited hard limit.
pub(crate) fn set_rlimits(limits: &BTreeMap<String, u64>) -> Result<(), String> {
    for (name, wanted) in limits {
        let resource =
            rlimit_named(name).ok_or_else(|| format!("run.rlimits has no limit '{name}'"))?;
        let limit = Some(getrlimit(resource).maximum.unwrap_or(*wanted).min(*wanted));
        setrlimit(
            resource,
            Rlimit {
                current: limit,
                maximum: limit,
            },
        )
        .map_err(|error| format!("cannot set run.rlimits.{name}: {error}"))?;
    }
    Ok(())
}

/// The resource for a key of `run.rlimits`.
pub fn rlimit_named(name: &str) -> Option<Resource> {
    Some(match name {
        "as" => Resource::As,
        "core" => Resource::Core,
        "cpu" => Resource::Cpu,
        "data" => Resource::Data,
        "fsize" => Resource::Fsize,
        "locks" => Resource::Locks,
        "memlock" => Resource::Memlock,
        "msgqueue" => Resource::Msgqueue,
        "nice" => Resource::Nice,
        "nofile" => Resource::Nofile,
        "nproc" => Resource::Nproc,
        "rss" => Resource::Rss,
        "rtprio" => Resource::Rtprio,
        "rttime" => Resource::Rttime,
        "sigpending" => Resource::Sigpending,
        "stack" => Resource::Stack,
        _ => return None,
    })
}
