//! Lets several checks share a checkout: no step runs twice at once, and some run alone.

use std::fs::{File, TryLockError};
use std::path::Path;

use anyhow::{Context as _, Result};

use super::steps::Step;

/// The right to run a step, held as locks on files.
pub(super) struct Claim([File; 2]);

impl Claim {
    /// Returns `None` if another check is running this step. Waits while any other step conflicts.
    pub(super) fn take(folder: &Path, step: &Step) -> Result<Option<Self>> {
        let open = |name: &str| {
            let path = folder.join(name).with_extension("lock");
            File::create(&path).with_context(|| format!("cannot write {}", path.display()))
        };
        let claim = Self([open(step.name)?, open("checkout")?]);
        let [own, checkout] = &claim.0;
        if !is_taken(own.try_lock())? {
            return Ok(None);
        }
        let attempt = match step.is_exclusive {
            true => checkout.try_lock(),
            false => checkout.try_lock_shared(),
        };
        if !is_taken(attempt)? {
            eprintln!("{} waits for another release-check", step.name);
            match step.is_exclusive {
                true => checkout.lock()?,
                false => checkout.lock_shared()?,
            }
        }
        Ok(Some(claim))
    }
}

fn is_taken(attempt: Result<(), TryLockError>) -> Result<bool> {
    match attempt {
        Ok(()) => Ok(true),
        Err(TryLockError::WouldBlock) => Ok(false),
        Err(TryLockError::Error(error)) => Err(error).context("cannot lock a file"),
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        // Closing would not release a lock while a forked child still has the descriptor.
        self.0.iter().for_each(|it| drop(it.unlock()));
    }
}
