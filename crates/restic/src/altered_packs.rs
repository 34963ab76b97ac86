//! Takes altered data out of use, so that the next backup stores it again.
//!
//! restic deduplicates against its index, and never reads what it reuses. So while a repository is
//! known to be damaged, each new snapshot is read back in full.
//!
//! *Guarantees*: only a pack that was downloaded and does not match its hash is touched, and none
//! of its intact data is deleted.

use tokio::fs;

use crate::error::{Error, ErrorKind};
use crate::process::{Process, Watch};
use crate::program::SALVAGE_SINCE;
use crate::repository::Repository;

impl Repository {
    /// Authenticates all data of a snapshot.
    pub(crate) async fn read_back(&self, id: &str) -> Result<(), Error> {
        let (mut sink, mut length, mut report) = (tokio::io::sink(), 0, drop);
        let read = self.dump_path((id, ""), &mut sink, &mut length, &mut report);
        match read.await {
            Err(error) if error.kind == ErrorKind::Damaged => {
                let outcome = match self.retire_altered_packs(&error).await {
                    Ok(()) => {
                        "the backup shared altered data, which the next one stores again".to_owned()
                    }
                    Err(why) => format!("cannot take altered data out of use: {}", why.message),
                };
                let message = format!("{outcome}; {}", error.message);
                Err(Error::new(ErrorKind::Damaged, message))
            }
            result => result,
        }
    }

    async fn retire_altered_packs(&self, cause: &Error) -> Result<(), Error> {
        let mut command = self.command(None)?;
        command.args(["check", "--quiet", "--no-lock", "--read-data"]);
        let (mut process, _) = Process::spawn(&mut command, std::process::Stdio::null())?;
        let checked = process.finish(Watch::default()).await;
        let packs = std::mem::take(&mut process.altered_packs);
        if packs.is_empty() {
            return checked.and(Err(Error::failed("the check of all data names no pack")));
        }
        tracing::warn!(repository = ?self.access, ?packs, "taking altered packs out of use");
        for pack in &packs {
            if self.version >= SALVAGE_SINCE {
                self.run_locked(&["repair", "packs", "--quiet", pack])
                    .await?;
                // restic leaves a copy, although it has stored the intact blobs in a new pack.
                fs::remove_file(self.home.join(format!("pack-{pack}"))).await?;
            } else {
                let (from, to) = (format!("data/{pack:.2}/{pack}"), format!("damaged-{pack}"));
                self.store.rename(&from, &to).await?;
            }
        }
        self.rebuild_index(cause.clone()).await
    }
}
