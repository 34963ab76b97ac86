//! Reads a dump through an agent.

use bytes::Bytes;
use kelson_model::backup_status::Backup;
use kelson_proto::v1::BackupRequest;
use kelson_proto::v1::stream_request::Request;
use kelson_proto::{Stream, StreamError};
use kelson_restic::Job;

use super::repositories::{agents_for, store_key};
use crate::handle::kernel::Kernel;

impl Kernel {
    /// Returns the first bytes of a dump, and the stream of the rest.
    ///
    /// # Errors
    /// No agent can read it.
    pub(crate) async fn open_dump(&self, backup: &Backup) -> Result<(Bytes, Stream), String> {
        let namespace = &backup.object.namespace;
        let access = self.backup_access(namespace, &backup.store).await?;
        let job = serde_json::to_vec(&Job::Dump(access, Box::new(backup.clone())));
        let job = Bytes::from(job.map_err(|it| it.to_string())?);
        let agents = agents_for(&self.state(), &store_key(namespace, &backup.store), None);
        let mut first_error = None;
        for agent in agents {
            let request = Request::Backup(BackupRequest { job: job.clone() });
            let opened = async {
                let stream = self.open_stream(agent, request).await?;
                Ok::<_, StreamError>((stream.recv().await?.unwrap_or_default(), stream))
            };
            match opened.await {
                Ok(opened) => return Ok(opened),
                Err(error) => first_error.get_or_insert(format!("on {agent}, {error}")),
            };
        }
        Err(first_error.unwrap_or("no agent is ready to open the store".to_owned()))
    }
}
