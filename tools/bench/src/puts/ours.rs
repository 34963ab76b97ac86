//! A client of the kernel. What it puts is a command like any other: carried out once however often
//! it comes, applied, and answered then.

use anyhow::{Context as _, Result, bail};
use kelson_model::object::Namespace;
use kelson_model::principal::Principal;
use kelson_model::request::{Answer, Request, SetNamespace, Submission};
use kelson_model::time::ClusterTime;
use kelson_proto::v1;
use kelson_proto::v1::kernel_client::KernelClient;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;
use tonic::transport::Channel;

use super::Road;
use crate::load::Caller;

/// Sets the weight of a namespace whose name has as many bytes as a put.
pub(super) struct Submitter {
    name: String,
    namespace: Namespace,
    since: ClusterTime,
    sequence: u64,
    line: Line,
}

/// How requests go.
enum Line {
    /// Each by a call of its own.
    Unary(KernelClient<Channel>),
    /// All by one.
    Streamed {
        requests: mpsc::Sender<v1::SubmitRequest>,
        answers: Streaming<v1::SubmitAnswer>,
    },
}

impl Submitter {
    /// Starts as a client of this unused name.
    pub(super) async fn begin(
        channel: Channel,
        name: String,
        number: usize,
        road: Road,
    ) -> Result<Self> {
        let mut kernel = KernelClient::new(channel);
        let beginning = kernel.begin(v1::BeginRequest {}).await?.into_inner();
        let line = if road == Road::Streamed {
            let (requests, outgoing) = mpsc::channel(1);
            let answers = kernel.submit(ReceiverStream::new(outgoing)).await?;
            Line::Streamed {
                requests,
                answers: answers.into_inner(),
            }
        } else {
            Line::Unary(kernel)
        };
        Ok(Self {
            name,
            namespace: namespace(number)?,
            since: ClusterTime(beginning.since),
            sequence: 0,
            line,
        })
    }

    fn next(&mut self) -> Result<v1::SubmitRequest> {
        self.sequence += 1;
        let submission = Submission {
            client: self.name.clone(),
            sequence: self.sequence,
            since: self.since,
            principal: Principal::new("bench", "bench"),
            request: Request::SetNamespace(SetNamespace {
                namespace: self.namespace.clone(),
                weight: u32::try_from(self.sequence % 1000)? + 1,
            }),
        };
        Ok(v1::SubmitRequest {
            submission_json: serde_json::to_string(&submission)?,
        })
    }
}

impl Caller for Submitter {
    async fn call(&mut self) -> Result<()> {
        let request = self.next()?;
        let answer = match &mut self.line {
            Line::Unary(kernel) => {
                let answers = kernel.submit(tokio_stream::once(request)).await?;
                let mut answers = answers.into_inner();
                let answer = answers.message().await?;
                // Read to the end, or the member would see a cancelled call.
                while answers.message().await?.is_some() {}
                answer
            }
            Line::Streamed { requests, answers } => {
                requests.send(request).await?;
                answers.message().await?
            }
        };
        let answer = answer.context("the member has hung up")?;
        let answer: Answer = serde_json::from_str(&answer.answer_json)?;
        match answer {
            Answer::Done { .. } => Ok(()),
            Answer::Refused(refusal) => bail!("{refusal}"),
        }
    }
}

/// The namespace of a client.
fn namespace(number: usize) -> Result<Namespace> {
    let part = "a".repeat(50);
    Ok(format!("{part}/{part}/{part}/{part}/{number:052}").parse()?)
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::super::BYTES;
    use super::*;

    #[test]
    fn each_client_writes_as_many_bytes_of_its_own() {
        let (one, other) = (namespace(1).unwrap(), namespace(999).unwrap());
        assert_ne!(one, other);
        assert_eq!([one.as_str().len(), other.as_str().len()], [BYTES; 2]);
    }
}
