//! The kernel client of the reconciler and the CLI.
//!
//! Callers depend only on the [`KernelPort`] trait. [`GrpcKernel`] implements it over gRPC, and
//! tests substitute a fake kernel.

mod backoff;
mod blobs;
mod grpc;
mod port;
mod request_stream;
mod watching;

pub use grpc::GrpcKernel;
pub(crate) use port::system_time;
pub use port::{Batch, BatchStream, KernelPort, PortError, PortFuture, Row, RowKind};
