//! Answers the streams that a member opens, so that it carries the load of querying every node.

use kelson_proto::v1::stream_frame::Frame;
use kelson_proto::v1::stream_request::Request;
use kelson_proto::v1::{StreamClose, StreamFault, StreamFrame};
use kelson_telemetry::NodeQuery;
use kelson_telemetry::history::Summary;

/// The frames that answer `received`. Telemetry is that of a node without records, and other
/// requests are refused.
pub(crate) fn answer(received: StreamFrame) -> impl Iterator<Item = StreamFrame> {
    let frames = match received.frame {
        Some(Frame::Open(open)) => match open.request.and_then(empty_records) {
            // The first message accepts the request. Both fit in the initial credit.
            Some(records) => vec![
                Frame::Data(Vec::new().into()),
                Frame::Data(records.into()),
                Frame::Close(StreamClose::default()),
            ],
            None => vec![Frame::Close(StreamClose {
                fault: StreamFault::Unsupported.into(),
                message: "the agent is simulated".to_owned(),
            })],
        },
        Some(Frame::Data(_) | Frame::Credit(_) | Frame::Close(_)) | None => Vec::new(),
    };
    let stream = received.stream;
    frames.into_iter().map(move |frame| StreamFrame {
        stream,
        frame: Some(frame),
    })
}

fn empty_records(request: Request) -> Option<Vec<u8>> {
    let Request::Telemetry(request) = request else {
        return None;
    };
    match serde_json::from_slice(&request.query).ok()? {
        NodeQuery::History(..) => serde_json::to_vec(&Summary::default()).ok(),
        NodeQuery::AccessLog(_)
        | NodeQuery::RecentErrors
        | NodeQuery::Traffic(_)
        | NodeQuery::Profiles(..) => Some(b"[]".to_vec()),
    }
}
