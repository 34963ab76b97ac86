//! Background work on certificates: one job per object, retried with back-off while it is wanted.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kelson_backoff::Backoff;
use kelson_model::id::Digest;
use kelson_model::object::ObjectKey;
use kelson_model::pool::AcmeIssuer;
use kelson_model::route_access::PasswordFileName;
use kelson_model::secret::SecretName;
use kelson_state::record::{AcmeRecord, IssuedCertificate};
use kelson_trust::{AcmeError, ServerCertificate};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::sleep;
use tracing::warn;

use super::order_backoff::OrderBackoff;
use super::renewal::Renewals;
use super::tls_key_delivery::Origin;
use super::{acme, passwords};
use crate::handle::leader_term::LeaderTerm;

const FIRST_RETRY: Duration = Duration::from_secs(10);
const MAX_RETRY: Duration = Duration::from_secs(60);
/// Also keeps a wrong clock from ordering certificates in a loop.
const REPEAT: Duration = Duration::from_secs(3600);
const CONCURRENT_ORDERS: usize = 8;

/// What a job does.
#[derive(Clone, PartialEq)]
pub(super) enum Work {
    Inspect(Origin),
    InspectPasswords(PasswordFileName, Option<Digest>),
    Retain((SecretName, Digest), IssuedCertificate),
    Register(AcmeIssuer),
    Order(acme::Order),
    Reencrypt(Arc<AcmeRecord>),
    /// Writes or deletes a record.
    Store(Option<Arc<AcmeRecord>>),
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
    pub(super) failures: OrderBackoff,
    pub(super) renewals: Renewals,
    jobs: BTreeMap<ObjectKey, Job>,
}

impl Jobs {
    pub(super) fn new(kernel: LeaderTerm) -> Self {
        let failures = OrderBackoff::load(&kernel.state());
        Self {
            failures,
            renewals: Renewals::new(kernel.clone()),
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
            self.failures.clone(),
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
        self.renewals.cancel_unwanted();
        self.jobs
            .retain(|_, job| std::mem::take(&mut job.is_wanted));
    }
}

async fn run(
    kernel: LeaderTerm,
    orders: Arc<Semaphore>,
    failures: OrderBackoff,
    owner: ObjectKey,
    work: Work,
    report: watch::Sender<Option<Outcome>>,
) {
    let mut backoff = Backoff::new(FIRST_RETRY, MAX_RETRY).factor(4);
    loop {
        let outcome = attempt(&kernel, &orders, &owner, &work).await;
        let mut delay = REPEAT;
        if let Err(error) = &outcome {
            delay = backoff.next_delay();
            if let AcmeError::RetryAfter(_, asked) = error {
                delay = delay.max(*asked);
            }
            // The next pass then cancels this job, and orders the hosts that need not wait.
            if let Work::Order(order) = &work {
                let generation = kernel
                    .state()
                    .objects
                    .get(&owner)
                    .map_or(0, |it| it.generation);
                failures.record(&owner, order, generation, error, kernel.wall());
            }
            warn!(object = %owner, %error, "an operation on a certificate or secret failed; will retry");
        }
        report.send_replace(Some(outcome.map_err(|it| it.to_string())));
        sleep(delay).await;
    }
}

async fn attempt(
    kernel: &LeaderTerm,
    orders: &Semaphore,
    owner: &ObjectKey,
    work: &Work,
) -> Result<Option<ServerCertificate>, AcmeError> {
    match work {
        Work::Inspect(origin) => {
            let pem = origin.open(kernel).await.map_err(|it| it.to_string())?;
            return ServerCertificate::from_pem(pem.expose())
                .map(Some)
                .map_err(|it| it.to_string().into());
        }
        Work::InspectPasswords(file, digest) => {
            drop(passwords::open(kernel, file, digest.as_ref()).await?)
        }
        Work::Retain(secret, certificate) => {
            acme::retain(kernel, owner, secret, certificate).await?
        }
        Work::Register(issuer) => acme::register(kernel, owner, issuer).await?,
        Work::Order(order) => {
            let _permit = orders.acquire().await;
            order.place(kernel, owner).await?;
        }
        Work::Reencrypt(record) => acme::reencrypt(kernel, owner, record).await?,
        Work::Store(record) => acme::store(kernel, owner, record.as_deref().cloned()).await?,
    }
    Ok(None)
}
