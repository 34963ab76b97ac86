//! Telling one session its news.

use std::sync::Arc;

use kelson_model::id::{AgentId, Index};
use kelson_model::session::SessionEnd;
use kelson_model::volume::VolumeState;
use kelson_proto::v1;
use kelson_proto::v1::kernel_message::Message as Down;
use kelson_state::State;
use tokio::sync::watch;

use crate::sessions::news::News;
use crate::sessions::pages::Pages;
use crate::sessions::registry::{Ending, Outbox, Session};
use crate::sessions::templates::Templates;
use kelson_kernel_runtime::blocking::blocking;
use kelson_kernel_runtime::faults::{Point, reach};

/// A message to an agent.
pub(crate) fn say(message: Down) -> v1::KernelMessage {
    v1::KernelMessage {
        message: Some(message),
    }
}

/// Tells a session its news until it ends or nobody reads any more; what the agent was told up to
/// `told`, by whichever member, is not told again. `reads_kin` is what the agent says of itself.
///
/// *Flow:* whatever has become news since the last time is told as the newest state has it; the
/// list of everything, between a begin and an end. *Guarantees:* what was news is told, or the
/// session is over; an agent that is slow holds up nobody and is told less often. *Caveats:*
/// assignments of one task may be skipped, never the newest.
pub(crate) async fn run_writer(
    session: Arc<Session>,
    view: watch::Receiver<State>,
    templates: Templates,
    outbox: Outbox,
    (told, reads_kin): (Index, bool),
) {
    tokio::select! {
        () = session.ended() => {}
        () = write(&session, &view, &templates, &outbox, (told, reads_kin)) => {}
    }
}

async fn write(
    session: &Session,
    view: &watch::Receiver<State>,
    templates: &Templates,
    outbox: &Outbox,
    (mut told, reads_kin): (Index, bool),
) {
    let send = async |down: Down| outbox.send(Ok(say(down))).await.is_ok();
    loop {
        let news = session.unsaid.take().await;
        let state = view.borrow().clone();
        let (index, agent, templates) = (state.index, session.agent, templates.clone());
        let volumes: Vec<v1::Volume> = given_up(&state, agent).collect();
        match news {
            News::Tasks(tasks, complete) => {
                let pages = Pages::new(state, agent, tasks, (told, complete), templates);
                let pages = pages.of_kin(reads_kin);
                if !write_pages(session, pages, outbox).await {
                    return;
                }
                told = told.max(complete);
            }
            News::Everything => {
                let pages = Pages::all(state, agent, told, templates).of_kin(reads_kin);
                let is_told = send(Down::ListBegin(v1::ListBegin { index: index.0 })).await
                    && write_pages(session, pages, outbox).await
                    && send(Down::ListEnd(v1::ListEnd {})).await;
                if !is_told {
                    return;
                }
                told = index;
            }
        }
        if !volumes.is_empty() && !send(Down::DeleteVolumes(v1::DeleteVolumes { volumes })).await {
            return;
        }
    }
}

/// The volumes that an agent has to delete.
pub(super) fn given_up(state: &State, agent: AgentId) -> impl Iterator<Item = v1::Volume> + '_ {
    let there = state.volumes_on(agent);
    let going = there.filter(|volume| volume.state == VolumeState::Going);
    going.map(|volume| v1::Volume::from(&volume.label()))
}

/// Writes all pages; `false`: nobody reads any more, or the session had to be ended.
async fn write_pages(session: &Session, mut pages: Pages, outbox: &Outbox) -> bool {
    loop {
        let page = if pages.is_light() {
            pages.next_page()
        } else {
            let cut = blocking(move || {
                let page = pages.next_page();
                (pages, page)
            });
            let Ok((back, page)) = cut.await else {
                let message = "the assignments could not be written";
                session.cut(Ending::new(SessionEnd::Unavailable, message));
                return false;
            };
            pages = back;
            page
        };
        let Some(page) = page else { return true };
        reach(Point::BeforeAssignment);
        if outbox.send(Ok(say(Down::Assignments(page)))).await.is_err() {
            return false;
        }
        reach(Point::AfterAssignment);
    }
}
