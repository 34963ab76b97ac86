//! Finds the blobs that the kernel lacks and uploads them in chunks.

use bytes::Bytes;
use futures_util::stream;
use kelson_model::id::Digest;
use kelson_proto::v1::kernel_client::KernelClient;
use kelson_proto::{BLOB_CHUNK, v1};
use tonic::Status;
use tonic::transport::Channel;

/// Maximum number of digests per request.
const MAX_DIGESTS_PER_REQUEST: usize = 1_000;

pub(super) async fn missing(
    mut client: KernelClient<Channel>,
    digests: &[Digest],
) -> Result<Vec<Digest>, Status> {
    let mut missing = Vec::new();
    for page in digests.chunks(MAX_DIGESTS_PER_REQUEST) {
        let digests = page.iter().map(Digest::to_string).collect();
        let answer = client.missing_blobs(v1::BlobDigests { digests }).await?;
        for digest in answer.into_inner().digests {
            missing.push(parse(&digest)?);
        }
    }
    Ok(missing)
}

pub(super) async fn put(
    mut client: KernelClient<Channel>,
    content: Bytes,
) -> Result<Digest, Status> {
    let answer = client.put_blob(stream::iter(chunks(content))).await?;
    parse(&answer.into_inner().digest)
}

fn chunks(mut content: Bytes) -> Vec<v1::BlobChunk> {
    let mut chunks = Vec::with_capacity(content.len() / BLOB_CHUNK + 1);
    loop {
        let chunk = content.split_to(BLOB_CHUNK.min(content.len()));
        chunks.push(v1::BlobChunk { data: chunk });
        if content.is_empty() {
            return chunks;
        }
    }
}

fn parse(digest: &str) -> Result<Digest, Status> {
    digest
        .parse()
        .map_err(|error| Status::data_loss(format!("invalid digest: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_blob_is_chunked_and_an_empty_one_has_one_chunk() {
        let sizes = |length: usize| -> Vec<usize> {
            let pieces = chunks(Bytes::from(vec![7_u8; length]));
            pieces.iter().map(|chunk| chunk.data.len()).collect()
        };
        assert_eq!(sizes(0), [0]);
        assert_eq!(sizes(BLOB_CHUNK), [BLOB_CHUNK]);
        assert_eq!(sizes(BLOB_CHUNK + 1), [BLOB_CHUNK, 1]);
    }
}
