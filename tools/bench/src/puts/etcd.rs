//! etcd: its members as processes, and what is needed of its protocol.

use std::fs::File;
use std::io::ErrorKind;
use std::process::{Child, Command, Stdio};

use anyhow::{Context as _, Result, bail};
use kelson_testkit::{Members, PortRange};
use kelson_trust::{ClientTls, TrustDirectory};
use prost::Message;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Channel;
use tonic_prost::ProstCodec;

use super::{BYTES, connect};
use crate::load::Caller;

/// Members of one cluster.
#[derive(Debug)]
pub(super) struct Etcd {
    version: String,
    /// Each with `HOST:PORT`.
    members: Vec<(Child, String)>,
    _ports: PortRange,
}

impl Etcd {
    /// Starts as many members as the kernel has, each beside one of them and with its certificate;
    /// `None`: it is not on the `PATH`.
    pub(super) fn raise_beside(members: &Members, count: usize) -> Result<Option<Self>> {
        let asked = match Command::new("etcd").arg("--version").output() {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            asked => asked.context("cannot start etcd")?,
        };
        let version = String::from_utf8_lossy(&asked.stdout);
        let version = version.lines().next().unwrap_or_default().to_owned();
        let ports = PortRange::take()?;
        let address = |number: usize| format!("127.0.0.1:{}", ports.nth(number));
        let of_peers = |number: usize| format!("https://{}", address(count + number));
        let all = (0..count).map(|number| format!("m{number}={}", of_peers(number)));
        let all = all.collect::<Vec<_>>().join(",");
        let mut started = Vec::new();
        for number in 0..count {
            let beside = members.data_dir(number)?;
            let trust = TrustDirectory::new(beside);
            let data = beside.with_file_name(format!("etcd-{number}"));
            let (client, peer) = (format!("https://{}", address(number)), of_peers(number));
            let mut command = Command::new("etcd");
            command.arg("--name").arg(format!("m{number}"));
            command.arg("--data-dir").arg(&data);
            command.args(["--listen-client-urls", &client]);
            command.args(["--advertise-client-urls", &client]);
            command.args(["--listen-peer-urls", &peer]);
            command.args(["--initial-advertise-peer-urls", &peer]);
            command.args(["--initial-cluster", &all]);
            for side in ["", "peer-"] {
                let (own, authorities) = (trust.identity_file(), trust.bundle_file());
                command.arg(format!("--{side}cert-file")).arg(&own);
                command.arg(format!("--{side}key-file")).arg(&own);
                command
                    .arg(format!("--{side}trusted-ca-file"))
                    .arg(authorities);
                command.arg(format!("--{side}client-cert-auth"));
            }
            let output = File::create(data.with_extension("stderr"))?;
            command
                // By this name it is found and ended when this process is killed.
                .env("KELSON_TESTKIT", &data)
                .stdin(Stdio::null())
                .stdout(Stdio::null())
                .stderr(output);
            let child = command.spawn().context("cannot start etcd")?;
            started.push((child, address(number)));
        }
        Ok(Some(Self {
            version,
            members: started,
            _ports: ports,
        }))
    }

    pub(super) fn version(&self) -> &str {
        &self.version
    }

    pub(super) fn pids(&self) -> Vec<u32> {
        self.members.iter().map(|(child, _)| child.id()).collect()
    }

    /// The address of the leader.
    pub(super) async fn leader(&self, tls: &ClientTls) -> Result<&str> {
        for (_, address) in &self.members {
            for channel in connect(tls, address, 1).await? {
                let status: StatusResponse = ask(
                    &mut Grpc::new(channel),
                    "/etcdserverpb.Maintenance/Status",
                    StatusRequest {},
                )
                .await?;
                let own = status.header.map(|header| header.member_id);
                if own == Some(status.leader) {
                    return Ok(address);
                }
            }
        }
        bail!("no member of etcd says that it leads")
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        for (member, _) in &mut self.members {
            drop(member.kill());
            drop(member.wait());
        }
    }
}

/// Puts a value under a key of its own.
pub(super) struct Putter {
    line: Grpc<Channel>,
    put: PutRequest,
}

/// So many clients on these connections.
pub(super) fn putters(channels: &[Channel], clients: usize) -> Vec<Putter> {
    let numbered = (0..clients).zip(channels.iter().cycle());
    let putter = |(number, channel): (usize, &Channel)| Putter {
        line: Grpc::new(channel.clone()),
        put: PutRequest {
            key: format!("put-{number}").into_bytes(),
            value: vec![b'a'; BYTES],
        },
    };
    numbered.map(putter).collect()
}

impl Caller for Putter {
    async fn call(&mut self) -> Result<()> {
        let put = self.put.clone();
        let _is_done: PutResponse = ask(&mut self.line, "/etcdserverpb.KV/Put", put).await?;
        Ok(())
    }
}

/// One call.
async fn ask<Q, A>(line: &mut Grpc<Channel>, path: &'static str, question: Q) -> Result<A>
where
    Q: Message + 'static,
    A: Message + Default + 'static,
{
    line.ready().await?;
    let codec = ProstCodec::<Q, A>::default();
    let path = PathAndQuery::from_static(path);
    let answer = line.unary(tonic::Request::new(question), path, codec);
    Ok(answer.await?.into_inner())
}

// The fields of `etcdserverpb` that are needed here; others are skipped.

#[derive(Clone, PartialEq, Message)]
struct ResponseHeader {
    #[prost(uint64, tag = "2")]
    member_id: u64,
}

#[derive(Clone, PartialEq, Message)]
struct PutRequest {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    value: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
struct PutResponse {}

#[derive(Clone, PartialEq, Message)]
struct StatusRequest {}

#[derive(Clone, PartialEq, Message)]
struct StatusResponse {
    #[prost(message, optional, tag = "1")]
    header: Option<ResponseHeader>,
    #[prost(uint64, tag = "4")]
    leader: u64,
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn the_status_of_etcd_is_read() {
        // As a follower of version 3.4 has answered.
        let reported: &[u8] = &[
            0x0a, 0x18, 0x08, 0xf6, 0x9a, 0xbb, 0xc1, 0x8f, 0xfc, 0xbd, 0xf3, 0x28, 0x10, 0x9e,
            0x95, 0x8a, 0x91, 0x88, 0xb8, 0xa2, 0xd3, 0x46, 0x18, 0x03, 0x20, 0x02, 0x12, 0x06,
            0x33, 0x2e, 0x34, 0x2e, 0x32, 0x33, 0x18, 0x80, 0xa0, 0x01, 0x20, 0x83, 0xa1, 0x93,
            0xf9, 0xae, 0x92, 0xc7, 0xb2, 0x43,
        ];
        let status = StatusResponse::decode(reported).unwrap();
        assert_eq!(status.leader, 0x4365_1c92_ef24_d083);
        assert_eq!(status.header.unwrap().member_id, 0x46a6_89c0_8222_8a9e);
    }
}
