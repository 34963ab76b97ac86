//! A secret service in which the value of `NAME` is `value of NAME`.

use kelson_model::secret::SecretName;
use kelson_proto::v1::secrets_server::Secrets;
use kelson_proto::v1::{SecretRequest, WrappedSecret};
use kelson_trust::{Plaintext, encrypt};
use tonic::{Request, Response, Status};

#[tonic::async_trait]
impl Secrets for super::FakeKernel {
    async fn get(
        &self,
        request: Request<SecretRequest>,
    ) -> Result<Response<WrappedSecret>, Status> {
        if !*self.inner.acks.lock() {
            return Err(Status::unavailable("there is no quorum"));
        }
        let SecretRequest {
            name, recipient, ..
        } = request.into_inner();
        let value = Plaintext::new(format!("value of {name}").into()).unwrap();
        let namespace = "default".parse().unwrap();
        let file = encrypt(&SecretName { namespace, name }, &value, &[recipient]).unwrap();
        Ok(Response::new(WrappedSecret { file }))
    }
}
