//! Sends pending assignments on one session.

use std::sync::Arc;

use kelson_model::id::{AgentId, Index};
use kelson_model::session::SessionEnd;
use kelson_model::volume::VolumeState;
use kelson_proto::v1;
use kelson_proto::v1::kernel_message::Message as Down;
use kelson_state::State;
use tokio::sync::watch;

use crate::sessions::pages::AssignmentPages;
use crate::sessions::pending_assignments::AssignmentChanges;
use crate::sessions::registry::{CloseReason, Outbox, Session};
use crate::sessions::templates::TemplateEncoder;
use kelson_kernel_runtime::blocking::blocking;
use kelson_kernel_runtime::faults::{FailPoint, fail_point};

/// A message to an agent.
pub(crate) fn kernel_message(message: Down) -> v1::KernelMessage {
    v1::KernelMessage {
        message: Some(message),
    }
}

/// Sends assignments until the session closes or its stream is dropped. Those up to `sent_index`,
/// from any member, are not repeated. `supports_templates` is the agent's declared capability.
///
/// *Flow:* pending changes are encoded from the latest state. A full list is framed by begin and
/// end messages. *Guarantees:* every change is sent, or the session closes. A slow agent blocks no
/// other and gets fewer updates. *Caveats:* a task's intermediate assignments may be skipped, but
/// never its latest.
pub(crate) async fn run_writer(
    session: Arc<Session>,
    view: watch::Receiver<State>,
    templates: TemplateEncoder,
    outbox: Outbox,
    (sent_index, supports_templates): (Index, bool),
) {
    tokio::select! {
        () = session.closed() => {}
        () = write(&session, &view, &templates, &outbox, (sent_index, supports_templates)) => {}
    }
}

async fn write(
    session: &Session,
    view: &watch::Receiver<State>,
    templates: &TemplateEncoder,
    outbox: &Outbox,
    (mut sent_index, supports_templates): (Index, bool),
) {
    let send = async |down: Down| outbox.send(Ok(kernel_message(down))).await.is_ok();
    loop {
        let changes = session.pending.take().await;
        let state = view.borrow().clone();
        let (index, agent, templates) = (state.index, session.agent, templates.clone());
        let volumes: Vec<v1::Volume> = volumes_to_delete(&state, agent).collect();
        match changes {
            AssignmentChanges::Tasks(tasks, complete) => {
                let pages =
                    AssignmentPages::new(state, agent, tasks, (sent_index, complete), templates);
                let pages = pages.with_shared_templates(supports_templates);
                if !write_pages(session, pages, outbox).await {
                    return;
                }
                sent_index = sent_index.max(complete);
            }
            AssignmentChanges::FullList => {
                let pages = AssignmentPages::all(state, agent, sent_index, templates)
                    .with_shared_templates(supports_templates);
                let is_sent = send(Down::ListBegin(v1::ListBegin { index: index.0 })).await
                    && write_pages(session, pages, outbox).await
                    && send(Down::ListEnd(v1::ListEnd {})).await;
                if !is_sent {
                    return;
                }
                sent_index = index;
            }
        }
        if !volumes.is_empty() && !send(Down::DeleteVolumes(v1::DeleteVolumes { volumes })).await {
            return;
        }
    }
}

/// The volumes that an agent has to delete.
pub(super) fn volumes_to_delete(
    state: &State,
    agent: AgentId,
) -> impl Iterator<Item = v1::Volume> + '_ {
    let volumes = state.volumes_on(agent);
    let deleted = volumes.filter(|volume| volume.state == VolumeState::Going);
    deleted.map(|volume| v1::Volume::from(&volume.label()))
}

/// Sends all pages. Returns false if the stream was dropped or the session had to be closed.
async fn write_pages(session: &Session, mut pages: AssignmentPages, outbox: &Outbox) -> bool {
    loop {
        let page = if pages.is_cheap() {
            pages.next_page()
        } else {
            let encoding = blocking(move || {
                let page = pages.next_page();
                (pages, page)
            });
            let Ok((back, page)) = encoding.await else {
                let message = "the assignments could not be written";
                session.close(CloseReason::new(SessionEnd::Unavailable, message));
                return false;
            };
            pages = back;
            page
        };
        let Some(page) = page else { return true };
        fail_point(FailPoint::BeforeAssignment);
        if outbox
            .send(Ok(kernel_message(Down::Assignments(page))))
            .await
            .is_err()
        {
            return false;
        }
        fail_point(FailPoint::AfterAssignment);
    }
}
