//! Drops privileges: Landlock, the user and capabilities.

use std::io::{self, IsTerminal};
use std::os::fd::BorrowedFd;
use std::path::PathBuf;

use landlock::{
    ABI, AccessFs, CompatLevel, Compatible, PathBeneath, Ruleset, RulesetAttr, RulesetCreatedAttr,
    RulesetError, Scope, path_beneath_rules,
};
use rustix::io::Errno;
use rustix::process::{DumpableBehavior, Gid, Uid, set_dumpable_behavior};
use rustix::thread::{
    CapabilitySet, CapabilitySets, remove_capability_from_bounding_set, set_capabilities,
    set_no_new_privs, set_thread_groups, set_thread_res_gid, set_thread_res_uid,
};

use super::Sandbox;
use super::filesystem::SCRATCH;

impl Sandbox {
    /// Confines this process, which is in the sandbox's namespaces and has these output streams.
    pub(super) fn drop_privileges(&self, streams: &[BorrowedFd<'_>]) -> io::Result<()> {
        set_no_new_privs(true)?;
        if self.is_isolated {
            self.apply_landlock(streams).map_err(io::Error::other)?;
            clear_bounding_set()?;
        }
        if !self.is_rootless {
            streams.iter().try_for_each(|it| self.own_stream(*it))?;
            let groups: Vec<Gid> = self.groups.iter().copied().map(Gid::from_raw).collect();
            let (uid, gid) = (Uid::from_raw(self.uid), Gid::from_raw(self.gid));
            set_thread_groups(&groups)?;
            set_thread_res_gid(gid, gid, gid)?;
            set_thread_res_uid(uid, uid, uid)?;
        }
        if self.is_isolated || self.uid != 0 {
            let none = CapabilitySet::empty();
            set_capabilities(
                None,
                CapabilitySets {
                    effective: none,
                    permitted: none,
                    inheritable: none,
                },
            )?;
        }
        // Until its exec, this process holds descriptors that the task must not reach.
        Ok(set_dumpable_behavior(DumpableBehavior::NotDumpable)?)
    }

    /// Backs up the read-only mounts, forbids new mounts, and blocks the abstract sockets that
    /// come with the node's network. Each applies only if the Linux version supports it.
    fn apply_landlock(&self, streams: &[BorrowedFd<'_>]) -> Result<(), RulesetError> {
        let write = AccessFs::from_write(ABI::V3);
        let mounts = self
            .mounts
            .iter()
            .filter(|it| !it.is_read_only)
            .map(|it| it.target.clone());
        let scratch = SCRATCH.into_iter().chain(["/dev"]).map(PathBuf::from);
        let mut rules = Ruleset::default()
            // Without this right, Landlock would deny every rename between directories.
            .set_compatibility(CompatLevel::SoftRequirement)
            .handle_access(AccessFs::Refer)?
            .set_compatibility(CompatLevel::BestEffort)
            .handle_access(write)?
            .scope(Scope::AbstractUnixSocket)?
            .create()?
            .add_rules(path_beneath_rules(
                self.own_directories().chain(mounts).chain(scratch),
                write,
            ))?;
        for terminal in streams.iter().filter(|it| it.is_terminal()) {
            rules = rules.add_rule(PathBeneath::new(terminal, AccessFs::WriteFile))?;
        }
        rules.restrict_self().map(drop)
    }
}

/// Keeps user 0 from regaining capabilities at exec.
fn clear_bounding_set() -> io::Result<()> {
    for bit in 0..u64::BITS {
        match remove_capability_from_bounding_set(CapabilitySet::from_bits_retain(1 << bit)) {
            // Past the last capability.
            Err(Errno::INVAL) if bit > 0 => break,
            result => result?,
        }
    }
    Ok(())
}
