//! Serves the kernel's request streams.
//!
//! *Guarantees:* a handler is cancelled when its stream closes or the session ends. One task's
//! streams cannot use up the agent's limit.

use std::collections::HashMap;
use std::sync::Arc;

use kelson_images::Store;
use kelson_model::id::TaskId;
use kelson_proto::v1::StreamFrame;
use kelson_proto::v1::stream_request::Request;
use kelson_proto::{Frames, Stream, StreamError, Streams};
use tokio::sync::{mpsc, oneshot};
use tokio::task::{Id, JoinSet};

use super::{exec, flows, port_forward, prefetch, telemetry, usage};
use crate::launch::Launcher;
use crate::layout::Layout;
use crate::pressure::DiskUsages;
use crate::supervisor::SupervisorEvent;

/// Concurrent streams into tasks, in total.
const MAX_STREAMS: usize = 256;
/// Concurrent streams into one task; requests to the agent itself count as one more task.
const MAX_PER_TASK: usize = 64;

/// The requests of one session.
#[derive(Debug)]
pub(super) struct Requests {
    layout: Layout,
    images: Store,
    disk_usages: DiskUsages,
    supervisor: mpsc::Sender<SupervisorEvent>,
    streams: Streams,
    handlers: JoinSet<()>,
    /// The task that each running handler enters.
    targets: HashMap<Id, Option<TaskId>>,
}

impl Requests {
    pub(super) fn new(
        layout: Layout,
        images: Store,
        disk_usages: DiskUsages,
        supervisor: mpsc::Sender<SupervisorEvent>,
    ) -> (Self, Frames) {
        let (streams, frames) = Streams::new();
        let requests = Self {
            layout,
            images,
            disk_usages,
            supervisor,
            streams,
            handlers: JoinSet::new(),
            targets: HashMap::new(),
        };
        (requests, frames)
    }

    /// Takes a frame from the kernel without blocking.
    pub(super) fn receive(&mut self, frame: StreamFrame) {
        let Some((request, stream)) = self.streams.receive(frame) else {
            return;
        };
        let Some(request) = request.request else {
            let message = "the agent does not support this request: it runs an older version";
            return stream.close(Err(StreamError::unsupported(message)));
        };
        let target = target_of(&request);
        if let Err(busy) = self.admit(target) {
            return stream.close(Err(busy));
        }
        let (layout, images) = (self.layout.clone(), self.images.clone());
        let (disk_usages, supervisor) = (self.disk_usages.clone(), self.supervisor.clone());
        let handler = self.handlers.spawn(async move {
            tokio::select! {
                outcome = serve(&layout, &images, &disk_usages, &supervisor, request, &stream) => stream.close(outcome),
                _ = stream.closed() => {}
            }
        });
        self.targets.insert(handler.id(), target);
    }

    fn admit(&mut self, target: Option<TaskId>) -> Result<(), StreamError> {
        while let Some(finished) = self.handlers.try_join_next_with_id() {
            self.targets
                .remove(&finished.map_or_else(|error| error.id(), |(id, ())| id));
        }
        let own = self.targets.values().filter(|it| **it == target).count();
        let total = self.targets.values().flatten().count();
        if own < MAX_PER_TASK && (target.is_none() || total < MAX_STREAMS) {
            return Ok(());
        }
        Err(StreamError::unavailable(format!(
            "too many open streams: an agent allows {MAX_PER_TASK} per task and {MAX_STREAMS} in total"
        )))
    }
}

fn target_of(request: &Request) -> Option<TaskId> {
    match request {
        Request::Exec(exec) => Some(TaskId(exec.task)),
        Request::Forward(forward) => Some(TaskId(forward.task)),
        Request::VolumeTransfer(_)
        | Request::Backup(_)
        | Request::BackupTest(_)
        | Request::Usage(_)
        | Request::Telemetry(_)
        | Request::Flows(_)
        | Request::Prefetch(_)
        | Request::Evict(_) => None,
    }
}

async fn serve(
    layout: &Layout,
    images: &Store,
    disk_usages: &DiskUsages,
    supervisor: &mpsc::Sender<SupervisorEvent>,
    request: Request,
    stream: &Stream,
) -> Result<(), StreamError> {
    match request {
        Request::Evict(request) => {
            let (task, message) = (TaskId(request.task), request.reason);
            let sent = supervisor
                .send(SupervisorEvent::Evict { task, message })
                .await;
            sent.map_err(StreamError::unavailable)?;
            stream.accept().await
        }
        Request::VolumeTransfer(_) => crate::transfer::serve(supervisor, stream).await,
        Request::Backup(request) => {
            let launcher = launcher_of(supervisor).await?;
            crate::backup::serve(layout, launcher.task_user.as_ref(), request, stream).await
        }
        Request::BackupTest(request) => {
            crate::restore_test::serve(launcher_of(supervisor).await?, request, stream).await
        }
        Request::Exec(request) => exec::serve(layout, request, stream).await,
        Request::Flows(_) => flows::serve(layout, stream).await,
        Request::Forward(request) => port_forward::serve(layout, request, stream).await,
        Request::Prefetch(request) => prefetch::serve(images, request, stream).await,
        Request::Telemetry(request) => telemetry::serve(layout, request, stream).await,
        Request::Usage(request) => usage::serve(layout, disk_usages, request, stream).await,
    }
}

async fn launcher_of(
    supervisor: &mpsc::Sender<SupervisorEvent>,
) -> Result<Arc<Launcher>, StreamError> {
    let (reply, launcher) = oneshot::channel();
    let sent = supervisor.send(SupervisorEvent::Launcher(reply)).await;
    sent.map_err(StreamError::unavailable)?;
    launcher.await.map_err(StreamError::unavailable)
}
