//! A discovery service without endpoints, which acknowledges every request immediately.

use std::time::Duration;

use kelson_proto::v1::discovery_server::Discovery;
use kelson_proto::v1::{
    Acknowledged, DiscoveryBatch, DiscoveryRequest, LoadAccepted, LoadBatch, Removal,
    ServiceVersion,
};
use tokio::sync::mpsc;
use tokio::time::sleep;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

#[tonic::async_trait]
impl Discovery for super::FakeKernel {
    type WatchStream = ReceiverStream<Result<DiscoveryBatch, Status>>;

    async fn watch(
        &self,
        _: Request<Streaming<DiscoveryRequest>>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let (batches, stream) = mpsc::channel(1);
        tokio::spawn(async move {
            let keep_alive = DiscoveryBatch {
                changes: b"[]".to_vec().into(),
            };
            while batches.send(Ok(keep_alive.clone())).await.is_ok() {
                sleep(Duration::from_secs(5)).await;
            }
        });
        Ok(Response::new(ReceiverStream::new(stream)))
    }

    async fn await_removal(&self, _: Request<Removal>) -> Result<Response<Acknowledged>, Status> {
        Ok(Response::new(Acknowledged::default()))
    }

    async fn await_proxies(
        &self,
        _: Request<ServiceVersion>,
    ) -> Result<Response<Acknowledged>, Status> {
        Ok(Response::new(Acknowledged::default()))
    }

    async fn forward_load(&self, _: Request<LoadBatch>) -> Result<Response<LoadAccepted>, Status> {
        Ok(Response::new(LoadAccepted {}))
    }
}
