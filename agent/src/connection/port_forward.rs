//! Connects a TCP port of a task to a request stream. Each direction ends on its own.

use kelson_model::id::TaskId;
use kelson_model::tunnel::{MAX_DATA, Message};
use kelson_proto::v1::ForwardRequest;
use kelson_proto::{Stream, StreamError};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::driver::TaskAccess;
use crate::layout::Layout;

pub(super) async fn serve(
    layout: &Layout,
    request: ForwardRequest,
    stream: &Stream,
) -> Result<(), StreamError> {
    let (task, name) = (TaskId(request.task), request.port);
    let access = TaskAccess::open(layout, task).map_err(StreamError::failed)?;
    let port = name.parse().ok().or_else(|| access.port(&name));
    let port = port.ok_or_else(|| StreamError::failed(format!("{task} has no port {name:?}")))?;
    let mut socket = access.connect(port).await.map_err(StreamError::failed)?;
    let broken =
        |error: std::io::Error| StreamError::failed(format!("port {port} of {task}: {error}"));
    socket.set_nodelay(true).map_err(broken)?;
    stream.accept().await?;
    let (mut reader, mut writer) = socket.split();
    // A write error is reported only after the response that preceded it.
    let upload = async {
        while let Some(message) = stream.recv().await? {
            let Some(Message::Input(data)) = Message::decode(&message) else {
                return Err(StreamError::failed("expected input"));
            };
            if data.is_empty() {
                break;
            }
            if let Err(error) = writer.write_all(&data).await {
                return Ok(Err(broken(error)));
            }
        }
        // Fails only if the task has closed the connection already.
        let _ = writer.shutdown().await;
        Ok(Ok(()))
    };
    let download = async {
        loop {
            let mut data = Vec::with_capacity(MAX_DATA);
            let count = reader.read_buf(&mut data).await.map_err(broken)?;
            stream.send(Message::Output(data).encode().into()).await?;
            if count == 0 {
                return Ok::<_, StreamError>(());
            }
        }
    };
    tokio::try_join!(upload, download)?.0
}
