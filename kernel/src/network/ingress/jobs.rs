//! Background work on certificates: one job per object, retried with back-off while it is wanted.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kelson_backoff::Backoff;
use kelson_model::object::ObjectKey;
use kelson_model::pool::AcmeIssuer;
use kelson_state::record::AcmeRecord;
use kelson_trust::ServerCertificate;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::sleep;
use tracing::warn;

use super::acme;
use super::tls_key_delivery::Origin;
use crate::handle::leader_term::LeaderTerm;

const FIRST_RETRY: Duration = Duration::from_secs(10);
/// Public CAs allow only a few failed validations per host and hour.
const MAX_ORDER_RETRY: Duration = Duration::from_secs(3600);
const MAX_RETRY: Duration = Duration::from_secs(60);
/// Also keeps a wrong clock from ordering certificates in a loop.
const REPEAT: Duration = Duration::from_secs(3600);
const CONCURRENT_ORDERS: usize = 8;

/// What a job does.
#[derive(Clone, PartialEq)]
pub(super) enum Work {
    Inspect(Origin),
    Register(AcmeIssuer),
    Order(acme::Order),
    Reencrypt(Arc<AcmeRecord>),
    Delete,
}

/// The result of an attempt. Only [`Work::Inspect`] has a certificate.
type Outcome = Result<Option<ServerCertificate>, String>;

struct Job {
    work: Work,
    is_wanted: bool,
    outcome: watch::Receiver<Option<Outcome>>,
    /// Aborts the task when it is dropped.
    _task: JoinSet<()>,
}

/// The jobs of one term.
pub(super) struct Jobs {
    kernel: LeaderTerm,
    orders: Arc<Semaphore>,
    jobs: BTreeMap<ObjectKey, Job>,
}

impl Jobs {
    pub(super) fn new(kernel: LeaderTerm) -> Self {
        Self {
            kernel,
            orders: Arc::new(Semaphore::new(CONCURRENT_ORDERS)),
            jobs: BTreeMap::new(),
        }
    }

    /// Starts or keeps the job of an object, and returns the result of its latest attempt.
    pub(super) fn want(&mut self, owner: &ObjectKey, work: Work) -> Option<Outcome> {
        if let Some(job) = self.jobs.get_mut(owner).filter(|it| it.work == work) {
            job.is_wanted = true;
            return job.outcome.borrow().clone();
        }
        let (report, outcome) = watch::channel(None);
        let mut task = JoinSet::new();
        task.spawn(run(
            self.kernel.clone(),
            Arc::clone(&self.orders),
            owner.clone(),
            work.clone(),
            report,
        ));
        self.jobs.insert(
            owner.clone(),
            Job {
                work,
                is_wanted: true,
                outcome,
                _task: task,
            },
        );
        None
    }

    /// Whether this pass has asked for a job of the object.
    pub(super) fn is_wanted(&self, owner: &ObjectKey) -> bool {
        self.jobs.get(owner).is_some_and(|it| it.is_wanted)
    }

    /// Ends a pass.
    pub(super) fn cancel_unwanted(&mut self) {
        self.jobs
            .retain(|_, job| std::mem::take(&mut job.is_wanted));
    }
}

async fn run(
    kernel: LeaderTerm,
    orders: Arc<Semaphore>,
    owner: ObjectKey,
    work: Work,
    report: watch::Sender<Option<Outcome>>,
) {
    let longest = if matches!(work, Work::Order(_)) {
        MAX_ORDER_RETRY
    } else {
        MAX_RETRY
    };
    let mut backoff = Backoff::new(FIRST_RETRY, longest).factor(4);
    loop {
        let outcome = attempt(&kernel, &orders, &owner, &work).await;
        let mut delay = REPEAT;
        if let Err(error) = &outcome {
            delay = backoff.next_delay();
            warn!(object = %owner, error, retry = ?delay, "a certificate operation failed; will retry");
        }
        report.send_replace(Some(outcome));
        sleep(delay).await;
    }
}

async fn attempt(
    kernel: &LeaderTerm,
    orders: &Semaphore,
    owner: &ObjectKey,
    work: &Work,
) -> Outcome {
    match work {
        Work::Inspect(origin) => {
            let pem = origin.open(kernel).await.map_err(|it| it.to_string())?;
            return ServerCertificate::from_pem(pem.expose())
                .map(Some)
                .map_err(|it| it.to_string());
        }
        Work::Register(issuer) => acme::register(kernel, owner, issuer).await?,
        Work::Order(order) => {
            let _permit = orders.acquire().await;
            order.place(kernel, owner).await?;
        }
        Work::Reencrypt(record) => acme::reencrypt(kernel, owner, record).await?,
        Work::Delete => acme::store(kernel, owner, None).await?,
    }
    Ok(None)
}
